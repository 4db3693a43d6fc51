package process

import (
	"bytes"
	"sync"
)

// outputBytesMax bounds what is kept of a program's output.
const outputBytesMax = 1 << 20

// readyLine is the line that a node prints once it is ready for requests.
const readyLine = "flotilla is ready"

// output collects a process's output and detects the ready line.
type output struct {
	// earlier holds the last outputBytesMax bytes of previous runs, for diagnosing failures.
	earlier string

	mu    sync.Mutex
	text  []byte // the last outputBytesMax bytes of the current run
	ready chan struct{}
	seen  bool
}

// newOutput starts the output of a new run. before is the previous run's output, or nil.
func newOutput(before *output) *output {
	o := &output{ready: make(chan struct{})}
	if before != nil {
		all := before.all()
		o.earlier = all[max(0, len(all)-outputBytesMax):] + "\n-- started again --\n"
	}
	return o
}

// Write implements io.Writer.
func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.text = append(o.text, b...)
	if !o.seen && bytes.Contains(o.text, []byte(readyLine+"\n")) {
		o.seen = true
		close(o.ready)
	}
	if extra := len(o.text) - outputBytesMax; extra > 0 {
		o.text = append(o.text[:0], o.text[extra:]...)
	}
	return len(b), nil
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return string(o.text)
}

// all returns the output of all runs.
func (o *output) all() string { return o.earlier + o.String() }
