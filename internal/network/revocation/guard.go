package revocation

import (
	"crypto/tls"
	"fmt"
	"io"
	"slices"
	"sync"
	"weak"
)

// A Guard enforces revocations on TLS connections. It is safe for concurrent use.
type Guard struct {
	isRevoked func(fingerprint string) bool

	mu sync.Mutex
	// open is weak, so that no protocol has to wrap its connections or report when they close. Each element is kept alive by
	// the configuration of its tls.Conn.
	open []weak.Pointer[connection]
	// pruneAt is the length at which collected connections are removed from open.
	pruneAt int
}

type connection struct {
	socket io.Closer
	peer   Fingerprints // protected by Guard.mu
}

// NewGuard returns a Guard. isRevoked must not block.
func NewGuard(isRevoked func(fingerprint string) bool) *Guard { return &Guard{isRevoked: isRevoked} }

// Server returns a configuration that calls Bind for each incoming connection. cfg must not have GetConfigForClient.
func (g *Guard) Server(cfg *tls.Config) *tls.Config {
	guarded := cfg.Clone()
	guarded.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) { return g.Bind(cfg, hello.Conn), nil }
	return guarded
}

// Bind returns the configuration for one connection. Its handshake fails if the peer's certificate is revoked, and CloseRevoked
// closes the socket if that happens later. If socket is nil, only the handshake is checked. A nil Guard returns cfg.
func (g *Guard) Bind(cfg *tls.Config, socket io.Closer) *tls.Config {
	if g == nil {
		return cfg
	}
	bound, c := cfg.Clone(), &connection{socket: socket}
	bound.VerifyConnection = func(state tls.ConnectionState) error {
		if cfg.VerifyConnection != nil {
			if err := cfg.VerifyConnection(state); err != nil {
				return err
			}
		}
		if len(state.PeerCertificates) == 0 {
			return nil
		}
		return g.admit(c, Of(state.PeerCertificates[0]))
	}
	return bound
}

// CloseRevoked starts to close the connections whose certificates are revoked. Call it after each revocation.
func (g *Guard) CloseRevoked() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open = slices.DeleteFunc(g.open, func(p weak.Pointer[connection]) bool {
		c := p.Value()
		if c == nil || !g.rejects(c.peer) {
			return c == nil
		}
		go c.socket.Close() // closing a tunnel can wait for its peer
		return true
	})
}

// admit checks and registers a connection under one lock, so that a concurrent revocation cannot miss it.
func (g *Guard) admit(c *connection, peer Fingerprints) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.rejects(peer) {
		return fmt.Errorf("the certificate %s is revoked", peer.Key)
	}
	if c.socket == nil {
		return nil
	}
	if len(g.open) >= g.pruneAt {
		g.open = slices.DeleteFunc(g.open, func(p weak.Pointer[connection]) bool { return p.Value() == nil })
		g.pruneAt = 2 * len(g.open)
	}
	c.peer, g.open = peer, append(g.open, weak.Make(c))
	return nil
}

func (g *Guard) rejects(peer Fingerprints) bool {
	return g.isRevoked(peer.Key) || g.isRevoked(peer.Certificate)
}
