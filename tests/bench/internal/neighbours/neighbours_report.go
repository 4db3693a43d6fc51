package neighbours

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
	"github.com/flotillakv/flotilla/tests/bench/internal/svgplot"
)

func (r *neighboursResult) print(out io.Writer) {
	var t harness.Table
	t.Row(fmt.Sprintf("neighbors at %d%%", r.Percent), "p50", "p99", "reads p99", "writes p99", "failed", "their puts/s", "rejected/s", "keys/s", "queues/s", "server CPU")
	row := func(name string, c *neighboursCase) {
		rate := func(n int64) string {
			if c.Noisy.Seconds == 0 {
				return "0"
			}
			return harness.Thousands(float64(n) / c.Noisy.Seconds)
		}
		t.Row(name, harness.AnswerTime(c.Latency.P50), harness.AnswerTime(c.Latency.P99), harness.AnswerTime(c.Reads.P99), harness.AnswerTime(c.Writes.P99), strconv.Itoa(c.Failed),
			rate(c.Noisy.Flooded), rate(c.Noisy.Refused), rate(c.Noisy.Keys), rate(c.Noisy.Queues), rate(int64(100*c.Noisy.CPU/time.Second))+"%")
	}
	row("none", &r.Alone)
	row("same server", &r.Beside)
	row("separate server", &r.Apart)
	if r.Before != nil {
		row("same server, before", r.Before)
	}
	fmt.Fprintln(out)
	t.Print(out)
	fmt.Fprintf(out, "The quiet tenant's p99 on the same server is %.2f times that with a separate server.\n",
		float64(r.Beside.Latency.P99)/float64(r.Apart.Latency.P99))
}

// drawNeighbours plots the quiet tenant's p99 against the noisy tenants' load, as SVG.
func (r *report) drawNeighbours(file string, cpus int) error {
	const title = "A quiet tenant's p99 latency by the load of its neighbors"
	p := svgplot.NewAxes("p99, ms")
	p.Title.Text, p.X.Label.Text = title, "noisy callers and watches, percent of the standard load"
	p.Legend.Top, p.Legend.Left, p.Legend.TextStyle = true, true, svgplot.TextStyle("ink", 9)
	point := func(percent int, c neighboursCase) plotter.XY {
		return plotter.XY{X: float64(percent), Y: float64(c.Latency.P99) / float64(time.Millisecond)}
	}
	alone := point(0, r.Neighbours[0].Alone)
	lines, ticks := []plotter.XYs{{alone}, {alone}}, plot.ConstantTicks{{Label: "0"}}
	for _, n := range r.Neighbours {
		lines[0], lines[1] = append(lines[0], point(n.Percent, n.Beside)), append(lines[1], point(n.Percent, n.Apart))
		ticks = append(ticks, plot.Tick{Value: float64(n.Percent), Label: strconv.Itoa(n.Percent)})
	}
	for i, name := range []string{"neighbors on the same server", "neighbors on a separate server, same machine"} {
		dots, err := svgplot.AddLine(p, lines[i], i)
		if err != nil {
			return err
		}
		p.Legend.Add(name, dots)
	}
	p.X.Tick.Marker = ticks
	svgplot.FromZero(&p.Y)
	canvas := vgsvg.New(svgplot.ChartWidth, svgplot.ChartWidth/2)
	whole := draw.New(canvas)
	p.Draw(draw.Crop(whole, svgplot.ChartMargin, -svgplot.ChartMargin, svgplot.ChartCaption, -svgplot.ChartMargin))
	whole.FillText(svgplot.TextStyle("faint", 8), vg.Point{X: svgplot.ChartMargin, Y: svgplot.ChartMargin}, fmt.Sprintf("Servers and clients share %d CPUs.", cpus))
	var svg bytes.Buffer
	if _, err := canvas.WriteTo(&svg); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(svgplot.Themed(svg.String(), title)), 0o644)
}
