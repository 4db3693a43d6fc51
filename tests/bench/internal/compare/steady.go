package compare

import (
	"context"
	"errors"
	"fmt"
	"image/color"
	"io"
	"slices"
	"sync"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// steadyCallers is the number of callers that -steady uses, both to find the maximum throughput and to run the steady load.
	steadyCallers = 256
	// steadyFull is how long the maximum throughput is measured. A shorter load would end before compactions start, and overestimate it.
	steadyFull = 20 * time.Second
)

// steadyResult holds the latencies of open-loop puts at half of a server's maximum throughput.
type steadyResult struct {
	PerSecond float64       `json:"per_second"`
	P50       time.Duration `json:"p50_ns"`
	P99       time.Duration `json:"p99_ns"`
	P999      time.Duration `json:"p99_9_ns"`
	Max       time.Duration `json:"max_ns"`
	// Seconds holds the highest latency in each second.
	Seconds []time.Duration `json:"seconds_max_ns"`
}

// steadyCall records the second in which a call was due, and its latency from the scheduled time.
type steadyCall struct {
	second int
	took   time.Duration
}

// measureSteady measures the servers sequentially, because the effect of compactions shows only under a long load.
func (b *Scenario) measureSteady(ctx context.Context, sides harness.Both[*harness.Side], d harness.Data) error {
	r := new(harness.Both[steadyResult])
	put := harness.Workload{Name: "put", Op: harness.PutOp}
	for i, s := range sides.List() {
		if i > 0 && b.Opts.SteadyAlone {
			break
		}
		callers := harness.NewCallers(s, d, steadyCallers)
		rate := b.Opts.SteadyRate
		if rate == 0 {
			full, err := harness.RunSlice(ctx, s, put, callers, steadyFull)
			if err != nil {
				return err
			}
			rate = harness.PerSecond(len(full.Latencies), full.Elapsed) / 2
		}
		// Compactions that are left over from the preload, or from the other server's turn, would compete for the CPUs.
		for _, idle := range sides.List() {
			if _, err := harness.Settle(ctx, idle.Server, b.Opts.Pause); err != nil {
				return err
			}
		}
		b.Progress.Say("%s: %s puts/s for %s", s.Name, harness.Thousands(rate), b.Opts.Steady)
		calls, err := runPaced(ctx, put, callers, rate, b.Opts.Steady)
		if err != nil {
			return fmt.Errorf("steady load of %s: %w", s.Name, err)
		}
		*r.At(i) = resultOfSteady(calls, b.Opts.Steady)
	}
	b.report.Steady = r
	if b.Opts.PlotFile == "" {
		return nil
	}
	return plotSteady(r, b.Opts.Other(), b.Opts.PlotFile)
}

// runPaced runs the callers at the given total rate per second.
func runPaced(ctx context.Context, w harness.Workload, callers []*harness.Caller, rate float64, during time.Duration) ([]steadyCall, error) {
	between := time.Duration(float64(time.Second) / rate)
	// Allocate and touch the result slices in advance. Otherwise all callers would grow their slices at the same moment, and that pause
	// would count as server latency.
	calls := make([][]steadyCall, len(callers))
	for i := range calls {
		calls[i] = slices.Repeat([]steadyCall{{}}, int(during/between)/len(callers)+1)[:0]
	}
	begin := time.Now()
	errs := make([]error, len(callers))
	var running sync.WaitGroup
	for i, c := range callers {
		running.Go(func() {
			for due := time.Duration(i) * between; due < during && ctx.Err() == nil; due += time.Duration(len(callers)) * between {
				if err := harness.Wait(ctx, due-time.Since(begin)); err != nil {
					errs[i] = err
					return
				}
				if errs[i] = w.Op(ctx, c); errs[i] != nil {
					return
				}
				calls[i] = append(calls[i], steadyCall{int(due / time.Second), time.Since(begin) - due})
			}
		})
	}
	running.Wait()
	return slices.Concat(calls...), errors.Join(errs...)
}

func resultOfSteady(calls []steadyCall, during time.Duration) steadyResult {
	r := steadyResult{Seconds: make([]time.Duration, int((during+time.Second-1)/time.Second))}
	all := make([]time.Duration, len(calls))
	for i, call := range calls {
		all[i] = call.took
		r.Seconds[call.second] = max(r.Seconds[call.second], call.took)
	}
	slices.Sort(all)
	r.PerSecond = harness.PerSecond(len(calls), during)
	r.P50, r.P99, r.P999, r.Max = harness.Percentile(all, 50), harness.Percentile(all, 99), harness.PerMille(all, 999), harness.Percentile(all, 100)
	return r
}

// printSteady prints the latencies at half load.
func (r *report) printSteady(out io.Writer, other string) {
	var t harness.Table
	t.Row("puts at half load", "op/s", "p50", "p99", "p99.9", "longest")
	for i, s := range r.Steady.List() {
		if s.PerSecond == 0 { // skipped because of -steady-alone
			continue
		}
		t.Row([]string{"flotilla", other}[i], harness.Thousands(s.PerSecond), harness.Latency(s.P50), harness.Latency(s.P99), harness.Latency(s.P999), harness.Latency(s.Max))
	}
	fmt.Fprintln(out)
	t.Print(out)
}

// plotSteady draws the highest latency in each second.
func plotSteady(r *harness.Both[steadyResult], other, file string) error {
	p := plot.New()
	p.Title.Text = "Longest put of each second at half load"
	p.X.Label.Text, p.Y.Label.Text = "seconds", "ms"
	p.Y.Scale, p.Y.Tick.Marker = plot.LogScale{}, plot.LogTicks{Prec: -1}
	p.Legend.Top = true
	colors := []color.Color{color.RGBA{R: 31, G: 119, B: 180, A: 255}, color.RGBA{R: 255, G: 127, B: 14, A: 255}}
	for i, s := range r.List() {
		if s.PerSecond == 0 {
			continue
		}
		points := make(plotter.XYs, 0, len(s.Seconds))
		for second, longest := range s.Seconds {
			if longest > 0 { // zero cannot be drawn on a log scale
				points = append(points, plotter.XY{X: float64(second), Y: longest.Seconds() * 1000})
			}
		}
		line, err := plotter.NewLine(points)
		if err != nil {
			return fmt.Errorf("plot the steady load: %w", err)
		}
		line.Color = colors[i]
		p.Add(line)
		p.Legend.Add([]string{"flotilla", other}[i], line)
	}
	return p.Save(24*vg.Centimeter, 10*vg.Centimeter, file)
}
