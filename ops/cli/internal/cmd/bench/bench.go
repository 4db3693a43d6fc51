// Package bench implements `flotilla bench`, which measures throughput and latency.
package bench

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/guptarohit/asciigraph"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clients/bench"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

type benchOptions struct {
	bench.Config
	workloads []bench.Workload
	out       *output.Printer
}

// workloadResult is the result of a workload.
type workloadResult struct {
	name string
	bench.Result
}

// NewCommand returns `flotilla bench`.
func NewCommand(env *term.Env) *cobra.Command {
	o := &benchOptions{}
	var list strings.Builder
	for _, w := range bench.Workloads() {
		fmt.Fprintf(&list, "  %-8s %s\n", w.Name, w.About)
	}
	cmd := &cobra.Command{
		Use:   "bench [WORKLOAD...]",
		Short: "Measure the throughput and latency of a running cluster",
		Long: `Runs the given workloads in sequence, or all workloads by default. It uses a scratch namespace,
which it deletes afterwards. Each workload repeats one operation:

` + list.String() + `
Every second, it plots throughput and latency on a terminal, or otherwise prints a line to stderr.
Without --rate, it runs as fast as the cluster and the tenant's limits allow, which affects other
users. Calls are not retried, and failed and rejected calls are counted separately. The exit code is
1 if any call failed or none succeeded.`,
		Example: `  $ flotilla bench
  $ flotilla bench put get --callers 256 --duration 30s
  $ flotilla bench txn --rate 2000 -o json`,
		PreRunE: func(_ *cobra.Command, names []string) (err error) {
			o.workloads, err = workloadsOf(names)
			return cmp.Or(err, exit.Usage(o.Validate()))
		},
	}
	f := cmd.Flags()
	o.out = output.Bind(env, cmd)
	f.IntVar(&o.Callers, "callers", 64, "number of concurrent callers")
	f.DurationVar(&o.Duration, "duration", 10*time.Second, "duration of each workload")
	f.IntVar(&o.Keys, "keys", 10_000, "number of keys that put, get, put-get and range use")
	f.IntVar(&o.ValueBytes, "value-bytes", 256, "size of values and messages")
	f.Float64Var(&o.Rate, "rate", 0, "operations per second; latency is then measured from each scheduled start (default: unlimited)")
	config.OnCommandLine(f, "callers", "duration", "keys", "value-bytes", "rate")
	return api.ClientCommand(env, cmd, o.run)
}

// workloadsOf looks up workloads by name. Without names, it returns all of them.
func workloadsOf(names []string) (chosen []bench.Workload, err error) {
	all := bench.Workloads()
	if len(names) == 0 {
		return all, nil
	}
	for name := range strings.SplitSeq(strings.Join(names, ","), ",") {
		i := slices.IndexFunc(all, func(w bench.Workload) bool { return w.Name == name })
		if i < 0 {
			return nil, exit.Usagef("unknown workload %q: see 'flotilla bench --help'", name)
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

func (o *benchOptions) run(ctx context.Context, client *flotilla.Client, cfg flotilla.Config, _ []string) error {
	env := o.out.Env
	if _, _, err := client.Limits(ctx); err != nil { // check the connection before creating anything
		return err
	}
	cfg.AttemptsMax = 1
	return api.WithScratch(ctx, env, client, "bench", []string{""}, func(name string) error {
		once, err := flotilla.New(cfg)
		if err != nil {
			return err
		}
		defer once.Close()
		results, err := o.measure(ctx, env, bench.New(o.Config, client.Namespace(name), once.Namespace(name)), o.workloads)
		if len(results) > 0 {
			if err := o.print(env, results); err != nil {
				return err
			}
		}
		if err == nil && slices.ContainsFunc(results, func(m workloadResult) bool { return m.Failed > 0 || m.Succeeded == 0 }) {
			return exit.StatusError(exit.Failed)
		}
		return err
	})
}

// measure returns the completed results even if it fails.
func (o *benchOptions) measure(ctx context.Context, env *term.Env, b *bench.Bench, workloads []bench.Workload) (results []workloadResult, err error) {
	if slices.ContainsFunc(workloads, func(w bench.Workload) bool { return w.Reads }) {
		if err := o.load(ctx, env, b); err != nil {
			return nil, err
		}
	}
	for i, w := range workloads {
		plot := &benchPlot{title: fmt.Sprintf("%s (%d of %d): %s", w.Name, i+1, len(workloads), w.About), duration: o.Duration}
		result, err := b.Run(ctx, w, func(s bench.Sample) {
			if plot.add(s); env.Terminal && !o.out.JSON {
				plot.draw(env.Out)
			} else {
				term.Writef(env.Err, "%s %s\n", w.Name, plot.line())
			}
		})
		if err != nil {
			return results, err
		}
		if results = append(results, workloadResult{w.Name, result}); ctx.Err() != nil {
			break
		}
	}
	return results, ctx.Err()
}

func (o *benchOptions) load(ctx context.Context, env *term.Env, b *bench.Bench) (err error) {
	var loaded atomic.Int64
	loading, done := context.WithCancel(context.WithoutCancel(ctx))
	go func() {
		defer done()
		err = b.Load(ctx, &loaded)
	}()
	line := &output.ProgressLine{Env: env}
	defer line.Clear()
	for range pacing.Every(loading, time.Second) {
		line.Update(fmt.Sprintf("writing the keys: %d of %d", loaded.Load(), o.Keys))
	}
	return err
}

// milliseconds converts a latency for display.
func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func (o *benchOptions) print(env *term.Env, results []workloadResult) error {
	var rows [][]string
	var notes []string
	for _, m := range results {
		var troubles []output.Object
		for _, reason := range slices.Sorted(maps.Keys(m.Troubles)) {
			t := m.Troubles[reason]
			troubles = append(troubles, output.Object{{"reason", reason}, {"count", t.Count}, {"first", exit.Describe(t.First)}})
			if t.Refusal {
				notes = append(notes, fmt.Sprintf("%s: %d rejected, so this measures the tenant's limit and not the cluster: %s", m.name, t.Count, exit.Describe(t.First)))
			} else {
				notes = append(notes, fmt.Sprintf("%s: %d failed (%s); first error: %s", m.name, t.Count, reason, exit.Describe(t.First)))
			}
		}
		if m.Missed > 0 {
			notes = append(notes, fmt.Sprintf("%s: %d operations were skipped because all callers were busy: raise --callers or lower --rate", m.name, m.Missed))
		}
		row := []string{m.name, fmt.Sprintf("%.0f", m.Rate())}
		shown := output.Object{{"workload", m.name}, {"callers", o.Callers}, {"seconds", math.Round(m.Elapsed.Seconds()*1000) / 1000}, {"per_second", math.Round(m.Rate()*10) / 10}}
		for i, d := range []time.Duration{m.P50, m.P90, m.P99, m.P999, m.Max} {
			if m.Succeeded == 0 {
				row = append(row, "-")
				continue
			}
			row, shown = append(row, fmt.Sprintf("%.2f", milliseconds(d))), append(shown, output.Member{[]string{"p50", "p90", "p99", "p999", "max"}[i] + "_ms", milliseconds(d)})
		}
		rows = append(rows, append(row, output.Int(m.Succeeded), output.Int(m.Refused), output.Int(m.Failed)))
		if o.out.JSON {
			counts := output.Object{{"succeeded", m.Succeeded}, {"refused", m.Refused}, {"failed", m.Failed}, {"missed", m.Missed}, {"errors?", troubles}}
			if err := output.JSON(env.Out, append(shown, counts...)); err != nil {
				return err
			}
		}
	}
	if o.out.JSON {
		return nil
	}
	if env.Terminal {
		term.Writeln(env.Out)
	}
	if err := output.Table(env.Out, []string{"WORKLOAD", "OPS/S", "P50 MS", "P90", "P99", "P99.9", "MAX", "DONE", "REFUSED", "FAILED"}, rows); err != nil {
		return err
	}
	if len(notes) > 0 {
		term.Writeln(env.Out)
	}
	for _, note := range notes {
		term.Writeln(env.Out, note)
	}
	return nil
}

// A benchPlot charts the last minute of a workload.
type benchPlot struct {
	title             string
	elapsed, duration time.Duration
	last              bench.Sample
	rates, p50, p99   []float64
}

func (p *benchPlot) add(s bench.Sample) {
	p.last, p.elapsed = s, p.elapsed+s.Elapsed
	for series, value := range map[*[]float64]float64{&p.rates: s.Rate(), &p.p50: milliseconds(s.P50), &p.p99: milliseconds(s.P99)} {
		*series = append((*series)[max(0, len(*series)-output.PlotSeconds+1):], value)
	}
}

func (p *benchPlot) line() string {
	return fmt.Sprintf("%s of %s: %.0f/s, p50 %.2f ms, p99 %.2f ms, %d rejected, %d failed", p.elapsed.Round(time.Second), p.duration,
		p.last.Rate(), milliseconds(p.last.P50), milliseconds(p.last.P99), p.last.Refused, p.last.Failed)
}

// draw clears the terminal, and fills it with the chart.
func (p *benchPlot) draw(out io.Writer) {
	const textRows, axisColumns = 13, 14
	columns, rows := term.Size(out, 80, 24)
	// The plot grows to the right until it fills the width.
	width := max(columns-axisColumns, 2) * len(p.rates) / max(min(int(p.duration.Seconds()), output.PlotSeconds), len(p.rates))
	plot := func(precision uint, series [][]float64, more ...asciigraph.Option) string {
		return asciigraph.PlotMany(series, append(more,
			asciigraph.Height(min(max((rows-textRows)/2, 2), 12)), asciigraph.Width(max(width, 2)), asciigraph.LowerBound(0), asciigraph.Precision(precision))...)
	}
	fmt.Fprintf(out, "\x1b[H\x1b[2J%s\n%s\n\noperations per second\n%s\n\nlatency in ms: %sp50%s and %sp99%s\n%s\n", p.title, p.line(), plot(0, [][]float64{p.rates}),
		asciigraph.Green, asciigraph.Default, asciigraph.Red, asciigraph.Default,
		plot(1, [][]float64{p.p50, p.p99}, asciigraph.SeriesColors(asciigraph.Green, asciigraph.Red)))
}
