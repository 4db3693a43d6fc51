package demo

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// A style is a terminal code for a color or font weight. The screen strips styles if color is off, so a picture must never rely
// on style alone to distinguish two things.
type style string

const (
	normal style = ""
	strong style = "1"
	faint  style = "2"
	bad    style = "31"
	good   style = "32"
	busy   style = "33"
	accent style = "36"
)

const resetStyle = "\x1b[0m"

var styleCodes = regexp.MustCompile("\x1b\\[[0-9]*m")

// of formats text in the style.
func (s style) of(format string, args ...any) string {
	text := fmt.Sprintf(format, args...)
	if s == normal || text == "" {
		return text
	}
	return "\x1b[" + string(s) + "m" + text + resetStyle
}

func unstyled(text string) string { return styleCodes.ReplaceAllString(text, "") }

// width returns the width of text in columns. The demo uses no double-width characters.
func width(text string) int { return utf8.RuneCountInString(unstyled(text)) }

func spaces(count int) string { return strings.Repeat(" ", max(0, count)) }

// clip truncates text to the given width, and marks the truncation.
func clip(text string, columns int) string {
	if width(text) <= columns {
		return text
	}
	var kept strings.Builder
	for room := columns - 1; room > 0; {
		if text[0] == '\x1b' {
			code := styleCodes.FindString(text)
			kept.WriteString(code)
			text = text[len(code):]
			continue
		}
		r, size := utf8.DecodeRuneInString(text)
		kept.WriteRune(r)
		text, room = text[size:], room-1
	}
	return kept.String() + "…" + resetStyle
}

// fit truncates or pads text to exactly the given width.
func fit(text string, columns int) string { return clip(text, columns) + spaces(columns-width(text)) }

// box draws lines in a frame of the given width. A failure gets a dashed frame.
func box(frame style, columns int, title string, lines ...string) []string {
	across, down := "─", "│"
	if frame == bad {
		across, down = "╌", "╎"
	}
	title = clip(title, columns-6)
	drawn := []string{frame.of("╭%s ", across) + strong.of("%s", title) + frame.of(" %s╮", strings.Repeat(across, columns-5-width(title)))}
	for _, line := range lines {
		drawn = append(drawn, frame.of("%s", down)+" "+fit(line, columns-4)+" "+frame.of("%s", down))
	}
	return append(drawn, frame.of("╰%s╯", strings.Repeat(across, columns-2)))
}

// beside puts blocks of lines next to each other, with a gap of some columns.
func beside(gap int, blocks ...[]string) []string {
	var lines []string
	left := 0
	for _, block := range blocks {
		right := left
		for i, line := range block {
			if i == len(lines) {
				lines = append(lines, "")
			}
			lines[i] += spaces(left-width(lines[i])) + line
			right = max(right, left+width(line))
		}
		left = right + gap
	}
	return lines
}

// bar draws a progress bar of the given width.
func bar(s style, part, whole, columns int) string {
	filled := min(max(0, part*columns/max(1, whole)), columns)
	return s.of("%s", strings.Repeat("█", filled)) + faint.of("%s", strings.Repeat("░", columns-filled))
}

// sparkline draws a column for each count, and a dot where it is zero.
func sparkline(counts []int) string {
	levels, highest := []rune("▁▂▃▄▅▆▇"), 1
	for _, count := range counts {
		highest = max(highest, count)
	}
	var line strings.Builder
	for _, count := range counts {
		if count == 0 {
			line.WriteRune('·')
		} else {
			line.WriteRune(levels[(count*len(levels)-1)/highest])
		}
	}
	return accent.of("%s", line.String())
}

// The widths of a picture, and of each of its three side-by-side boxes.
const (
	pictureColumns = 76
	thirdColumns   = 24
)

// arrows draws the line between two rows of boxes, with one arrow per box.
func arrows(thirds int) []string {
	return []string{faint.of("%s", strings.Repeat(spaces(thirdColumns/2)+"↓"+spaces(thirdColumns/2+1), thirds-1)+spaces(thirdColumns/2)+"↓")}
}
