package main

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A frame is the terminal's content at one point in time. Its only escape codes are styles.
type frame struct {
	at    time.Duration
	lines []string
}

// A tape records the demo's output. The demo redraws the entire screen for each frame, so no terminal emulation is needed.
type tape struct {
	now    func() time.Time
	began  time.Time
	frames []frame
}

var token = regexp.MustCompile(`#token=[^\s\x1b]+`)

// Write records a frame with its sign-in tokens removed. It ignores output that only scrolls to the next slide.
func (t *tape) Write(p []byte) (int, error) {
	text, begins := strings.CutPrefix(string(p), "\x1b[H")
	text, ends := strings.CutSuffix(text, "\x1b[J")
	if begins && ends {
		if len(t.frames) == 0 {
			t.began = t.now()
		}
		text = token.ReplaceAllString(strings.ReplaceAll(text, "\x1b[K", ""), "#token=…")
		lines := strings.Split(text, "\n")
		for i, line := range lines {
			if strings.Contains(line, "/console/") { // without its token, a link is short enough to indent
				lines[i] = "  " + line
			}
		}
		t.frames = append(t.frames, frame{at: t.now().Sub(t.began), lines: lines})
	}
	return len(p), nil
}

const (
	// frameMin is how long a frame has to last for anybody to see it.
	frameMin = 30 * time.Millisecond
	// frameMax cuts waits short, which are long on a busy machine.
	frameMax = 2500 * time.Millisecond
	// startingMax limits each frame of the first slide except the last, to fast-forward through the cluster's startup.
	startingMax = 150 * time.Millisecond
	// lastFrame is how long the summary stays before the film begins again.
	lastFrame = 4 * time.Second
	filmMax   = time.Minute

	// stillHas is a text that identifies the still frame for viewers who prefer reduced motion.
	stillHas = "done exactly once"
)

// A film is a sequence of frames with their playback times.
type film struct {
	frames []frame
	length time.Duration
	still  int
}

// edit turns the recorded frames into a film.
func edit(frames []frame) (film, error) {
	has := func(text string) func(frame) bool {
		return func(f frame) bool { return strings.Contains(strings.Join(f.lines, "\n"), text) }
	}
	started := slices.IndexFunc(frames, has("/console/"))
	var f film
	for i, next := range frames {
		lasts := lastFrame
		if i+1 < len(frames) {
			lasts = min(frames[i+1].at-next.at, frameMax)
		}
		if i < started {
			lasts = min(lasts, startingMax)
		}
		if lasts >= frameMin {
			f.frames = append(f.frames, frame{at: f.length, lines: next.lines})
			f.length += lasts
		}
	}
	if f.length > filmMax {
		for i := range f.frames {
			f.frames[i].at = time.Duration(float64(f.frames[i].at) * float64(filmMax) / float64(f.length))
		}
		f.length = filmMax
	}
	if f.still = slices.IndexFunc(f.frames, has(stillHas)); f.still < 0 {
		return film{}, errors.New("no frame contains \"" + stillHas + "\": choose another still frame for reduced motion")
	}
	return f, nil
}
