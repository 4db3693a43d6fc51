package queues

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	queueCallers = 64
	// queueUnderWay is the number of messages in flight per producer and per consumer.
	queueUnderWay = 10
	// queueBacklogMax makes producers wait for consumers, so that the result is end-to-end throughput.
	queueBacklogMax = 20_000
	queueSlice      = 5 * time.Second
)

// backlogMax returns how many messages the producers may be ahead, given the number that they send at once. In an interval of
// less than a second, they would not reach queueBacklogMax, and would take more than their share of the CPU throughout.
func backlogMax(sending int, slice time.Duration) int {
	if slice < time.Second {
		return 3 * sending
	}
	return queueBacklogMax
}

// A Queue is a client of one queue. Its server syncs a message to disk before send returns.
type Queue interface {
	send(ctx context.Context, body []byte) error
	// consume handles up to atATime messages at once until ctx is done. It waits for each acknowledgement to be confirmed, and may
	// handle up to atATime further messages meanwhile.
	consume(ctx context.Context, atATime int, handle func()) error
}

// A queuePeer is one of the queue systems under comparison, with a server of its own.
type queuePeer interface {
	Queue
	server() *harness.Server
	close()
}

// Passed counts the messages that were sent, received and acknowledged in an interval.
type Passed struct {
	Messages int
	During   time.Duration
}

func (p Passed) perSecond() float64 { return harness.PerSecond(p.Messages, p.During) }

// queuesResult holds one queue's measurements. A message is counted once it is sent, received and acknowledged.
type queuesResult struct {
	Name string `json:"name"`
	// Many is the throughput with 64 producers and 64 consumers. One is the throughput with one producer and one consumer, which each
	// handle one message at a time.
	Many float64 `json:"many_per_second"`
	One  float64 `json:"one_per_second"`
	// The server's CPU time and syncs are per message.
	ManyCPU   time.Duration `json:"many_cpu_ns"`
	OneCPU    time.Duration `json:"one_cpu_ns"`
	ManySyncs float64       `json:"many_syncs"`
	OneSyncs  float64       `json:"one_syncs"`
	IdleSyncs float64       `json:"idle_syncs"`
	// P50 and P99 are the time from the start of a send until an idle consumer's handler starts.
	P50 time.Duration `json:"handler_p50_ns"`
	P99 time.Duration `json:"handler_p99_ns"`
}

type queueKind struct {
	name  string
	start func(context.Context, *Scenario) (queuePeer, error)
}

func (b *Scenario) queueKinds() []queueKind {
	kinds := []queueKind{{"flotilla", newFlotillaQueue}}
	if b.Opts.BeforePath != "" {
		return append(kinds, queueKind{"before", newBeforeQueue})
	}
	return append(kinds,
		queueWith("tracked", flotilla.QueueSettings{JobRetention: time.Hour}), queueWith("limited", flotilla.QueueSettings{InFlightMax: queueLimit}),
		queueKind{"nats", newNATSQueue}, queueKind{"redis", newRedisQueue})
}

// Measure measures the queues in alternating intervals, with all servers on this machine.
func (b *Scenario) Measure(ctx context.Context) error {
	var peers []queuePeer
	var results []*queuesResult
	for _, kind := range b.queueKinds() {
		result, err := b.countQueueSyncs(ctx, kind)
		if errors.Is(err, harness.ErrNoServer) {
			b.Progress.Say("%s is left out: %v", kind.name, err)
			continue
		}
		if err != nil {
			return fmt.Errorf("count the syncs of %s: %w", kind.name, err)
		}
		peer, err := kind.start(ctx, b)
		if err != nil {
			return fmt.Errorf("start %s: %w", kind.name, err)
		}
		defer peer.close()
		peers, results = append(peers, peer), append(results, result)
		times, err := TimeHandlers(ctx, peer, 300)
		if err != nil {
			return fmt.Errorf("time the handlers of %s: %w", kind.name, err)
		}
		result.P50, result.P99 = harness.Percentile(times, 50), harness.Percentile(times, 99)
		if q, ok := peer.(*flotillaQueue); ok && b.Opts.ProfileDir != "" {
			if err := errors.Join(b.profileQueue(ctx, kind.name, q, queueCallers, queueUnderWay), b.profileQueue(ctx, kind.name, q, 1, 1)); err != nil {
				return err
			}
		}
	}
	for range b.Opts.Rounds {
		for i, peer := range peers {
			b.Progress.Say("messages through %s", results[i].Name)
			if err := results[i].addRound(ctx, peer, b.Opts.Rounds); err != nil {
				return fmt.Errorf("queues of %s: %w", results[i].Name, err)
			}
		}
	}
	b.report.Queues = results
	b.printQueues(results)
	return nil
}

func (r *queuesResult) addRound(ctx context.Context, peer queuePeer, rounds int) error {
	many, err := passMessages(ctx, peer, queueCallers, queueUnderWay, queueSlice)
	if err != nil {
		return err
	}
	one, err := passMessages(ctx, peer, 1, 1, queueSlice)
	r.Many += many.perSecond / float64(rounds)
	r.One += one.perSecond / float64(rounds)
	r.ManyCPU += many.cpu / time.Duration(rounds)
	r.OneCPU += one.cpu / time.Duration(rounds)
	return err
}

func (b *Scenario) printQueues(results []*queuesResult) {
	fmt.Fprint(b.Out, "\nqueues: messages per second, Flotilla's ratio to that, and the server's syncs and CPU time per message\n")
	fmt.Fprintf(b.Out, "%-10s %10s %8s %7s %8s %10s %8s %7s %8s\n", "", "64 pairs", "ratio", "syncs", "CPU", "one pair", "ratio", "syncs", "CPU")
	for _, r := range results {
		fmt.Fprintf(b.Out, "%-10s %10s %7.2fx %7.3f %8v %10s %7.2fx %7.2f %8v\n", r.Name,
			harness.Thousands(r.Many), results[0].Many/r.Many, r.ManySyncs, r.ManyCPU.Round(time.Microsecond),
			harness.Thousands(r.One), results[0].One/r.One, r.OneSyncs, r.OneCPU.Round(time.Microsecond))
	}
	fmt.Fprintf(b.Out, "\nqueues: from a send to the handler of an idle consumer\n%-10s %10s %10s %7s\n", "", "p50", "p99", "syncs")
	for _, r := range results {
		fmt.Fprintf(b.Out, "%-10s %10v %10v %7.2f\n", r.Name, r.P50.Round(time.Microsecond), r.P99.Round(time.Microsecond), r.IdleSyncs)
	}
}

// countQueueSyncs measures only the number of disk syncs per message. It uses a server of its own, because counting slows each sync
// a little.
func (b *Scenario) countQueueSyncs(ctx context.Context, kind queueKind) (*queuesResult, error) {
	b.Progress.Say("syncs of %s", kind.name)
	delay := b.Opts.SyncDelay
	b.Opts.SyncDelay = max(delay, time.Nanosecond)
	peer, err := kind.start(ctx, b)
	if b.Opts.SyncDelay = delay; err != nil {
		return nil, err
	}
	defer peer.close()
	const idleMessages = 50
	one, oneErr := passMessages(ctx, peer, 1, 1, time.Second)
	before := peer.server().Syncs()
	_, idleErr := TimeHandlers(ctx, peer, idleMessages)
	idle := float64(peer.server().Syncs()-before) / idleMessages
	many, manyErr := passMessages(ctx, peer, queueCallers, queueUnderWay, time.Second)
	return &queuesResult{Name: kind.name, ManySyncs: many.syncs, OneSyncs: one.syncs, IdleSyncs: idle}, errors.Join(oneErr, idleErr, manyErr)
}

// profileQueue writes CPU profiles of the server and of this process, under a load that is not measured.
func (b *Scenario) profileQueue(ctx context.Context, name string, q *flotillaQueue, callers, underWay int) error {
	return b.ProfileUnder(ctx, q.side, func(process string) string { return fmt.Sprintf("queues-%d-%s-%s.pprof", callers, name, process) }, func() error {
		_, err := passMessages(ctx, q, callers, underWay, queueSlice)
		return err
	})
}

// TimeHandlers sends messages to an idle consumer, and returns the sorted times until their handlers started.
func TimeHandlers(ctx context.Context, peer Queue, messages int) (times []time.Duration, err error) {
	const idleFor = 5 * time.Millisecond
	ctx, stop := context.WithCancel(ctx)
	handled, ended := make(chan time.Time, messages), make(chan error, 1)
	go func() {
		defer stop()
		ended <- peer.consume(ctx, queueUnderWay, func() { handled <- time.Now() })
	}()
	defer func() {
		stop()
		err = errors.Join(err, <-ended)
	}()
	body := harness.RandomBytes(harness.QueueValueBytes)
	for range messages {
		if err := harness.Wait(ctx, idleFor); err != nil {
			return nil, err
		}
		began := time.Now()
		if err := peer.send(ctx, body); err != nil {
			return nil, err
		}
		select {
		case at := <-handled:
			times = append(times, at.Sub(began))
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	slices.Sort(times)
	return times, nil
}

// queueRate is the result of one measurement interval. The server's syncs and CPU time are per message, and include the warm-up and
// the draining of the backlog.
type queueRate struct {
	perSecond, syncs float64
	cpu              time.Duration
}

// passMessages sends and consumes messages for a warm-up and one measurement interval, and then drains the queue.
func passMessages(ctx context.Context, peer queuePeer, callers, underWay int, slice time.Duration) (queueRate, error) {
	syncs := peer.server().Syncs()
	before, beforeErr := peer.server().Usage()
	passed, total, err := loadQueue(ctx, peer, callers, underWay, slice)
	after, afterErr := peer.server().Usage()
	total = max(total, 1)
	return queueRate{
		perSecond: passed.perSecond(), syncs: float64(peer.server().Syncs()-syncs) / float64(total), cpu: (after.CPU - before.CPU) / time.Duration(total),
	}, errors.Join(err, beforeErr, afterErr)
}

// Fill sends messages that stay in the queue. PassPairs then keeps its depth.
func Fill(ctx context.Context, q Queue, messages int) error {
	body := harness.RandomBytes(harness.QueueValueBytes)
	return harness.InParallel(ctx, queueCallers*queueUnderWay, messages, func(ctx context.Context, _ int) error { return q.send(ctx, body) })
}

// PassPairs runs pairs of a producer and a consumer for one interval. A single pair handles one message at a time.
func PassPairs(ctx context.Context, q Queue, pairs int, slice time.Duration) (Passed, error) {
	passed, _, err := loadQueue(ctx, q, pairs, min(pairs, queueUnderWay), slice)
	return passed, err
}

func loadQueue(ctx context.Context, peer Queue, callers, underWay int, slice time.Duration) (measured Passed, total int64, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	consuming, stop := context.WithCancel(ctx)
	defer stop()
	var sent, passed atomic.Int64
	// Setting "over" stops the producers. "all" is set once they have finished.
	var over, all atomic.Bool
	var failed atomic.Pointer[error]
	fail := func(err error) {
		if err != nil && ctx.Err() == nil {
			failed.CompareAndSwap(nil, &err)
			over.Store(true)
			stop()
		}
	}
	stopAfterAll := func() {
		if all.Load() && passed.Load() >= sent.Load() {
			stop()
		}
	}
	var producers, consumers sync.WaitGroup
	backlog := make(chan struct{}, backlogMax(callers*underWay, slice))
	for range callers * underWay {
		producers.Go(func() {
			body := harness.RandomBytes(harness.QueueValueBytes)
			for !over.Load() {
				select {
				case backlog <- struct{}{}:
					fail(peer.send(ctx, body))
					sent.Add(1)
				case <-ctx.Done():
					return
				}
			}
		})
	}
	for range callers {
		consumers.Go(func() {
			fail(peer.consume(consuming, underWay, func() {
				select {
				case <-backlog:
					passed.Add(1)
					stopAfterAll()
				case <-consuming.Done(): // a queue that was filled has more messages than this interval has sent
				}
			}))
		})
	}
	fail(harness.Wait(ctx, slice/5)) // warm-up
	before, began := passed.Load(), time.Now()
	fail(harness.Wait(ctx, slice))
	measured = Passed{int(passed.Load() - before), time.Since(began)}
	over.Store(true)
	producers.Wait()
	all.Store(true)
	stopAfterAll()
	consumers.Wait()
	if err := failed.Load(); err != nil {
		return Passed{}, 0, *err
	}
	return measured, passed.Load(), nil
}

// sdkQueue implements Queue with the Go SDK.
type sdkQueue struct{ queue *flotilla.Queue }

// OnFlotilla returns a Queue on a running server.
func OnFlotilla(queue *flotilla.Queue) Queue { return sdkQueue{queue} }

type flotillaQueue struct {
	sdkQueue
	side      *harness.Side
	client    *flotilla.Client
	namespace *flotilla.Namespace
}

// queueLimit is the InFlightMax of the "limited" queue. It is high enough that the benchmark measures the overhead of enforcing a limit,
// rather than the throttling.
const queueLimit = 1000

// queueWith describes a Flotilla queue with the given settings.
func queueWith(name string, settings flotilla.QueueSettings) queueKind {
	return queueKind{name, func(ctx context.Context, b *Scenario) (queuePeer, error) {
		q, err := startFlotillaQueue(ctx, b, name, b.Opts.FlotillaPath)
		if err != nil {
			return nil, err
		}
		return q, q.queue.Set(ctx, settings)
	}}
}

func newFlotillaQueue(ctx context.Context, b *Scenario) (queuePeer, error) {
	return startFlotillaQueue(ctx, b, "queues", b.Opts.FlotillaPath)
}

func newBeforeQueue(ctx context.Context, b *Scenario) (queuePeer, error) {
	return startFlotillaQueue(ctx, b, "queues-before", b.Opts.BeforePath)
}

func startFlotillaQueue(ctx context.Context, b *Scenario, name, path string) (*flotillaQueue, error) {
	s, err := b.MakeSide(name, path, harness.NewFlotillaSide)
	if err != nil {
		return nil, err
	}
	if _, err := s.Server.Start(ctx); err != nil {
		return nil, err
	}
	client, info, err := harness.ConnectFlotilla(func() (harness.DevInfo, error) { return harness.ReadDevInfo(filepath.Join(s.Server.Dir, "data")) })
	if err != nil {
		return nil, err
	}
	ns := client.Namespace(info.Namespace)
	return &flotillaQueue{side: s, client: client, namespace: ns, sdkQueue: sdkQueue{ns.Queue("bench")}}, nil
}

func (q sdkQueue) send(ctx context.Context, body []byte) error {
	_, err := q.queue.Send(ctx, body, nil)
	return err
}

func (q sdkQueue) consume(ctx context.Context, atATime int, handle func()) error {
	var failed atomic.Pointer[error]
	err := q.queue.Consume(ctx, func(context.Context, *flotilla.Message) error {
		handle()
		return nil
	}, &flotilla.ConsumeOptions{Concurrency: atATime, OnError: func(_ *flotilla.Message, err error) { failed.CompareAndSwap(nil, &err) }})
	if told := failed.Load(); told != nil {
		return *told
	}
	return err
}

func (q *flotillaQueue) close() {
	_ = q.client.Close()
	q.side.Discard()
}

func (q *flotillaQueue) server() *harness.Server { return q.side.Server }
