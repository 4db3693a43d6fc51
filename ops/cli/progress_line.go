package cli

import (
	"fmt"
	"time"
)

// A progressLine tells how a command goes: on a terminal in one line that is written over, elsewhere in a line now and then.
type progressLine struct {
	env  *Env
	last time.Time
}

// progressEvery is how often a line is printed where there is no terminal.
const progressEvery = 5 * time.Second

func (p *progressLine) tell(text string) {
	switch {
	case p.env.Terminal:
		fmt.Fprintf(p.env.Err, "\r\x1b[K%.79s", plain(text))
	case time.Since(p.last) >= progressEvery:
		p.last = time.Now()
		tell(p.env.Err, "flotilla:", text)
	}
}

// end makes room for what is printed next.
func (p *progressLine) end() {
	if p.env.Terminal {
		fmt.Fprint(p.env.Err, "\r\x1b[K")
	}
}
