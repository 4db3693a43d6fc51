package node

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/flotillakv/flotilla/ops/node/redact"
)

const (
	recentLinesMax     = 2000
	recentLineBytesMax = 1024
)

// recentLog keeps the latest log lines for Inspect. It records info and above, regardless of the configured level,
// because debug lines contain tenant keys.
type recentLog struct {
	mu    sync.Mutex
	lines []string
	next  int // index of the oldest line once the buffer is full
}

// tee returns a logger that writes to both log and r.
func (r *recentLog) tee(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(log.Handler(), slog.NewTextHandler(r, &slog.HandlerOptions{ReplaceAttr: withoutTenantsData})))
}

// withoutTenantsData removes client-supplied values: request IDs, and quoted text in errors.
func withoutTenantsData(_ []string, a slog.Attr) slog.Attr {
	switch a.Key {
	case "request_id":
		return slog.Attr{}
	case "err", "text":
		return slog.String(a.Key, redact.Quoted(fmt.Sprint(a.Value.Any())))
	default:
		return a
	}
}

// Write implements io.Writer, for one line at a time.
func (r *recentLog) Write(written []byte) (int, error) {
	line := string(written[:min(len(written), recentLineBytesMax)])
	if len(line) < len(written) { // cut at a space, because redaction would miss a partial secret
		line = line[:strings.LastIndexByte(line, ' ')+1] + "...\n"
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.lines) < recentLinesMax {
		r.lines = append(r.lines, line)
	} else {
		r.lines[r.next], r.next = line, (r.next+1)%recentLinesMax
	}
	return len(written), nil
}

// String returns the lines, oldest first.
func (r *recentLog) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(slices.Concat(r.lines[r.next:], r.lines[:r.next]), "")
}
