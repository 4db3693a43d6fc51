package soak

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/guptarohit/asciigraph"
	"github.com/stretchr/testify/require"
)

// String formats the sample as a one-line progress report.
func (s sample) String() string {
	var line strings.Builder
	for _, g := range gauges() {
		fmt.Fprintf(&line, "%s %.0f/%.0f/%.0f, ", g.name, s.nodes[0][g.name], s.nodes[1][g.name], s.nodes[2][g.name])
	}
	total := 0
	for _, n := range s.successes {
		total += n
	}
	return fmt.Sprintf("%s%d successes", line.String(), total)
}

// judgeGauges writes a table and plots of the nodes' resource use, and returns an error for each gauge that has grown.
func judgeGauges(out *strings.Builder, samples []sample, warm bool) error {
	var errs []error
	divided := inParts(samples)
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "lower quartile\tnode\tpart 1\t2\t3\t4\t5\t3 to 5\tallowed\tverdict")
	for _, g := range gauges() {
		for node := range nodes {
			fmt.Fprintf(table, "%s\t%s", g.name, nodeName(node))
			for _, part := range divided {
				fmt.Fprintf(table, "\t%.0f", level(series(part, node, g.name)))
			}
			earlier, last := series(divided[warmPart], node, g.name), series(divided[parts-1], node, g.name)
			verdict := "flat"
			if err := g.judge(earlier, last); !warm {
				verdict = "not judged: the run is too short"
			} else if err != nil {
				verdict, errs = "NOT FLAT", append(errs, fmt.Errorf("%s: %w", nodeName(node), err))
			}
			fmt.Fprintf(table, "\t%+.1f\t%.0f\t%s\n", level(last)-level(earlier), g.allowance, verdict)
		}
	}
	_ = table.Flush() // a builder does not fail
	for node := range victim {
		cuts := series(samples[warmPart*len(samples)/parts:], node, logCuts)
		if len(cuts) == 0 {
			continue // the loop above already handles missing samples
		}
		n := cuts[len(cuts)-1] - cuts[0]
		fmt.Fprintf(out, "%s cut its Raft logs %.0f times after the warm-up\n", nodeName(node), n)
		if warm && n < 2 {
			errs = append(errs, fmt.Errorf("%s has cut its Raft logs only %.0f times, so their bound was not tested", nodeName(node), n))
		}
		for _, name := range []string{resident, heap, diskSpace} {
			if values := series(samples, node, name); len(values) > 1 {
				fmt.Fprintf(out, "\n%s\n\n", asciigraph.Plot(values,
					asciigraph.Height(5), asciigraph.Width(75), asciigraph.Precision(0), asciigraph.Caption(nodeName(node)+": "+name)))
			}
		}
	}
	return errors.Join(errs...)
}

// judgeLoad writes a table of the successful operations in each period of the soak test. It returns an error if any workload has stalled,
// because an idle node would trivially pass the resource leak check.
func judgeLoad(out *strings.Builder, samples []sample, warm bool) error {
	var errs []error
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "successes through n1/n2/n3\tpart 1\t2\t3\t4\t5")
	for _, name := range primitives() {
		fmt.Fprint(table, name)
		var before tally
		var sums [parts]int
		for i, part := range inParts(samples) {
			after := part[len(part)-1].successes
			var counts [nodes]int
			for node := range nodes {
				counts[node] = after[route{name, node}] - before[route{name, node}]
				sums[i] += counts[node]
				if counts[node] == 0 {
					errs = append(errs, fmt.Errorf("%s: nothing succeeded through %s in part %d", name, nodeName(node), i+1))
				}
			}
			fmt.Fprintf(table, "\t%d/%d/%d", counts[0], counts[1], counts[2])
			before = after
		}
		fmt.Fprintln(table)
		if warm && sums[parts-1] < sums[warmPart]/2 {
			errs = append(errs, fmt.Errorf("%s: successes fell from %d to %d, so the parts cannot be compared", name, sums[warmPart], sums[parts-1]))
		}
	}
	_ = table.Flush() // a builder does not fail
	return errors.Join(errs...)
}

func TestSoakReportDetectsResourceLeaksAndStalledWorkloads(t *testing.T) {
	t.Parallel()
	run := func(spoil func(i int, s sample)) error {
		samples := make([]sample, 180)
		for i := range samples {
			s := sample{successes: tally{}}
			for node := range nodes {
				s.nodes[node] = map[string]float64{logCuts: float64(i / 10)}
				for _, g := range gauges() {
					s.nodes[node][g.name] = 100
				}
				for _, name := range primitives() {
					s.successes[route{name, node}] = i
				}
			}
			spoil(i, s)
			samples[i] = s
		}
		var out strings.Builder
		return errors.Join(judgeGauges(&out, samples, true), judgeLoad(&out, samples, true))
	}
	require.NoError(t, run(func(int, sample) {}))
	for _, g := range gauges() {
		require.ErrorContains(t, run(func(i int, s sample) { s.nodes[1][g.name] += float64(i) / 2 }), "n2: "+g.name+" grew")
	}
	require.ErrorContains(t, run(func(_ int, s sample) { s.nodes[0][logCuts] = 0 }), "n1 has cut its Raft logs only 0 times")
	require.EqualError(t, run(func(i int, s sample) { s.successes[route{"locks", 2}] = min(i, 140) }), "locks: nothing succeeded through n3 in part 5")
}
