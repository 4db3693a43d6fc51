package harness

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"
)

const barWidth = 30

// Progress reports the progress of a long task, as a bar on a terminal or otherwise as a line every 10%. It is safe for concurrent use.
type Progress struct {
	Out      io.Writer
	terminal bool

	mu          sync.Mutex
	task, unit  string
	done, total int
	steps       int // the number of steps printed so far
	began       time.Time
}

func newProgress(out io.Writer) *Progress {
	p := &Progress{Out: out}
	if file, ok := out.(*os.File); ok {
		p.terminal = term.IsTerminal(int(file.Fd()))
	}
	return p
}

// Say prints a line between tasks.
func (p *Progress) Say(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fmt.Fprintf(p.Out, format+"\n", args...)
}

// Begin starts a task with the given total of units.
func (p *Progress) Begin(task string, total int, unit string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.task, p.unit, p.total, p.done, p.steps, p.began = task, unit, total, 0, 0, time.Now()
}

// Add records that n more units are done.
func (p *Progress) Add(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done = min(p.done+n, p.total)
	steps := 10
	if p.terminal {
		steps = 100
	}
	reached := p.done * steps / p.total
	if reached == p.steps {
		return
	}
	p.steps = reached
	line := fmt.Sprintf("%s %3d %%  %s %s/s", p.task, p.done*100/p.total,
		Thousands(PerSecond(p.done, time.Since(p.began))), p.unit)
	if p.terminal {
		full := barWidth * p.done / p.total
		fmt.Fprintf(p.Out, "\r[%s%s] %s   ", strings.Repeat("#", full), strings.Repeat(".", barWidth-full), line)
		return
	}
	fmt.Fprintln(p.Out, line)
}

// End finishes the task.
func (p *Progress) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.terminal {
		fmt.Fprintln(p.Out)
	}
}
