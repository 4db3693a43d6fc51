// Package svgplot styles the benchmark's plots for light and dark themes.
package svgplot

import (
	"fmt"
	"image/color"
	"slices"
	"strconv"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// The dimensions of a chart, in points. It is 800 pixels wide.
const (
	ChartWidth   vg.Length = 600
	ChartHeight  vg.Length = 430
	ChartHeader  vg.Length = 34
	ChartCaption vg.Length = 40
	ChartMargin  vg.Length = 12
)

// Ink is a colour of a plot, in light and in dark mode.
type Ink struct {
	Name, light, dark string
}

// Inks returns the colors that plots use.
func Inks() []Ink {
	return []Ink{
		{"ink", "#1F2933", "#E6EAEE"},
		{"faint", "#65717D", "#9AA6B2"},
		{"line", "#D5DBE1", "#343C45"},
		{"flotilla", "#0B63C5", "#6CB2FF"},
		{"other", "#C2410C", "#FF9D5C"},
	}
}

// inkNamed returns the light-mode value of a named color. Themed later replaces that value with a CSS variable, to support dark mode.
func inkNamed(name string) color.Color {
	list := Inks()
	i := slices.IndexFunc(list, func(k Ink) bool { return k.Name == name })
	c := color.RGBA{A: 255}
	_, _ = fmt.Sscanf(list[i].light, "#%02X%02X%02X", &c.R, &c.G, &c.B) // the constants above always parse
	return c
}

// Themed makes the colours of a drawing follow the reader's light or dark mode.
func Themed(svg, title string) string {
	var light, dark strings.Builder
	var replace []string
	for _, k := range Inks() {
		fmt.Fprintf(&light, "--%s:%s;", k.Name, k.light)
		fmt.Fprintf(&dark, "--%s:%s;", k.Name, k.dark)
		replace = append(replace, k.light, "var(--"+k.Name+")")
	}
	replace = append(replace, "font-family:Liberation Sans;", "font-family:Liberation Sans,Arial,Helvetica,sans-serif;")
	svg = strings.NewReplacer(replace...).Replace(svg)
	begin := strings.Index(svg, "<g ") // after the opening element
	return fmt.Sprintf("%s<title>%s</title>\n<style>svg{%sbackground:#fff}@media(prefers-color-scheme:dark){svg{%sbackground:#14181d}}</style>\n%s",
		svg[:begin], title, light.String(), dark.String(), svg[begin:])
}

// TextStyle returns the style of text in the named ink.
func TextStyle(name string, size vg.Length) text.Style {
	return text.Style{
		Color: inkNamed(name), Handler: plot.DefaultTextHandler,
		Font: font.From(font.Font{Typeface: "Liberation", Variant: "Sans"}, size),
	}
}

// NewAxes returns an empty plot.
func NewAxes(yLabel string) *plot.Plot {
	p := plot.New()
	p.BackgroundColor = nil
	p.Title.TextStyle = TextStyle("ink", 10)
	p.Title.TextStyle.XAlign, p.Title.TextStyle.YAlign = draw.XCenter, draw.YTop
	p.Title.Padding = 4
	p.Y.Label.Text = yLabel
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Label.TextStyle.Font, axis.Label.TextStyle.Color = TextStyle("faint", 9).Font, inkNamed("faint")
		axis.Tick.Label.Font, axis.Tick.Label.Color = TextStyle("faint", 9).Font, inkNamed("faint")
		axis.Color, axis.Tick.Color = inkNamed("line"), inkNamed("line")
	}
	grid := plotter.NewGrid()
	grid.Vertical.Color = nil
	grid.Horizontal = draw.LineStyle{Color: inkNamed("line"), Width: 0.5}
	p.Add(grid)
	return p
}

// AddLine draws a line in the style assigned to one of the two servers, and returns the line's point markers.
func AddLine(p *plot.Plot, xys plotter.XYs, side int) (*plotter.Scatter, error) {
	line, dots, err := plotter.NewLinePoints(xys)
	if err != nil {
		return nil, err
	}
	line.Color, line.Width, dots.GlyphStyle = sideInk(side), 1.5, SideMark(side)
	p.Add(line, dots)
	return dots, nil
}

func sideInk(i int) color.Color { return inkNamed([]string{"flotilla", "other"}[i]) }

// SideMark returns a server's plot marker. Markers differ in shape as well as colour, for colour-blind readers.
func SideMark(i int) draw.GlyphStyle {
	shapes := []draw.GlyphDrawer{draw.CircleGlyph{}, draw.BoxGlyph{}}
	return draw.GlyphStyle{Color: sideInk(i), Radius: 2.75, Shape: shapes[i]}
}

// FromZero makes an axis linear from 0, with about five ticks, and ends it at a tick.
func FromZero(a *plot.Axis) {
	step := 1.0
	for i := 0; a.Max > 5*step; i++ {
		step *= []float64{2, 2.5, 2}[i%3] // 1, 2, 5, 10, ...
	}
	ticks := plot.ConstantTicks{{Label: "0"}}
	for value := step; ; value += step {
		ticks = append(ticks, plot.Tick{Value: value, Label: harness.Thousands(value)})
		if value >= a.Max {
			a.Min, a.Max, a.Tick.Marker = 0, value, ticks
			return
		}
	}
}

// ByFactors makes an axis logarithmic, starting and ending at a tick.
func ByFactors(a *plot.Axis) {
	const shortest = 0.001 // the clock's resolution
	least, most := max(a.Min, shortest), max(a.Max, shortest)
	var ticks plot.ConstantTicks
	value := shortest
	for i := 0; ; i++ {
		if value <= least {
			ticks = nil // drop the ticks below the start of the axis
		}
		ticks = append(ticks, plot.Tick{Value: value, Label: strconv.FormatFloat(value, 'g', 3, 64)})
		if value > most {
			a.Min, a.Max, a.Tick.Marker, a.Scale = ticks[0].Value, value, ticks, plot.LogScale{}
			return
		}
		value *= []float64{2, 2.5, 2}[i%3]
	}
}
