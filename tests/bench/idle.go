package main

import (
	"context"
	"fmt"
	"time"
)

const (
	// idleAfter is how long new servers get to finish starting and to balance their leaders.
	idleAfter = 30 * time.Second
	// idleSamples is how often memory is sampled. It rises and falls with garbage collection.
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

// measureIdle measures both sides at the same time, and prints the results.
func (b *bench) measureIdle(ctx context.Context) error {
	return b.withSides(ctx, func(sides both[*side]) error {
		b.progress.say("leave the servers idle for %v", idleAfter+b.opts.idle)
		if err := wait(ctx, idleAfter); err != nil {
			return err
		}
		var samples both[[]usage]
		began := time.Now()
		for n := range idleSamples + 1 {
			if err := wait(ctx, b.opts.idle/idleSamples*time.Duration(n)-time.Since(began)); err != nil {
				return err
			}
			for i, s := range sides.list() {
				u, err := s.server.usage()
				if err != nil {
					return err
				}
				*samples.at(i) = append(*samples.at(i), u)
			}
		}
		took := time.Since(began)
		b.report.Idle = &both[idleResult]{}
		for i, s := range sides.list() {
			r := summarizeIdle(*samples.at(i), took, b.opts.nodes)
			*b.report.Idle.at(i) = r
			fmt.Fprintf(b.out, "%s, idle: %.2f%% of a core per node; %s resident in total, of which %s is anonymous\n",
				s.name, r.CPUPercent, megabytes(r.RSS), megabytes(r.Anon))
		}
		return nil
	})
}

func summarizeIdle(samples []usage, took time.Duration, nodes int) idleResult {
	var sum usage
	for _, u := range samples {
		sum = sum.plus(u)
	}
	n := int64(len(samples))
	cpu := samples[n-1].CPU - samples[0].CPU
	return idleResult{CPUPercent: 100 * cpu.Seconds() / took.Seconds() / float64(nodes), RSS: sum.RSS / n, Anon: sum.Anon / n}
}
