package demo

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
)

// The size of the terminal that slides are made for.
const (
	Columns = 80
	Rows    = 24
)

const margin = "  "

// A screen shows slides on a terminal, or appends lines to a file or a pipe.
//
// On a terminal, it draws from the top left corner and never changes terminal modes. Nothing needs restoring on exit, and each
// frame overwrites anything that the user typed.
type screen struct {
	out   io.Writer
	size  func() (columns, rows int) // nil without a terminal
	color bool
	// fail is called if the output cannot be written.
	fail func(error)
	// shown is the last frame. An identical frame is skipped, because redrawing would clear the user's text selection.
	shown string
}

func (s *screen) isTerminal() bool { return s.size != nil }

// turn clears the screen for the next slide by moving its content into the scrollback.
func (s *screen) turn(ctx context.Context) {
	if !s.isTerminal() {
		return
	}
	_, rows := s.size()
	s.shown = ""
	s.write(ctx, strings.Repeat("\n", rows)+"\x1b[H")
}

// draw replaces what a terminal shows.
func (s *screen) draw(ctx context.Context, lines []string) {
	columns, rows := s.size()
	var frame strings.Builder
	frame.WriteString("\x1b[H")
	for i, line := range squeeze(lines, columns, rows-1) { // reserve the last row for the echo of Enter
		if i > 0 {
			frame.WriteString("\n")
		}
		if !isLink(line) {
			line = clip(line, columns-1)
		}
		if !s.color {
			line = unstyled(line)
		}
		frame.WriteString(line)
		if line == "" || width(line)%columns != 0 { // on a full line, the erase code would remove the last character
			frame.WriteString("\x1b[K")
		}
	}
	frame.WriteString("\x1b[J")
	if frame.String() != s.shown {
		s.shown = frame.String()
		s.write(ctx, s.shown)
	}
}

// isLink reports whether a line is a link. It is never clipped: the terminal wraps it, and it can be copied whole.
func isLink(line string) bool { return strings.HasPrefix(unstyled(line), "http://") }

// squeeze drops lines until they fit the terminal: empty lines first, then others from the top. It keeps the heading and the
// prompt on the last line.
func squeeze(lines []string, columns, rows int) []string {
	lines = slices.Clone(lines)
	for len(lines) > 2 {
		taken, drop := len(lines), 1
		for i, line := range lines {
			if isLink(line) {
				taken += (width(line) - 1) / columns
			}
			if line == "" {
				drop = i
			}
		}
		if taken <= rows {
			break
		}
		lines = slices.Delete(lines, drop, drop+1)
	}
	return lines
}

// add appends lines without styles.
func (s *screen) add(ctx context.Context, lines ...string) {
	var text strings.Builder
	for _, line := range lines {
		text.WriteString(strings.TrimRight(unstyled(line), " ") + "\n")
	}
	s.write(ctx, text.String())
}

// write returns early if ctx is done, so that a blocked reader cannot prevent the cleanup.
func (s *screen) write(ctx context.Context, text string) {
	if ctx.Err() != nil {
		return
	}
	written := make(chan error, 1)
	go func() {
		_, err := io.WriteString(s.out, text)
		written <- err
	}()
	select {
	case err := <-written:
		if err != nil {
			s.fail(fmt.Errorf("write the demo's output: %w", err))
		}
	case <-ctx.Done():
	}
}

// indented puts the margin before all lines but links.
func indented(lines ...string) []string {
	lines = slices.Clone(lines)
	for i, line := range lines {
		if line != "" && !isLink(line) {
			lines[i] = margin + line
		}
	}
	return lines
}
