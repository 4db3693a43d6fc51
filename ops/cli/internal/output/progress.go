package output

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// A ProgressLine shows a status that is overwritten on a terminal, and printed periodically elsewhere.
type ProgressLine struct {
	Env  *term.Env
	last time.Time
}

// progressEvery is the interval between lines when there is no terminal.
const progressEvery = 5 * time.Second

// Update shows new text.
func (p *ProgressLine) Update(text string) {
	switch {
	case p.Env.Terminal:
		fmt.Fprintf(p.Env.Err, "\r\x1b[K%.79s", term.EscapeLine(text))
	case time.Since(p.last) >= progressEvery:
		p.last = time.Now()
		p.Env.Note(text)
	}
}

// Clear erases the line, so that other output can follow.
func (p *ProgressLine) Clear() {
	if p.Env.Terminal {
		fmt.Fprint(p.Env.Err, "\r\x1b[K")
	}
}

// A ProgressBar shows the progress of an operation that takes longer than a second.
type ProgressBar struct {
	screen *Screen
	next   time.Time
}

// NewProgressBar returns a bar that is drawn on stderr.
func NewProgressBar(env *term.Env) *ProgressBar {
	return &ProgressBar{screen: NewScreen(env.Err), next: time.Now().Add(time.Second)}
}

// Draw shows that done of all items are finished. what names the items.
func (p *ProgressBar) Draw(done, all uint64, what string) {
	if p.due() {
		p.screen.Draw(fmt.Sprintf("%s %d of %d %s", Gauge(int(min(done, all)), int(all)), min(done, all), all, what))
	}
}

// Count is Draw for an unknown total.
func (p *ProgressBar) Count(done int, what string) {
	if p.due() {
		p.screen.Draw(fmt.Sprintf("%d %s so far", done, what))
	}
}

// due reports whether it is time to draw again.
func (p *ProgressBar) due() bool {
	if time.Now().Before(p.next) {
		return false
	}
	p.next = time.Now().Add(10 * time.Second) // without a terminal, each update adds a line
	if p.screen.Terminal {
		p.next = time.Now().Add(100 * time.Millisecond)
	}
	return true
}

// Detach makes the next update start on a new line, so that it does not overwrite other output.
func (p *ProgressBar) Detach() { p.screen.lines = 0 }

// A Counter prints a running total at most once per second.
type Counter struct {
	env  *term.Env
	what string
	n    int
	last time.Time
}

// NewCounter returns a counter. what names the items.
func NewCounter(env *term.Env, what string) *Counter {
	return &Counter{env: env, what: what, last: time.Now()}
}

// Add counts n more items.
func (c *Counter) Add(n int) {
	c.n += n
	if time.Since(c.last) < time.Second {
		return
	}
	c.last = time.Now()
	c.env.Notef("%d %s so far", c.n, c.what)
}

// A Screen redraws text in place on a terminal. Elsewhere, it prints the text whenever it changes.
type Screen struct {
	out      io.Writer
	Terminal bool // whether out is a terminal
	lines    int  // the number of lines to erase
	last     string
	Err      error
}

// NewScreen returns a screen that writes to out.
func NewScreen(out io.Writer) *Screen { return &Screen{out: out, Terminal: term.IsTerminal(out)} }

// Draw replaces the previous text.
func (r *Screen) Draw(text string) {
	text = strings.TrimSuffix(text, "\n")
	if !r.Terminal {
		if text != r.last {
			r.write(text + "\n")
		}
		r.last = text
		return
	}
	r.Clear()
	r.write(text + "\n")
	r.lines = strings.Count(text, "\n") + 1
}

// Clear erases the text from a terminal.
func (r *Screen) Clear() {
	if r.lines > 0 {
		r.write(fmt.Sprintf("\x1b[%dF\x1b[J", r.lines)) // move up, and erase to the end of the screen
	}
}

func (r *Screen) write(text string) {
	if _, err := io.WriteString(r.out, text); err != nil && r.Err == nil {
		r.Err = err
	}
}

// PlotSeconds is the time span of live charts.
const PlotSeconds = 60
