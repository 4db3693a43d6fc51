package compare

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// watchWriters is the number of callers that write the watched keys.
	watchWriters = 64
	// watchedPrefix is the prefix of all fan-out watches.
	watchedPrefix = "watched/"
)

// fanOut is a set of watches on the same prefix. Every write is delivered to all of them.
type fanOut struct {
	*harness.WatchSide
	events int

	received sync.WaitGroup
	rounds   chan struct{} // signaled by each watch that completes a round
	failed   chan error
}

// newFanOut starts n watches, each with a goroutine that counts its events.
func newFanOut(ctx context.Context, s *harness.Side, n, events int) (*fanOut, error) {
	w, err := harness.OpenWatchSide(s)
	if err != nil {
		return nil, err
	}
	channels, err := w.Watch(ctx, n, func(int) (string, []clientv3.OpOption) {
		return watchedPrefix, []clientv3.OpOption{clientv3.WithPrefix()}
	})
	if err != nil {
		w.Close()
		return nil, err
	}
	f := &fanOut{WatchSide: w, events: events, rounds: make(chan struct{}, n), failed: make(chan error, n)}
	for _, channel := range channels {
		f.received.Go(func() { f.count(channel) })
	}
	return f, nil
}

// count signals whenever a watch has received all events of a round.
func (f *fanOut) count(channel clientv3.WatchChan) {
	seen := 0
	for r := range channel {
		if err := r.Err(); err != nil {
			f.failed <- err
			return
		}
		seen += len(r.Events)
		for ; seen >= f.events; seen -= f.events {
			f.rounds <- struct{}{}
		}
	}
}

// round writes the events of a round and waits until every watch saw them all.
func (f *fanOut) round(ctx context.Context, d harness.Data, watches int) (watchSlice, error) {
	var r watchSlice
	before, err := f.Server.Usage()
	if err != nil {
		return r, err
	}
	clientBefore, err := harness.OwnCPU()
	if err != nil {
		return r, err
	}
	begin := time.Now()
	err = harness.InParallel(ctx, watchWriters, f.events, func(ctx context.Context, i int) error {
		_, err := f.Client.Put(ctx, watchedPrefix+harness.KeyName(i%d.Keys), string(d.Pool[:d.ValueBytes]))
		return err
	})
	if err != nil {
		return r, err
	}
	for range watches {
		select {
		case <-f.rounds:
		case err := <-f.failed:
			return r, fmt.Errorf("watch of %s: %w", f.Name, err)
		case <-time.After(harness.WatchTimeout):
			return r, fmt.Errorf("%s has not shown all events after %s", f.Name, harness.WatchTimeout)
		}
	}
	r.elapsed = time.Since(begin)
	clientAfter, err := harness.OwnCPU()
	if err != nil {
		return r, err
	}
	after, err := f.Server.Usage()
	if err != nil {
		return r, err
	}
	r.serverCPU, r.clientCPU, r.memory = after.CPU-before.CPU, clientAfter-clientBefore, after.Memory
	return r, nil
}

func (f *fanOut) end() {
	f.Close()
	f.received.Wait()
}

// watchSlice holds the measurements of one round on one server.
type watchSlice struct {
	elapsed, serverCPU, clientCPU time.Duration
	memory                        harness.Memory
}

// watchResult summarizes all rounds of one server.
type watchResult struct {
	// EventsPerSecond counts an event once for each watch that saw it.
	EventsPerSecond float64        `json:"events_per_second"`
	ServerCPU       float64        `json:"server_cpu_cores"`
	ClientCPU       float64        `json:"client_cpu_cores"`
	Memory          harness.Memory `json:"memory"`
}

// watchRow compares both servers at one number of watches.
type watchRow struct {
	Watches int `json:"watches"`
	Events  int `json:"events"`
	harness.Both[watchResult]
}

// measureFanOut measures how fast events reach many watches of one prefix.
func (b *Scenario) measureFanOut(ctx context.Context, sides harness.Both[*harness.Side], d harness.Data) error {
	n := b.Opts.Watches
	var fans harness.Both[*fanOut]
	for i, s := range sides.List() {
		fan, err := newFanOut(ctx, s, n, b.Opts.WatchEvents)
		if err != nil {
			return err
		}
		defer fan.end()
		*fans.At(i) = fan
		if _, err := fan.round(ctx, d, n); err != nil { // warm-up
			return err
		}
	}
	var total harness.Both[watchSlice]
	for range b.Opts.Rounds {
		for i, fan := range fans.List() {
			if err := harness.Rest(ctx, b.Opts.Pause); err != nil {
				return err
			}
			r, err := fan.round(ctx, d, n)
			if err != nil {
				return err
			}
			sum := total.At(i)
			sum.elapsed += r.elapsed
			sum.serverCPU += r.serverCPU
			sum.clientCPU += r.clientCPU
			sum.memory = r.memory
		}
	}
	row := watchRow{Watches: n, Events: b.Opts.WatchEvents}
	for i, sum := range total.List() {
		*row.At(i) = watchResult{
			EventsPerSecond: harness.PerSecond(n*b.Opts.WatchEvents*b.Opts.Rounds, sum.elapsed),
			ServerCPU:       sum.serverCPU.Seconds() / sum.elapsed.Seconds(),
			ClientCPU:       sum.clientCPU.Seconds() / sum.elapsed.Seconds(),
			Memory:          sum.memory,
		}
	}
	b.report.Watch = &row
	b.Progress.Say("%d watches: flotilla %s events/s, etcd %s events/s", n,
		harness.Thousands(row.Flotilla.EventsPerSecond), harness.Thousands(row.Etcd.EventsPerSecond))
	return nil
}

// measureIdleWatches measures the memory use of many watches on idle keys.
func (b *Scenario) measureIdleWatches(ctx context.Context, sides harness.Both[*harness.Side]) error {
	if err := b.noteMemory("before the idle watches", sides); err != nil {
		return err
	}
	for _, s := range sides.List() {
		w, err := harness.OpenWatchSide(s)
		if err != nil {
			return err
		}
		defer w.Close()
		_, err = w.Watch(ctx, b.Opts.IdleWatches, func(i int) (string, []clientv3.OpOption) {
			return "quiet/" + harness.KeyName(i), nil
		})
		if err != nil {
			return err
		}
	}
	return b.noteMemory(fmt.Sprintf("with %s idle watches", harness.Thousands(float64(b.Opts.IdleWatches))), sides)
}

func watchTable(row watchRow) harness.Table {
	var t harness.Table
	t.Row("watches", "flotilla events/s", "CPU", "RSS", "etcd events/s", "CPU", "RSS", "flotilla/etcd")
	cells := []string{harness.Thousands(float64(row.Watches))}
	for _, s := range row.List() {
		cells = append(cells, harness.Thousands(s.EventsPerSecond),
			fmt.Sprintf("%.0f+%.0f", 100*s.ServerCPU, 100*s.ClientCPU), harness.Megabytes(s.Memory.RSS))
	}
	t.Row(append(cells, harness.Ratio(row.Flotilla.EventsPerSecond, row.Etcd.EventsPerSecond))...)
	return t
}
