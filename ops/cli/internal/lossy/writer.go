// Package lossy provides a writer that never blocks. It drops output that cannot be written, for example to a
// stalled or closed pipe, or to a full disk.
package lossy

import (
	"bytes"
	"io"
	"sync"
	"time"
)

// waitingBytesMax bounds what waits to be written.
const waitingBytesMax = 1 << 20

// A Writer passes lines on to another one. Safe for concurrent use.
type Writer struct {
	to     io.Writer
	notice func(lines int) []byte
	wake   chan struct{} // holds a token when something waits, or the writer is closed
	ended  chan struct{} // closed when all is written
	torn   bool          // the last line was written in part; run's own

	mu      sync.Mutex // guards the fields below
	waiting []byte
	lost    int // lines, since the last notice
	closed  bool
}

// New returns a writer, which must be closed. notice formats the count of dropped lines once writing
// resumes.
func New(to io.Writer, notice func(lines int) []byte) *Writer {
	w := &Writer{to: to, notice: notice, wake: make(chan struct{}, 1), ended: make(chan struct{})}
	go w.run()
	return w
}

// Write takes whole lines. It never fails and never waits.
func (w *Writer) Write(lines []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || len(w.waiting)+len(lines) > waitingBytesMax {
		w.lost += countLines(lines)
		return len(lines), nil
	}
	w.waiting = append(w.waiting, lines...)
	w.notify()
	return len(lines), nil
}

// notify needs mu.
func (w *Writer) notify() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// Close waits until all is written, but no longer than patience.
func (w *Writer) Close(patience time.Duration) {
	w.mu.Lock()
	w.closed = true
	w.notify()
	w.mu.Unlock()
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-w.ended:
	case <-timer.C:
	}
}

func (w *Writer) run() {
	defer close(w.ended)
	for range w.wake {
		lines, lost, closed := w.take()
		if lost > 0 && w.pass(w.notice(lost)) > 0 {
			w.lose(lost + countLines(lines))
		} else {
			w.lose(w.pass(lines))
		}
		if closed {
			return
		}
	}
}

// pass writes lines, and returns how many were lost.
func (w *Writer) pass(lines []byte) (lost int) {
	if len(lines) == 0 {
		return 0
	}
	if w.torn {
		lines = append([]byte{'\n'}, lines...)
	}
	n, err := w.to.Write(lines)
	if err == nil {
		w.torn = false
		return 0
	}
	if n > 0 {
		w.torn = lines[n-1] != '\n'
	}
	return countLines(lines[n:])
}

// take takes what waits.
func (w *Writer) take() (lines []byte, lost int, closed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	lines, lost = w.waiting, w.lost
	w.waiting, w.lost = nil, 0
	return lines, lost, w.closed
}

func (w *Writer) lose(lines int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lost += lines
}

// countLines counts the lines in what was written, of which the last one may have no end.
func countLines(text []byte) int {
	text = bytes.TrimPrefix(text, []byte{'\n'}) // the end of one that was torn
	n := bytes.Count(text, []byte{'\n'})
	if len(text) > 0 && text[len(text)-1] != '\n' {
		n++
	}
	return n
}
