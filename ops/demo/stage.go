package demo

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
)

const (
	// frameEvery is the interval for polling the cluster and redrawing during a wait.
	frameEvery = 80 * time.Millisecond
	// beat is the time that a viewer gets to read a note.
	beat = 1400 * time.Millisecond
	// patience is the timeout for each wait. Even a very busy machine needs far less.
	patience = time.Minute

	// The heights of a slide's changing areas. They are fixed, so that the layout does not jump.
	pictureRows = 11
	noteRows    = 2
	commandRows = 3
)

// errKeysEnded ends the demo when its terminal has no more input, as after Ctrl-D.
var errKeysEnded = errors.New("end of input")

// A stage provides narration and waiting for scenes. It is not safe for concurrent use.
type stage struct {
	screen *screen
	// enter buffers one press of Enter, which skips the current scene's pauses. It is nil without keyboard input.
	enter chan struct{}

	heading  string
	sentence string
	commands []string
	picture  func() []string
	notes    []string
	prompt   string
}

// listen reads presses of Enter until EOF or until the process exits.
func (s *stage) listen(keys io.Reader, end func(error)) {
	s.enter = make(chan struct{}, 1)
	go func() {
		for lines := bufio.NewReader(keys); ; {
			if _, err := lines.ReadString('\n'); err != nil {
				end(errKeysEnded)
				return
			}
			select {
			case s.enter <- struct{}{}:
			default:
			}
		}
	}()
}

// open begins a slide.
func (s *stage) open(ctx context.Context, heading, sentence string, commands []string) {
	s.heading, s.sentence, s.commands, s.notes = heading, sentence, nil, nil
	s.picture = func() []string { return nil }
	for _, command := range commands {
		s.commands = append(s.commands, faint.of("$ ")+accent.of("%s", command))
	}
	s.screen.turn(ctx)
	if !s.screen.isTerminal() {
		s.screen.add(ctx, slices.Concat([]string{""}, indented(s.top()...))...)
		if len(commands) > 0 {
			s.screen.add(ctx, append(indented(s.commands...), "")...)
		}
	}
	s.redraw(ctx)
}

func (s *stage) top() []string {
	return []string{s.heading, faint.of("%s", strings.Repeat("─", pictureColumns)), s.sentence, ""}
}

// redraw brings a terminal up to date.
func (s *stage) redraw(ctx context.Context) {
	if !s.screen.isTerminal() {
		return
	}
	picture := s.picture()
	var notes []string
	for i, note := range s.notes {
		if i < len(s.notes)-1 {
			note = faint.of("%s", unstyled(note))
		}
		notes = append(notes, note)
	}
	if len(s.commands) > 0 {
		picture = slices.Concat(padded(picture, pictureRows+1), padded(notes, noteRows+1), padded(s.commands, commandRows))
	} else {
		picture = slices.Concat(picture, []string{""}, notes)
	}
	s.screen.draw(ctx, indented(slices.Concat(s.top(), picture, []string{s.prompt})...))
}

func padded(lines []string, rows int) []string {
	return slices.Concat(lines, make([]string, max(0, rows-len(lines))))
}

// say narrates the current step.
func (s *stage) say(ctx context.Context, format string, args ...any) {
	s.note(ctx, accent.of("→ ")+fmt.Sprintf(format, args...))
}

// confirm reports that a guarantee held.
func (s *stage) confirm(ctx context.Context, format string, args ...any) {
	s.note(ctx, good.of("✓ ")+fmt.Sprintf(format, args...))
}

// alarm reports a failure or a rejection.
func (s *stage) alarm(ctx context.Context, format string, args ...any) {
	s.note(ctx, bad.of("✗ ")+fmt.Sprintf(format, args...))
}

func (s *stage) note(ctx context.Context, note string) {
	s.notes = append(s.notes[max(0, len(s.notes)+1-noteRows):], note)
	if !s.screen.isTerminal() {
		s.screen.add(ctx, margin+note)
	}
	s.redraw(ctx)
}

// show presents the current picture. It pauses on a terminal, and otherwise prints the picture.
func (s *stage) show(ctx context.Context) {
	if !s.screen.isTerminal() {
		s.screen.add(ctx, slices.Concat([]string{""}, indented(s.picture()...), []string{""})...)
	}
	s.pause(ctx, beat)
}

// pause gives the viewer time to read. It returns immediately without a terminal, or once Enter is pressed.
func (s *stage) pause(ctx context.Context, d time.Duration) {
	if !s.screen.isTerminal() {
		return
	}
	if s.enter != nil { // pause longer if the viewer can skip with Enter
		d += d / 2
	}
	began := time.Now()
	for range pacing.Every(ctx, frameEvery) {
		s.redraw(ctx)
		if len(s.enter) > 0 || time.Since(began) >= d {
			return
		}
	}
}

// until redraws until done returns true. done must not block for long, or the picture freezes.
func (s *stage) until(ctx context.Context, what string, done func() (bool, error)) error {
	began := time.Now()
	for range pacing.Every(ctx, frameEvery) {
		is, err := done()
		if err == nil && !is && time.Since(began) > patience {
			err = fmt.Errorf("timed out after %s", patience)
		}
		if err != nil {
			return fmt.Errorf("wait until %s: %w", what, err)
		}
		s.redraw(ctx)
		if is {
			return nil
		}
	}
	return context.Cause(ctx)
}

// ask waits for Enter if there is keyboard input. It calls meanwhile before each frame.
func (s *stage) ask(ctx context.Context, next string, meanwhile func()) error {
	if s.enter == nil {
		s.pause(ctx, beat/2)
		return context.Cause(ctx)
	}
	select {
	case <-s.enter: // discard a press that skipped the scene's pauses, so that its result is still shown
	default:
	}
	s.prompt = strong.of("Enter") + " " + next + faint.of("   (Ctrl-C quits) ")
	defer func() { s.prompt = "" }()
	if !s.screen.isTerminal() {
		s.screen.add(ctx, margin+s.prompt)
	}
	for range pacing.Every(ctx, frameEvery) {
		if meanwhile != nil {
			meanwhile()
		}
		s.redraw(ctx)
		select {
		case <-s.enter:
			s.prompt, s.screen.shown = "", "" // the echo has moved the cursor
			s.redraw(ctx)
			return nil
		default:
		}
	}
	return context.Cause(ctx)
}

// follow polls in the background until ctx is done, and returns a function that gets the latest result. Pictures therefore keep
// updating while the cluster has no leader.
func follow[T any](ctx context.Context, running *sync.WaitGroup, ask func(context.Context) (T, error)) func() T {
	var last atomic.Pointer[T]
	last.Store(new(T))
	running.Go(func() {
		for range pacing.Every(ctx, frameEvery) {
			if answer, err := ask(ctx); err == nil {
				last.Store(&answer)
			}
		}
	})
	return func() T { return *last.Load() }
}
