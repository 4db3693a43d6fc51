package waiters

import (
	"context"
	"fmt"
	"io"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// Min is the minimum number of waiters. Each process needs two, so that one can hand the lock to the other.
	Min = 2 * waiterProcesses
	// Max is the maximum number of waiters for one lock.
	Max = 100_000
	// waiterProcesses is the number of client processes, which share the waiters about equally.
	waiterProcesses = 5
	// handoversMax is how often the lock is handed over.
	handoversMax = 5_000
	// awaitedLock is the name of the contended lock.
	awaitedLock = "awaited"
)

// waitersResult describes the cost of many waiters on one lock, and the handover times.
type waitersResult struct {
	Waiters       int               `json:"waiters"`
	JoinedPerSec  float64           `json:"joined_per_second"`
	Before        harness.Memory    `json:"before"`
	Waiting       harness.Memory    `json:"waiting"`
	BytesEach     int64             `json:"bytes_each"`
	Handovers     int               `json:"handovers"`
	HandoverTimes harness.Quantiles `json:"handover"`
	// Killed is the number of waiters in the killed process, and GoneSeconds is the time until all of them had left the wait queue.
	Killed      int     `json:"killed"`
	GoneSeconds float64 `json:"gone_seconds"`
	TTLSeconds  float64 `json:"ttl_seconds"`
}

// Measure queues many waiters on one lock, and times how fast the lock passes from one waiter to the next. It then kills the client
// process at the end of the wait queue, and times the removal of that process's waiters.
func (b *Scenario) Measure(ctx context.Context) error {
	s, client, info, err := b.RunFlotilla(ctx, "waiters")
	if err != nil {
		return err
	}
	defer s.Close()
	defer client.Close()
	locks := client.Namespace(info.Namespace).Locks
	first, err := locks.Acquire(ctx, awaitedLock, nil)
	if err != nil {
		return err
	}
	u, err := s.Server.Usage()
	if err != nil {
		return err
	}
	r := &waitersResult{Waiters: b.Opts.Waiters, Before: u.Memory, TTLSeconds: harness.LeaseTTL.Seconds()}
	processes, err := b.lineUp(ctx, info, r)
	defer func() {
		for _, p := range processes {
			_ = p.Kill() // it may have exited already
		}
	}()
	if err != nil {
		return err
	}
	if err := harness.Wait(ctx, harness.LeaseSettle); err != nil {
		return err
	}
	if u, err = s.Server.Usage(); err != nil {
		return err
	}
	r.Waiting, r.BytesEach = u.Memory, (u.RSS-r.Before.RSS)/int64(r.Waiters)
	if b.Opts.ProfileDir != "" {
		if err := harness.FetchHeap(ctx, info, b.Opts.ProfileDir, "waiters-flotilla-heap.pprof"); err != nil {
			return err
		}
	}

	b.Progress.Say("hand the lock over")
	if err := first.Release(ctx); err != nil {
		return err
	}
	var handovers []time.Duration
	if err := processes[0].Stdout.Decode(&handovers); err != nil {
		return fmt.Errorf("hand the lock over: %w", err)
	}
	r.Handovers, r.HandoverTimes = len(handovers), harness.QuantilesOf(handovers)

	b.Progress.Say("kill the process at the end of the wait queue")
	last := len(processes) - 1
	if err := r.killOne(ctx, locks, processes[last], waitersOf(last, r.Waiters)); err != nil {
		return err
	}
	for _, p := range processes[:last] {
		var waited bool
		if err := p.End(&waited); err != nil {
			return fmt.Errorf("a waiter process failed before the measurement ended: %w", err)
		}
	}
	b.report.Waiters = r
	r.print(b.Out)
	return nil
}

// waitersOf returns one process's share of the waiters.
func waitersOf(process, all int) int {
	return all*(process+1)/waiterProcesses - all*process/waiterProcesses
}

// lineUp starts the processes sequentially, so that their waiters queue in process order. It returns the started processes even
// after an error.
func (b *Scenario) lineUp(ctx context.Context, info harness.DevInfo, r *waitersResult) ([]*harness.CallerProcess, error) {
	b.Progress.Begin("line up", r.Waiters, "waiters")
	defer b.Progress.End()
	began, ahead := time.Now(), 0
	var started []*harness.CallerProcess
	for i := range waiterProcesses {
		cfg := waitersConfig{APIURL: info.APIURL, APIKey: info.APIKey, Namespace: info.Namespace, Ahead: ahead, Waiters: waitersOf(i, r.Waiters)}
		if i == 0 {
			cfg.Handovers = min(handoversMax, cfg.Waiters-1)
		}
		p, err := harness.StartCallers(ctx, Command, cfg)
		if err != nil {
			return started, err
		}
		started = append(started, p)
		ahead += cfg.Waiters
		b.Progress.Add(cfg.Waiters)
	}
	r.JoinedPerSec = harness.PerSecond(r.Waiters, time.Since(began))
	return started, nil
}

// killOne kills a client process, and waits until its waiters have left the wait queue. It fails if any other waiter leaves too.
func (r *waitersResult) killOne(ctx context.Context, locks *flotilla.Locks, p *harness.CallerProcess, waiters int) error {
	began := time.Now()
	_ = p.Kill() // the error only reports the kill
	r.Killed = waiters
	left := r.Waiters - r.Handovers - 1 - waiters
	for {
		info, err := locks.Get(ctx, awaitedLock)
		if err != nil {
			return err
		}
		r.GoneSeconds = time.Since(began).Seconds()
		switch {
		case info == nil || info.WaiterCount < left:
			return fmt.Errorf("expected the %d waiters of the other processes to stay queued, got %+v", left, info)
		case info.WaiterCount == left:
			return nil
		case r.GoneSeconds > time.Minute.Seconds():
			return fmt.Errorf("%d waiters are still queued a minute after their process was killed", info.WaiterCount-left)
		}
		if err := harness.Wait(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}

func (r *waitersResult) print(out io.Writer) {
	fmt.Fprintf(out, "\n%s waiters for one lock, in %d processes; %s joined a second\n",
		harness.Thousands(float64(r.Waiters)), waiterProcesses, harness.Thousands(r.JoinedPerSec))
	var t harness.Table
	t.Row("server", "RSS", "anon", "peak")
	t.Row("before", harness.Megabytes(r.Before.RSS), harness.Megabytes(r.Before.Anon), harness.Megabytes(r.Before.Peak))
	t.Row("with them", harness.Megabytes(r.Waiting.RSS), harness.Megabytes(r.Waiting.Anon), harness.Megabytes(r.Waiting.Peak))
	t.Print(out)
	fmt.Fprintf(out, "\n%.1f KB of RSS each; %s handovers, p50 %s p99 %s\n", float64(r.BytesEach)/1e3,
		harness.Thousands(float64(r.Handovers)), harness.Latency(r.HandoverTimes.P50), harness.Latency(r.HandoverTimes.P99))
	fmt.Fprintf(out, "%s whose process was killed were out of the line after %.2f s, with leases of %gs\n",
		harness.Thousands(float64(r.Killed)), r.GoneSeconds, r.TTLSeconds)
}
