package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	queueCallers = 64
	// queueUnderWay is how many messages each producer and each consumer keeps under way.
	queueUnderWay = 10
	// queueBacklogMax has producers wait for consumers: it is measured how fast messages get through.
	queueBacklogMax = 20_000
	queueSlice      = 5 * time.Second
	queueValueBytes = 256
)

// A queuePeer is a queue whose messages are durable before a call returns.
type queuePeer interface {
	send(ctx context.Context, body []byte) error
	// consume has messages handled, so many at a time, and waits until each is known to be acknowledged; meanwhile
	// as many others may be handled. It ends with the context.
	consume(ctx context.Context, atATime int, handle func()) error
	close()
}

// queuesResult is how many messages a second get through a queue: sent, received and acknowledged.
type queuesResult struct {
	Name string `json:"name"`
	// Many is with 64 producers and 64 consumers, and One with one of each and one message under way.
	Many float64 `json:"many_per_second"`
	One  float64 `json:"one_per_second"`
}

// measureQueues measures queues in turns, all servers on this machine.
func (b *bench) measureQueues(ctx context.Context) error {
	var peers []queuePeer
	var results []*queuesResult
	type kind struct {
		name    string
		connect func(context.Context, *bench) (queuePeer, error)
	}
	kinds := []kind{{"flotilla", newFlotillaQueue}, {"limited", newLimitedQueue}, {"nats", newNATSQueue}, {"redis", newRedisQueue}}
	if b.opts.beforePath != "" {
		kinds = []kind{kinds[0], {"before", newBeforeQueue}}
	}
	for _, kind := range kinds {
		peer, err := kind.connect(ctx, b)
		if errors.Is(err, errNoServer) {
			b.progress.say("%s is left out: %v", kind.name, err)
			continue
		}
		if err != nil {
			return fmt.Errorf("start %s: %w", kind.name, err)
		}
		defer peer.close()
		peers, results = append(peers, peer), append(results, &queuesResult{Name: kind.name})
	}
	if b.opts.profileDir != "" {
		if err := os.MkdirAll(b.opts.profileDir, 0o755); err != nil {
			return err
		}
		file, err := os.Create(filepath.Join(b.opts.profileDir, "queues-callers.pprof"))
		if err != nil {
			return err
		}
		defer file.Close()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		_, err = passMessages(ctx, peers[0], queueCallers, queueUnderWay)
		pprof.StopCPUProfile()
		if err != nil {
			return err
		}
	}
	for range b.opts.rounds {
		for i, peer := range peers {
			b.progress.say("messages through %s", results[i].Name)
			many, err := passMessages(ctx, peer, queueCallers, queueUnderWay)
			if err != nil {
				return fmt.Errorf("queues of %s: %w", results[i].Name, err)
			}
			one, err := passMessages(ctx, peer, 1, 1)
			if err != nil {
				return fmt.Errorf("queues of %s: %w", results[i].Name, err)
			}
			results[i].Many += many / float64(b.opts.rounds)
			results[i].One += one / float64(b.opts.rounds)
		}
	}
	b.report.Queues = results
	fmt.Fprintf(b.out, "\nqueues: messages a second that were sent, received and acknowledged\n%-10s %12s %8s %12s\n", "", "64 callers", "beside", "one by one")
	for _, r := range results {
		fmt.Fprintf(b.out, "%-10s %12s %7.2fx %12s\n", r.Name, thousands(r.Many), results[0].Many/r.Many, thousands(r.One))
	}
	return nil
}

// passMessages has messages pass for a while, and tells how many did a second.
func passMessages(ctx context.Context, peer queuePeer, callers, underWay int) (float64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	consuming, stop := context.WithCancel(ctx)
	defer stop()
	var sent, passed atomic.Int64
	// over has no more sent, and all is set once all was.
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
	backlog := make(chan struct{}, queueBacklogMax)
	for range callers * underWay {
		producers.Go(func() {
			body := randomBytes(queueValueBytes)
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
				<-backlog
				passed.Add(1)
				stopAfterAll()
			}))
		})
	}
	fail(wait(ctx, queueSlice/5)) // until it runs evenly
	before, began := passed.Load(), time.Now()
	fail(wait(ctx, queueSlice))
	rate := perSecond(int(passed.Load()-before), time.Since(began))
	over.Store(true)
	producers.Wait()
	all.Store(true)
	stopAfterAll()
	consumers.Wait()
	if err := failed.Load(); err != nil {
		return 0, *err
	}
	return rate, nil
}

type flotillaQueue struct {
	side      *side
	client    *flotilla.Client
	namespace *flotilla.Namespace
	queue     *flotilla.Queue
}

// queueLimit is more than the consumers have under way: what a limit costs shows, and not what it holds back.
const queueLimit = 1000

// newLimitedQueue makes a queue of Flotilla's that has a limit of messages under way.
func newLimitedQueue(ctx context.Context, b *bench) (queuePeer, error) {
	q, err := startFlotillaQueue(ctx, b, "limited", b.opts.flotillaPath)
	if err != nil {
		return nil, err
	}
	return q, q.queue.Set(ctx, flotilla.QueueSettings{InFlightMax: queueLimit})
}

func newFlotillaQueue(ctx context.Context, b *bench) (queuePeer, error) {
	return startFlotillaQueue(ctx, b, "queues", b.opts.flotillaPath)
}

func newBeforeQueue(ctx context.Context, b *bench) (queuePeer, error) {
	return startFlotillaQueue(ctx, b, "queues-before", b.opts.beforePath)
}

func startFlotillaQueue(ctx context.Context, b *bench, name, path string) (*flotillaQueue, error) {
	s, err := b.makeSide(name, path, newFlotillaSide)
	if err != nil {
		return nil, err
	}
	if _, err := s.server.start(ctx); err != nil {
		return nil, err
	}
	client, info, err := connectFlotilla(func() (devInfo, error) { return readDevInfo(filepath.Join(s.server.dir, "data")) })
	if err != nil {
		return nil, err
	}
	ns := client.Namespace(info.Namespace)
	return &flotillaQueue{side: s, client: client, namespace: ns, queue: ns.Queue("bench")}, nil
}

func (q *flotillaQueue) send(ctx context.Context, body []byte) error {
	_, err := q.queue.Send(ctx, body, nil)
	return err
}

func (q *flotillaQueue) consume(ctx context.Context, atATime int, handle func()) error {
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
	q.side.close()
}
