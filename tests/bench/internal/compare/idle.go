package compare

import (
	"context"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// idleAfter is how long new servers get to finish starting and to balance their leaders.
	idleAfter = 30 * time.Second
	// idleSamples is the number of sampling intervals. Memory use is averaged over them, because it varies with garbage collection.
	idleSamples = 20
)

// idleResult is the average resource use of empty servers without clients.
type idleResult struct {
	// CPUPercent is per node, in percent of one core.
	CPUPercent float64 `json:"cpu_percent"`
	// RSS and Anon are sums over the nodes. RSS includes the pages of the binary once per node, although nodes on
	// one machine share them.
	RSS  int64 `json:"rss_bytes"`
	Anon int64 `json:"anon_bytes"`
}

// MeasureIdle measures the CPU and memory use of both servers while they are idle, and prints the results.
func (b *Scenario) MeasureIdle(ctx context.Context) error {
	return b.withSides(ctx, func(sides harness.Both[*harness.Side]) error {
		b.Progress.Say("leave the servers idle for %v", idleAfter+b.Opts.Idle)
		if err := harness.Wait(ctx, idleAfter); err != nil {
			return err
		}
		var samples harness.Both[[]harness.Usage]
		began := time.Now()
		for n := range idleSamples + 1 {
			if err := harness.Wait(ctx, b.Opts.Idle/idleSamples*time.Duration(n)-time.Since(began)); err != nil {
				return err
			}
			for i, s := range sides.List() {
				u, err := s.Server.Usage()
				if err != nil {
					return err
				}
				*samples.At(i) = append(*samples.At(i), u)
			}
		}
		took := time.Since(began)
		b.report.Idle = &harness.Both[idleResult]{}
		for i, s := range sides.List() {
			r := summarizeIdle(*samples.At(i), took, b.Opts.Nodes)
			*b.report.Idle.At(i) = r
			fmt.Fprintf(b.Out, "%s, idle: %.2f%% of a core per node; %s resident in total, of which %s is anonymous\n",
				s.Name, r.CPUPercent, harness.Megabytes(r.RSS), harness.Megabytes(r.Anon))
		}
		return nil
	})
}

func summarizeIdle(samples []harness.Usage, took time.Duration, nodes int) idleResult {
	var sum harness.Usage
	for _, u := range samples {
		sum = sum.Plus(u)
	}
	n := int64(len(samples))
	cpu := samples[n-1].CPU - samples[0].CPU
	return idleResult{CPUPercent: 100 * cpu.Seconds() / took.Seconds() / float64(nodes), RSS: sum.RSS / n, Anon: sum.Anon / n}
}
