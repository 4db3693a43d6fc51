package node

import (
	"crypto/tls"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"time"
)

// handshakeLogEvery is the minimum time between two warnings about one port. Anyone who can reach a port can make handshakes fail.
const handshakeLogEvery = 10 * time.Second

// reasonBytesMax bounds the logged error, which can quote what the client sent.
const reasonBytesMax = 512

// A handshakeLog reports the failed TLS handshakes of one port. Some clients, such as Celery workers, retry forever without logging why.
type handshakeLog struct {
	log *slog.Logger
	now func() time.Time

	mu         sync.Mutex
	next       time.Time // of the next warning
	suppressed int
}

// failed logs a failed handshake as a warning, or at debug level if the last warning is too recent.
func (h *handshakeLog) failed(client, reason string) {
	reason = reason[:min(len(reason), reasonBytesMax)]
	// TCP health checks connect and hang up. A reset during a write is from a client that had begun a handshake.
	probe := reason == io.EOF.Error() || strings.HasSuffix(reason, "read: "+syscall.ECONNRESET.Error())
	if !probe {
		if suppressed, due := h.due(); due {
			h.log.Warn("TLS handshake failed", "client", client, "err", reason, "suppressed", suppressed)
			return
		}
	}
	h.log.Debug("TLS handshake failed", "client", client, "err", reason)
}

// due reports whether a failure gets a warning, and if so how many failures since the last warning did not.
func (h *handshakeLog) due() (suppressed int, due bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.now()
	if now.Before(h.next) {
		h.suppressed++
		return 0, false
	}
	suppressed, h.suppressed, h.next = h.suppressed, 0, now.Add(handshakeLogEvery)
	return suppressed, true
}

// abandonedWithin is how soon after connecting a client must hang up to count as having rejected the certificate.
// Spare connections of a client's pool stay open for longer.
const abandonedWithin = 5 * time.Second

const reasonAbandoned = "the client closed the connection without a request, and may not trust the certificate"

// connState returns a hook for http.Server.ConnState that reports clients that hang up right after the handshake. That is how libcurl,
// which Celery polls with, rejects a certificate: it completes the handshake first, and sends no alert.
func (h *handshakeLog) connState() func(net.Conn, http.ConnState) {
	var unused sync.Map // when each connection without a request was accepted
	return func(conn net.Conn, state http.ConnState) {
		secured, ok := conn.(*tls.Conn)
		if !ok {
			return
		}
		if state == http.StateNew {
			unused.Store(conn, h.now())
			return
		}
		value, _ := unused.LoadAndDelete(conn)
		accepted, ok := value.(time.Time)
		if ok && state == http.StateClosed && h.now().Sub(accepted) < abandonedWithin && secured.ConnectionState().HandshakeComplete {
			h.failed(conn.RemoteAddr().String(), reasonAbandoned)
		}
	}
}

// errorLog returns a logger for http.Server.ErrorLog, which is the only place where net/http reports failed handshakes.
func (h *handshakeLog) errorLog() *log.Logger { return log.New(h, "", 0) }

// Write receives one line from an HTTP server. Lines that are not about handshakes are logged at debug level.
func (h *handshakeLog) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(p))
	if rest, ok := strings.CutPrefix(line, "http: TLS handshake error from "); ok {
		client, reason, _ := strings.Cut(rest, ": ")
		h.failed(client, reason)
	} else {
		h.log.Debug("HTTP server error", "err", line)
	}
	return len(p), nil
}
