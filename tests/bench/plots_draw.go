package main

import (
	"bytes"
	"cmp"
	"fmt"
	"image/color"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// The measures of a file of plots, in points: it is 800 pixels wide.
const (
	chartWidth   vg.Length = 600
	chartHeight  vg.Length = 430
	chartHeader  vg.Length = 34
	chartCaption vg.Length = 40
	chartMargin  vg.Length = 12
)

// ink is a colour of a plot, in light and in dark mode.
type ink struct {
	name, light, dark string
}

func inks() []ink {
	return []ink{
		{"ink", "#1F2933", "#E6EAEE"},
		{"faint", "#65717D", "#9AA6B2"},
		{"line", "#D5DBE1", "#343C45"},
		{"flotilla", "#0B63C5", "#6CB2FF"},
		{"other", "#C2410C", "#FF9D5C"},
	}
}

// inkNamed is a colour to draw with, which themed replaces.
func inkNamed(name string) color.Color {
	list := inks()
	i := slices.IndexFunc(list, func(k ink) bool { return k.name == name })
	c := color.RGBA{A: 255}
	_, _ = fmt.Sscanf(list[i].light, "#%02X%02X%02X", &c.R, &c.G, &c.B) // as they are written above
	return c
}

// themed makes the colours of a drawing follow the reader's light or dark mode.
func themed(svg, title string) string {
	var light, dark strings.Builder
	var replace []string
	for _, k := range inks() {
		fmt.Fprintf(&light, "--%s:%s;", k.name, k.light)
		fmt.Fprintf(&dark, "--%s:%s;", k.name, k.dark)
		replace = append(replace, k.light, "var(--"+k.name+")")
	}
	replace = append(replace, "font-family:Liberation Sans;", "font-family:Liberation Sans,Arial,Helvetica,sans-serif;")
	svg = strings.NewReplacer(replace...).Replace(svg)
	begin := strings.Index(svg, "<g ") // behind the first element
	return fmt.Sprintf("%s<title>%s</title>\n<style>svg{%sbackground:#fff}@media(prefers-color-scheme:dark){svg{%sbackground:#14181d}}</style>\n%s",
		svg[:begin], title, light.String(), dark.String(), svg[begin:])
}

func writing(name string, size vg.Length) text.Style {
	return text.Style{
		Color: inkNamed(name), Handler: plot.DefaultTextHandler,
		Font: font.From(font.Font{Typeface: "Liberation", Variant: "Sans"}, size),
	}
}

// chart is a file of plots: puts and gets by something that changes.
type chart struct {
	file, title, axis string
	// by is what changes from point to point, same says what does not, and has reports
	// whether a point belongs here.
	by   func(comparison) int
	same string
	has  func(comparison) bool
}

func charts() []chart {
	keys := thousands(plotKeys) + " keys"
	return []chart{
		{
			file: "by-callers.svg", title: "Puts and gets by the number of callers", axis: "callers at the same time",
			by:   func(c comparison) int { return c.Callers },
			same: fmt.Sprintf("%s of %d B", keys, plotValueBytes),
			has:  func(c comparison) bool { return c.Keys == plotKeys && c.ValueBytes == plotValueBytes },
		},
		{
			file: "by-keys.svg", title: "Puts and gets by the number of keys", axis: "keys",
			by:   func(c comparison) int { return c.Keys },
			same: fmt.Sprintf("%d callers, values of %d B", plotCallers, plotValueBytes),
			has:  func(c comparison) bool { return c.Callers == plotCallers && c.ValueBytes == plotValueBytes },
		},
		{
			file: "by-value-size.svg", title: "Puts and gets by the size of values", axis: "bytes in a value",
			by:   func(c comparison) int { return c.ValueBytes },
			same: fmt.Sprintf("%d callers, %s", plotCallers, keys),
			has:  func(c comparison) bool { return c.Callers == plotCallers && c.Keys == plotKeys },
		},
	}
}

// measure is what a row of plots shows.
type measure struct {
	name  string
	value func(result) float64
	// scale makes the axis for values up to the largest and down to the smallest.
	scale func(a *plot.Axis)
}

func measures() []measure {
	return []measure{
		{"calls per second", func(r result) float64 { return r.OpsPerSecond }, fromZero},
		{"p99, ms", func(r result) float64 { return float64(r.P99) / float64(time.Millisecond) }, byFactors},
	}
}

// drawPlots draws the points of -plots into a directory.
func (r *report) drawPlots(dir string) error {
	for _, c := range charts() {
		svg, err := r.drawChart(c)
		if err != nil {
			return fmt.Errorf("draw %s: %w", c.file, err)
		}
		if err := os.WriteFile(filepath.Join(dir, c.file), []byte(svg), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// drawChart draws a column for each workload and a row for each measure.
func (r *report) drawChart(c chart) (string, error) {
	workloads := []string{"put", "get"}
	var panels [][]*plot.Plot
	for i, m := range measures() {
		row := make([]*plot.Plot, len(workloads))
		for j, name := range workloads {
			points := r.pointsOf(c, name)
			if len(points) < 2 {
				return "", fmt.Errorf("there are %d points of %s, and a line needs two", len(points), name)
			}
			var err error
			if row[j], err = newPanel(points, c, m); err != nil {
				return "", err
			}
			if i == 0 {
				row[j].Title.Text = name
			} else {
				row[j].X.Label.Text = c.axis
			}
		}
		// One scale for the row, so that puts can be compared with gets.
		least, most := min(row[0].Y.Min, row[1].Y.Min), max(row[0].Y.Max, row[1].Y.Max)
		for _, p := range row {
			p.Y.Min, p.Y.Max = least, most
			m.scale(&p.Y)
		}
		panels = append(panels, row)
	}

	canvas := vgsvg.New(chartWidth, chartHeight)
	whole := draw.New(canvas)
	tiles := draw.Tiles{Rows: len(panels), Cols: len(workloads), PadX: 2 * chartMargin, PadY: chartMargin}
	for i, row := range plot.Align(panels, tiles, draw.Crop(whole, chartMargin, -chartMargin, chartCaption, -chartHeader)) {
		for j, place := range row {
			panels[i][j].Draw(place)
		}
	}
	r.drawHeader(whole, c.title)
	for i, line := range r.caption(c) {
		whole.FillText(writing("faint", 8), vg.Point{X: chartMargin, Y: chartCaption - vg.Length(18+11*i)}, line)
	}
	var svg bytes.Buffer
	if _, err := canvas.WriteTo(&svg); err != nil {
		return "", err
	}
	return themed(svg.String(), c.title), nil
}

// pointsOf are the points of a workload that a chart shows, in order.
func (r *report) pointsOf(c chart, workload string) []comparison {
	var points []comparison
	for _, p := range r.Plots {
		if p.Workload == workload && c.has(p) {
			points = append(points, p)
		}
	}
	slices.SortFunc(points, func(a, b comparison) int { return cmp.Compare(c.by(a), c.by(b)) })
	return points
}

// newAxes returns an empty plot.
func newAxes(yLabel string) *plot.Plot {
	p := plot.New()
	p.BackgroundColor = nil
	p.Title.TextStyle = writing("ink", 10)
	p.Title.TextStyle.XAlign, p.Title.TextStyle.YAlign = draw.XCenter, draw.YTop
	p.Title.Padding = 4
	p.Y.Label.Text = yLabel
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Label.TextStyle.Font, axis.Label.TextStyle.Color = writing("faint", 9).Font, inkNamed("faint")
		axis.Tick.Label.Font, axis.Tick.Label.Color = writing("faint", 9).Font, inkNamed("faint")
		axis.Color, axis.Tick.Color = inkNamed("line"), inkNamed("line")
	}
	grid := plotter.NewGrid()
	grid.Vertical.Color = nil
	grid.Horizontal = draw.LineStyle{Color: inkNamed("line"), Width: 0.5}
	p.Add(grid)
	return p
}

// addLine draws a line in the style of a side, and returns its marks.
func addLine(p *plot.Plot, xys plotter.XYs, side int) (*plotter.Scatter, error) {
	line, dots, err := plotter.NewLinePoints(xys)
	if err != nil {
		return nil, err
	}
	line.Color, line.Width, dots.GlyphStyle = sideInk(side), 1.5, sideMark(side)
	p.Add(line, dots)
	return dots, nil
}

// newPanel is a plot of both servers.
func newPanel(points []comparison, c chart, m measure) (*plot.Plot, error) {
	p := newAxes(m.name)
	var ticks plot.ConstantTicks
	var lines both[plotter.XYs]
	for _, point := range points {
		x := c.by(point)
		ticks = append(ticks, plot.Tick{Value: float64(x), Label: thousands(float64(x))})
		for i, of := range point.list() {
			*lines.at(i) = append(*lines.at(i), plotter.XY{X: float64(x), Y: m.value(of)})
		}
	}
	for i, xys := range lines.list() {
		if _, err := addLine(p, xys, i); err != nil {
			return nil, err
		}
	}
	p.X.Scale, p.X.Tick.Marker = plot.LogScale{}, ticks
	return p, nil
}

func sideInk(i int) color.Color { return inkNamed([]string{"flotilla", "other"}[i]) }

// sideMark has a shape too, for readers who cannot tell the colours apart.
func sideMark(i int) draw.GlyphStyle {
	shapes := []draw.GlyphDrawer{draw.CircleGlyph{}, draw.BoxGlyph{}}
	return draw.GlyphStyle{Color: sideInk(i), Radius: 2.75, Shape: shapes[i]}
}

// drawHeader writes what is shown, and which mark is which server.
func (r *report) drawHeader(c draw.Canvas, title string) {
	y := chartHeight - 22
	c.FillText(writing("ink", 12), vg.Point{X: chartMargin, Y: y}, title)
	x := chartWidth - chartMargin
	style := writing("ink", 10)
	for i, name := range slices.Backward([]string{"Flotilla", r.Beside}) { // from the right
		x -= style.Width(name)
		c.FillText(style, vg.Point{X: x, Y: y}, name)
		x -= 8
		c.DrawGlyph(sideMark(i), vg.Point{X: x, Y: y + 3.5})
		x -= 16
	}
}

// caption is how the points were measured.
func (r *report) caption(c chart) []string {
	return []string{
		fmt.Sprintf("%s, spread %s. Servers, in turns, and callers share %d CPUs. %s.", c.same, r.Spread, r.CPUs, strings.Replace(r.GoVersion, "go", "Go ", 1)),
		"tests/bench: " + r.Command,
	}
}

// fromZero has an axis begin at 0 and end at a tick, one of five or so.
func fromZero(a *plot.Axis) {
	step := 1.0
	for i := 0; a.Max > 5*step; i++ {
		step *= []float64{2, 2.5, 2}[i%3] // 1, 2, 5, 10, ...
	}
	ticks := plot.ConstantTicks{{Label: "0"}}
	for value := step; ; value += step {
		ticks = append(ticks, plot.Tick{Value: value, Label: thousands(value)})
		if value >= a.Max {
			a.Min, a.Max, a.Tick.Marker = 0, value, ticks
			return
		}
	}
}

// byFactors has an axis grow by factors, from a tick to another.
func byFactors(a *plot.Axis) {
	const shortest = 0.001 // what a clock can tell
	least, most := max(a.Min, shortest), max(a.Max, shortest)
	var ticks plot.ConstantTicks
	value := shortest
	for i := 0; ; i++ {
		if value <= least {
			ticks = nil // it begins here or later
		}
		ticks = append(ticks, plot.Tick{Value: value, Label: strconv.FormatFloat(value, 'g', 3, 64)})
		if value > most {
			a.Min, a.Max, a.Tick.Marker, a.Scale = ticks[0].Value, value, ticks, plot.LogScale{}
			return
		}
		value *= []float64{2, 2.5, 2}[i%3]
	}
}
