package node

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/flotillakv/flotilla/ops/redact"
)

const (
	recentLinesMax     = 2000
	recentLineBytesMax = 1024
)

// recentLog is the last lines of a node's log, for Inspect. It has those from the level info up, whatever the log itself takes:
// lines for debugging name the keys of tenants.
type recentLog struct {
	mu    sync.Mutex
	lines []string
	next  int // the oldest, once all are taken
}

// beside is a logger that writes to another one and to the recent lines.
func (r *recentLog) beside(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(log.Handler(), slog.NewTextHandler(r, &slog.HandlerOptions{ReplaceAttr: withoutTenantsData})))
}

// withoutTenantsData leaves out what callers choose: the ids of their requests, and what errors quote.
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
	if len(line) < len(written) { // at a space: a part of a secret would not be recognised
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

// String is the lines, the oldest first.
func (r *recentLog) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(slices.Concat(r.lines[r.next:], r.lines[:r.next]), "")
}
