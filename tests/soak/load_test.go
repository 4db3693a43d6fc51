package soak

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// stepTimeout is the timeout of each operation of the load generator. Operations may fail during node faults.
const stepTimeout = 15 * time.Second

// A route identifies a success counter. It consists of the feature used, such as locks, and the node that received the calls.
type route struct {
	primitive string
	node      int
}

type tally map[route]int

// The primitives function returns the names of the load generator's success counters.
func primitives() []string {
	return []string{
		"keys", "transactions", "watches", "new watches", "leases", "etcd", "compactions",
		"locks", "elections", "sent", "received", "schedules", "services", "configuration", "work groups",
	}
}

// A load is a load generator that uses every feature through each node, at fixed rates. It writes more than 100 Raft log entries per
// second to each of two shards, so each log reaches its limit of 16,384 entries about every two and a half minutes.
type load struct {
	callers []*caller
	stop    func() // stops everything except the consumers, and waits

	mu        sync.Mutex
	successes tally
	failures  map[string]int
	lastError map[string]error
	broken    []error         // the first guarantee violations
	owed      map[string]bool // messages that were sent, or are being sent, and were not received yet
}

func startLoad(t *testing.T, c *process.Cluster) *load {
	t.Helper()
	require.NoError(t, c.Client(t, 0).CreateNamespaces(t.Context(), "work"))
	l := &load{successes: tally{}, failures: map[string]int{}, lastError: map[string]error{}, owed: map[string]bool{}}
	for node := range nodes {
		// Give each client only one node, because a client that knew all nodes would call only the leader.
		client, err := flotilla.New(flotilla.Config{URL: c.APIURLs(node)[0], APIKey: c.Info.APIKey, TLS: c.TLS})
		require.NoError(t, err)
		t.Cleanup(func() { _ = client.Close() })
		conn, err := grpc.NewClient(hostOf(c.EtcdEndpoints()[node]), grpc.WithTransportCredentials(credentials.NewTLS(c.TLS)))
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		l.callers = append(l.callers, &caller{
			load: l, node: node, name: nodeName(node), apiKey: c.Info.APIKey, etcd: etcdserverpb.NewKVClient(conn),
			data: client.Namespace(c.Info.Namespace), work: client.Namespace("work"), written: map[string]write{},
		})
	}
	ctx, cancel := context.WithCancel(t.Context())
	var steps, consumers sync.WaitGroup
	l.stop = func() { cancel(); steps.Wait() }
	t.Cleanup(func() { l.stop(); consumers.Wait() })
	for _, caller := range l.callers {
		for _, s := range caller.steps() {
			steps.Go(func() { l.repeat(ctx, route{s.primitive, caller.node}, s) })
		}
		steps.Go(func() { l.sustain(ctx, route{"watches", caller.node}, caller.watch) })
		consumers.Go(func() { l.sustain(t.Context(), route{"received", caller.node}, caller.consume) })
	}
	return l
}

// A step is an operation that the load repeats at a fixed interval. The argument n is the iteration number, starting at 0.
type step struct {
	primitive string
	every     time.Duration
	do        func(ctx context.Context, n int) error
}

// repeat runs a step at its rate, without catching up on missed runs.
func (l *load) repeat(ctx context.Context, r route, s step) {
	ticker := time.NewTicker(s.every)
	defer ticker.Stop()
	for n := 0; ; n++ {
		stepCtx, cancel := context.WithTimeout(ctx, stepTimeout)
		err := s.do(stepCtx, n)
		cancel()
		if ctx.Err() != nil {
			return
		}
		l.count(r, err)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// sustain calls a long-running function, and restarts it when it fails. The function counts its own successes.
func (l *load) sustain(ctx context.Context, r route, run func(context.Context) error) {
	for {
		err := run(ctx)
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
			l.count(r, errors.Join(errors.New("it has ended"), err))
		}
	}
}

func (l *load) count(r route, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.successes[r]++
		return
	}
	l.failures[r.primitive]++
	l.lastError[r.primitive] = err
}

// breach records a violation of a guarantee, and returns it as an error. Any violation fails the test.
func (l *load) breach(format string, args ...any) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	err := fmt.Errorf(format, args...)
	if len(l.broken) < 20 {
		l.broken = append(l.broken, err)
	}
	return err
}

func (l *load) owe(message string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.owed[message] = true
}

func (l *load) settle(message string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.owed, message)
}

func (l *load) tally() tally {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.successes)
}

// awaitWrites waits until each given node has completed a write that started after awaitWrites was called.
func (l *load) awaitWrites(t *testing.T, through ...int) {
	t.Helper()
	before := l.tally()
	for _, node := range through {
		for _, r := range []route{{"keys", node}, {"sent", node}} { // these two workloads write to different shards
			require.Eventually(t, func() bool { return l.tally()[r] > before[r]+10 }, settled, 100*time.Millisecond,
				"%s: nothing succeeds through %s", r.primitive, nodeName(node))
		}
	}
}

// finish stops the load and requires that no acknowledged data was lost.
func (l *load) finish(t *testing.T) {
	t.Helper()
	l.stop()
	for _, c := range l.callers {
		for key := range c.written {
			require.NoError(t, c.checkKey(t.Context(), key))
		}
		require.NoError(t, c.writePair(t.Context(), 0))
	}
	require.Eventually(t, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.owed) == 0
	}, settled, 100*time.Millisecond, "acknowledged messages were never received")
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range primitives() {
		if n := l.failures[name]; n > 0 {
			t.Logf("%s: %d failed, the last with: %v", name, n, l.lastError[name])
		}
	}
	require.NoError(t, errors.Join(l.broken...))
}
