package queues

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	shallowQueue = 1000
	// depthCalls is the number of timed receives at each queue depth, in alternating rounds.
	depthCalls  = 2000
	depthRounds = 5
	groupSlice  = 10 * time.Second
	// groupWork is the processing time per message, and groupConsumers is the number of consumers.
	groupWork      = 5 * time.Millisecond
	groupConsumers = 64
	// busyBacklog is the constant backlog of the busy group.
	busyBacklog = 5000
	busyGroup   = "busy"
	quietEvery  = 20 * time.Millisecond
)

// queueDepthResult describes the cost of a deep queue.
type queueDepthResult struct {
	Messages int `json:"messages"`
	// ShallowP99 and DeepP99 are receive latencies in milliseconds, at a depth of 1,000 and of Messages.
	ShallowP99 float64 `json:"shallow_p99_ms"`
	DeepP99    float64 `json:"deep_p99_ms"`
	// Empty is the server's initial memory use. Delayed is its use after the delayed messages were sent.
	Empty   harness.Memory `json:"empty"`
	Delayed harness.Memory `json:"delayed"`
	// Waiting is the memory use before the delayed messages were sent.
	Waiting harness.Memory `json:"waiting"`
	// QuietP95 is the p95 queueing delay, in milliseconds, of a message group that sends 50 messages per second. BesideP95 is the same
	// delay while another group in the queue has a large backlog.
	QuietP95  float64 `json:"quiet_p95_ms"`
	BesideP95 float64 `json:"beside_p95_ms"`
}

// MeasureQueueDepth measures how a deep queue or a busy group affects latency.
func (b *Scenario) MeasureQueueDepth(ctx context.Context) error {
	peer, err := newFlotillaQueue(ctx, b)
	if err != nil {
		return err
	}
	defer peer.close()
	q, _ := peer.(*flotillaQueue)
	r := &queueDepthResult{Messages: b.Opts.QueueDepth}
	ns := q.namespace
	u, err := q.side.Server.Usage()
	if err != nil {
		return err
	}
	r.Empty = u.Memory
	alone, err := quietGroup(ctx, ns.Queue("quiet"), jobTime{groupWork, groupWork}, false)
	if err != nil {
		return err
	}
	beside, err := quietGroup(ctx, ns.Queue("noisy"), jobTime{groupWork, groupWork}, true)
	if err != nil {
		return err
	}
	r.QuietP95, r.BesideP95 = milliseconds(alone, 95), milliseconds(beside, 95)
	shallow, deep := ns.Queue("shallow"), ns.Queue("deep")
	if err := b.FillQueue(ctx, deep, r.Messages, 0); err != nil {
		return err
	}
	if err := b.FillQueue(ctx, shallow, shallowQueue, 0); err != nil {
		return err
	}
	var took [2][]time.Duration
	for range depthRounds {
		for i, queue := range []*flotilla.Queue{shallow, deep} {
			for range depthCalls / depthRounds {
				began := time.Now()
				got, err := queue.TryReceive(ctx, nil)
				if err != nil || len(got) != 1 {
					return fmt.Errorf("receive one of many messages: got %d, %w", len(got), err)
				}
				took[i] = append(took[i], time.Since(began))
				if err := got[0].Nack(ctx, 0); err != nil {
					return err
				}
			}
		}
	}
	r.ShallowP99, r.DeepP99 = milliseconds(took[0], 99), milliseconds(took[1], 99)
	if u, err = q.side.Server.Usage(); err != nil {
		return err
	}
	r.Waiting = u.Memory
	if err := b.FillQueue(ctx, ns.Queue("delayed"), r.Messages, time.Hour); err != nil {
		return err
	}
	if u, err = q.side.Server.Usage(); err != nil {
		return err
	}
	r.Delayed = u.Memory
	b.report.QueueDepth = r
	fmt.Fprintf(b.Out, "\nreceive one message: p99 %.2f ms with %s waiting, %.2f ms with %s (%.2fx)\n",
		r.ShallowP99, harness.Thousands(shallowQueue), r.DeepP99, harness.Thousands(float64(r.Messages)), r.DeepP99/r.ShallowP99)
	fmt.Fprintf(b.Out, "memory: %d MB empty, %d MB with so many waiting, %d MB with as many delayed, too\n", r.Empty.RSS>>20, r.Waiting.RSS>>20, r.Delayed.RSS>>20)
	fmt.Fprintf(b.Out, "a quiet group's messages wait: p95 %.2f ms alone, %.2f ms beside a busy one (%.2fx)\n", r.QuietP95, r.BesideP95, r.BesideP95/r.QuietP95)
	return nil
}

// milliseconds returns a percentile of durations, in milliseconds.
func milliseconds(list []time.Duration, percent int) float64 {
	slices.Sort(list)
	return float64(harness.Percentile(list, percent)) / float64(time.Millisecond)
}

// A jobTime is the range of the time that a handler takes.
type jobTime struct{ least, most time.Duration }

func (j jobTime) next() time.Duration { return j.least + rand.N(j.most-j.least+1) }

// quietGroup sends one group's messages at a low rate, and returns their wait times. If busy is set, busyGroup keeps busyBacklog
// more messages queued than it had before.
func quietGroup(ctx context.Context, q *flotilla.Queue, work jobTime, busy bool) (waits []time.Duration, err error) {
	working, stop := context.WithTimeout(ctx, groupSlice)
	defer stop()
	began := time.Now().UnixNano()
	var mu sync.Mutex
	var left atomic.Int64 // the busy group's backlog
	var failed atomic.Pointer[error]
	fail := func(err error) {
		if err != nil && working.Err() == nil {
			failed.CompareAndSwap(nil, &err)
			stop()
		}
	}
	var all sync.WaitGroup
	all.Go(func() {
		fail(q.Consume(working, func(ctx context.Context, m *flotilla.Message) error {
			if m.Group == busyGroup {
				left.Add(-1)
			} else if sent, _ := strconv.ParseInt(string(m.Body), 10, 64); sent >= began { // an earlier round may have left a message
				mu.Lock()
				waits = append(waits, time.Duration(time.Now().UnixNano()-sent))
				mu.Unlock()
			}
			return harness.Wait(ctx, work.next())
		}, &flotilla.ConsumeOptions{Concurrency: groupConsumers}))
	})
	if busy {
		all.Go(func() {
			for working.Err() == nil {
				if left.Load() > busyBacklog {
					_ = harness.Wait(working, time.Millisecond)
					continue
				}
				messages := make([]flotilla.NewMessage, 500)
				left.Add(int64(len(messages)))
				for i := range messages {
					messages[i] = flotilla.NewMessage{Body: harness.RandomBytes(harness.QueueValueBytes), Group: busyGroup}
				}
				_, err := q.SendAll(working, messages...)
				fail(err)
			}
		})
	}
	for harness.Wait(working, quietEvery) == nil {
		_, err := q.Send(working, strconv.AppendInt(nil, time.Now().UnixNano(), 10), &flotilla.SendOptions{Group: "quiet"})
		fail(err)
	}
	all.Wait()
	if err := failed.Load(); err != nil {
		return nil, *err
	}
	return waits, nil
}
