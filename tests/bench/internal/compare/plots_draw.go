package compare

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
	"github.com/flotillakv/flotilla/tests/bench/internal/svgplot"
)

// chart is one SVG file that plots puts and gets against one parameter.
type chart struct {
	file, title, axis string
	// by returns the varied parameter, same describes the fixed parameters, and has reports whether a point belongs in the chart.
	by   func(comparison) int
	same string
	has  func(comparison) bool
}

func charts() []chart {
	keys := harness.Thousands(PlotKeys) + " keys"
	return []chart{
		{
			file: "by-callers.svg", title: "Puts and gets by the number of callers", axis: "callers at the same time",
			by:   func(c comparison) int { return c.Callers },
			same: fmt.Sprintf("%s of %d B", keys, plotValueBytes),
			has:  func(c comparison) bool { return c.Keys == PlotKeys && c.ValueBytes == plotValueBytes },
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
			has:  func(c comparison) bool { return c.Callers == plotCallers && c.Keys == PlotKeys },
		},
	}
}

// measure describes the metric that one row of a chart shows on its Y axis.
type measure struct {
	name  string
	value func(harness.Result) float64
	// scale adjusts the axis to cover the range of values.
	scale func(a *plot.Axis)
}

func measures() []measure {
	return []measure{
		{"calls per second", func(r harness.Result) float64 { return r.OpsPerSecond }, svgplot.FromZero},
		{"p99, ms", func(r harness.Result) float64 { return float64(r.P99) / float64(time.Millisecond) }, svgplot.ByFactors},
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
		// Use the same Y scale for the whole row, so that puts can be compared with gets.
		least, most := min(row[0].Y.Min, row[1].Y.Min), max(row[0].Y.Max, row[1].Y.Max)
		for _, p := range row {
			p.Y.Min, p.Y.Max = least, most
			m.scale(&p.Y)
		}
		panels = append(panels, row)
	}

	canvas := vgsvg.New(svgplot.ChartWidth, svgplot.ChartHeight)
	whole := draw.New(canvas)
	tiles := draw.Tiles{Rows: len(panels), Cols: len(workloads), PadX: 2 * svgplot.ChartMargin, PadY: svgplot.ChartMargin}
	for i, row := range plot.Align(panels, tiles, draw.Crop(whole, svgplot.ChartMargin, -svgplot.ChartMargin, svgplot.ChartCaption, -svgplot.ChartHeader)) {
		for j, place := range row {
			panels[i][j].Draw(place)
		}
	}
	r.drawHeader(whole, c.title)
	for i, line := range r.caption(c) {
		whole.FillText(svgplot.TextStyle("faint", 8), vg.Point{X: svgplot.ChartMargin, Y: svgplot.ChartCaption - vg.Length(18+11*i)}, line)
	}
	var svg bytes.Buffer
	if _, err := canvas.WriteTo(&svg); err != nil {
		return "", err
	}
	return svgplot.Themed(svg.String(), c.title), nil
}

// pointsOf returns a workload's measurements that belong in a chart, in order.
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

// newPanel plots one metric for both servers.
func newPanel(points []comparison, c chart, m measure) (*plot.Plot, error) {
	p := svgplot.NewAxes(m.name)
	var ticks plot.ConstantTicks
	var lines harness.Both[plotter.XYs]
	for _, point := range points {
		x := c.by(point)
		ticks = append(ticks, plot.Tick{Value: float64(x), Label: harness.Thousands(float64(x))})
		for i, of := range point.List() {
			*lines.At(i) = append(*lines.At(i), plotter.XY{X: float64(x), Y: m.value(of)})
		}
	}
	for i, xys := range lines.List() {
		if _, err := svgplot.AddLine(p, xys, i); err != nil {
			return nil, err
		}
	}
	p.X.Scale, p.X.Tick.Marker = plot.LogScale{}, ticks
	return p, nil
}

// drawHeader draws the title and the legend.
func (r *report) drawHeader(c draw.Canvas, title string) {
	y := svgplot.ChartHeight - 22
	c.FillText(svgplot.TextStyle("ink", 12), vg.Point{X: svgplot.ChartMargin, Y: y}, title)
	x := svgplot.ChartWidth - svgplot.ChartMargin
	style := svgplot.TextStyle("ink", 10)
	for i, name := range slices.Backward([]string{"Flotilla", r.Beside}) { // laid out from right to left
		x -= style.Width(name)
		c.FillText(style, vg.Point{X: x, Y: y}, name)
		x -= 8
		c.DrawGlyph(svgplot.SideMark(i), vg.Point{X: x, Y: y + 3.5})
		x -= 16
	}
}

// caption describes how the points were measured.
func (r *report) caption(c chart) []string {
	return []string{
		fmt.Sprintf("%s, spread %s. Servers, in turns, and callers share %d CPUs. %s.", c.same, r.Spread, r.CPUs, strings.Replace(r.GoVersion, "go", "Go ", 1)),
		"tests/bench: " + r.Command,
	}
}
