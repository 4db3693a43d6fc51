package main

import (
	"cmp"
	"fmt"
	"html"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/flotillakv/flotilla/ops/demo"
)

// Sizes in pixels.
const (
	cellWidth  = 10
	cellHeight = 20
	// titleHeight is the height of the title bar, including the padding below it.
	titleHeight = 48
	sideWidth   = 6
	width       = demo.Columns*cellWidth + 2*sideWidth
	height      = titleHeight + (demo.Rows-1)*cellHeight
	baseline    = 15
)

// The classes are named after the terminal's codes for styles.
const styles = `text{font:16.5px ui-monospace,SFMono-Regular,Menlo,Consolas,"DejaVu Sans Mono","Liberation Mono",monospace;fill:currentColor;white-space:pre}
path{fill:none;stroke:currentColor;stroke-width:1.4}.solid{fill:currentColor;stroke:none}.shade{fill:currentColor;stroke:none;opacity:.25}
svg{color:#e6edf3}.s1{color:#fff}.s1 text{font-weight:700}.s2{color:#8b949e}.s31{color:#ff7b72}.s32{color:#56d364}.s33{color:#e3b341}.s36{color:#6cc7f5}
@media (prefers-reduced-motion:reduce){.row{animation:none!important}}
`

// svg renders the film. Each terminal row becomes a vertical strip of all its contents, one window height apart, and an
// animation scrolls the strip. Each line is thus stored once, and the browser animates few elements.
func (f film) svg() string {
	var css, body strings.Builder
	for row := range demo.Rows - 1 {
		var shown []string
		var steps strings.Builder
		still, before := 0, -1
		for i, frame := range f.frames {
			line := ""
			if row < len(frame.lines) {
				line = frame.lines[row]
			}
			place := slices.Index(shown, line)
			if place < 0 {
				place, shown = len(shown), append(shown, line)
			}
			if place != before {
				fmt.Fprintf(&steps, "%.2f%%{transform:translateY(%dpx)}", 100*frame.at.Seconds()/f.length.Seconds(), -place*height)
			}
			if before = place; i == f.still {
				still = place
			}
		}
		fmt.Fprintf(&css, "#r%[1]d{transform:translateY(%[2]dpx);animation:r%[1]d %.2[3]fs step-end infinite}@keyframes r%[1]d{%[4]s}\n",
			row, -still*height, f.length.Seconds(), steps.String())
		fmt.Fprintf(&body, "<g id=\"r%d\" class=\"row\">\n", row)
		for place, line := range shown {
			if line != "" {
				fmt.Fprintf(&body, "<g transform=\"translate(%d %d)\">%s</g>\n", sideWidth, titleHeight+row*cellHeight+place*height, drawLine(line))
			}
		}
		body.WriteString("</g>\n")
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d" role="img">
<title>A recording of flotilla demo</title>
<desc>%[3]s</desc>
<style>
%[4]s%[5]s</style>
<rect x=".5" y=".5" width="%[6]d" height="%[7]d" rx="10" fill="#0d1117" stroke="#30363d"/>
<circle cx="22" cy="19" r="6" fill="#ff5f57"/><circle cx="42" cy="19" r="6" fill="#febc2e"/><circle cx="62" cy="19" r="6" fill="#28c840"/>
<text class="s2" x="50%%" y="24" text-anchor="middle" style="font-size:14px">$ flotilla demo</text>
<svg width="%[1]d" height="%[2]d">
%[8]s</svg>
</svg>
`, width, height, html.EscapeString(description()), styles, css.String(), width-1, height-1, body.String())
}

// description returns the picture's text alternative for screen readers.
func description() string {
	var scenes []string
	for _, scene := range demo.Scenes() {
		scenes = append(scenes, scene.Title+": "+scene.Sentence)
	}
	return strings.Join(scenes, " ")
}

// An ink collects the text and shapes of a line that share one style.
type ink struct {
	text strings.Builder
	// paths has the outlines of shapes by their class.
	paths map[string]string
}

// drawLine draws one terminal line. Fonts differ in width and symbol coverage, so each run of letters gets an explicit position
// and length, and frames, bars and marks are drawn as shapes.
func drawLine(line string) string {
	inks := make(map[string]*ink)
	column := 0
	for _, run := range runs(line) {
		if inks[run.style] == nil {
			inks[run.style] = &ink{paths: make(map[string]string)}
		}
		inks[run.style].draw(run.text, column)
		column += len(run.text)
	}
	var drawn strings.Builder
	for _, style := range slices.Sorted(maps.Keys(inks)) {
		in := inks[style]
		for _, class := range slices.Sorted(maps.Keys(in.paths)) {
			fmt.Fprintf(&in.text, `<path%s d="%s"/>`, classOf(class), in.paths[class])
		}
		if style == "" {
			drawn.WriteString(in.text.String())
		} else if in.text.Len() > 0 {
			fmt.Fprintf(&drawn, `<g class="s%s">%s</g>`, style, in.text.String())
		}
	}
	return drawn.String()
}

func classOf(class string) string {
	if class == "" {
		return ""
	}
	return ` class="` + class + `"`
}

// A run is a sequence of characters in one style.
type run struct {
	style string
	text  []rune
}

func runs(line string) []run {
	var all []run
	for i, part := range strings.Split(line, "\x1b[") {
		style, text := "", part
		if i > 0 {
			style, text, _ = strings.Cut(part, "m")
		}
		if style == "0" {
			style = ""
		}
		if last := len(all) - 1; text == "" {
			continue
		} else if last >= 0 && all[last].style == style {
			all[last].text = append(all[last].text, []rune(text)...)
		} else {
			all = append(all, run{style, []rune(text)})
		}
	}
	return all
}

// draw adds text that starts at the given column.
func (in *ink) draw(text []rune, column int) {
	for i := 0; i < len(text); {
		x, end := (column+i)*cellWidth, i+1
		switch first := text[i]; {
		case first == ' ':
		case first > unicode.MaxASCII:
			for end < len(text) && text[end] == first {
				end++
			}
			if class, path := shape(first, x, end-i); path != "" {
				in.paths[class] += path
			} else {
				in.letters(text[i:end], x)
			}
		default:
			// Single spaces stay part of the text, so that sentences remain searchable.
			isLetter := func(at int) bool { return at < len(text) && text[at] > ' ' && text[at] <= unicode.MaxASCII }
			for isLetter(end) || isLetter(end+1) && text[end] == ' ' {
				end++
			}
			in.letters(text[i:end], x)
		}
		i = end
	}
}

func (in *ink) letters(text []rune, x int) {
	fmt.Fprintf(&in.text, `<text x="%d" y="%d" textLength="%d">%s</text>`, x, baseline, len(text)*cellWidth, html.EscapeString(string(text)))
}

// shape returns the class and SVG path for count copies of a character, starting at x. The path is empty if the font should
// draw the character.
func shape(r rune, x, count int) (class, path string) {
	across := count * cellWidth
	switch r {
	case '─':
		return "", fmt.Sprintf("M%d 10h%d", x, across)
	case '█':
		return "solid", fmt.Sprintf("M%d 4h%dv12H%[1]dz", x, across)
	case '░':
		return "shade", fmt.Sprintf("M%d 4h%dv12H%[1]dz", x, across)
	}
	// The remaining shapes are drawn per cell, relative to the cell's top left corner.
	stroked := map[rune]string{
		'│': "m5 0v20", '╎': "m5 2v6m0 4v6", '╌': "m2 10h6", '┼': "m5 0v20m-5-10h10",
		'╭': "m5 20v-5q0-5 5-5", '╮': "m5 20v-5q0-5-5-5", '╰': "m5 0v5q0 5 5 5", '╯': "m5 0v5q0 5-5 5",
		'○': "m1 10a4 4 0 1 0 8 0a4 4 0 1 0-8 0", '✓': "m0 10l3 4 7-9", '✗': "m1 6l8 8m0-8l-8 8",
		'→': "m0 10h10m-4-4l4 4-4 4", '←': "m10 10h-10m4-4l-4 4 4 4", '↓': "m5 3v14m-4-4l4 4 4-4",
	}[r]
	solid := map[rune]string{'●': "m.5 10a4.5 4.5 0 1 0 9 0a4.5 4.5 0 1 0-9 0", '■': "m1 6h8v8h-8z", '·': "m4 9h2v2h-2z"}[r]
	if r >= '▁' && r <= '▇' {
		solid = fmt.Sprintf("m1 17h8v-%dh-8z", 2*(r-'▁'+1))
	}
	if solid != "" {
		class = "solid"
	}
	var outline strings.Builder
	for i := 0; i < count && stroked+solid != ""; i++ {
		fmt.Fprintf(&outline, "M%d 0%s", x+i*cellWidth, cmp.Or(stroked, solid))
	}
	return class, outline.String()
}
