package linear

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	pushGroups      = 8
	pushConcurrency = 5
	// pushBacklog is the maximum number of unfinished messages per group. It is large enough to keep the push target running at its
	// delivery limits.
	pushBacklog = 10
	// Within each group, the receiver dead-letters every 31st message, and fails the first attempt of every 7th.
	pushRejectEvery = 31
	pushFailEvery   = 7
)

// TestPushDeliveryKeepsItsGuaranteesUnderFaults checks that every message is acknowledged or dead-lettered, that FIFO groups keep their
// order, and that limits hold. Before the first fault, nothing may be delivered twice.
func TestPushDeliveryKeepsItsGuaranteesUnderFaults(t *testing.T) {
	if !process.Slow() {
		t.Skip("it takes minutes: run make chaos, or set FLOTILLA_SLOW_TESTS=1")
	}
	random := rand.New(rand.NewPCG(process.Seed(t), 0))
	c, network := startCluster(t, "--push-allow", "127.0.0.0/8")
	ns := c.Client(t, 0).Namespace(c.Info.Namespace)
	loads := []*pushLoad{
		startPushLoad(t, ns, "plain", flotilla.QueueSettings{}),
		startPushLoad(t, ns, "fifo", flotilla.QueueSettings{FIFO: true, InFlightMax: 3}),
		startPushLoad(t, ns, "paced", flotilla.QueueSettings{DeliveriesPerSecond: 20}),
	}
	for _, l := range loads {
		l.awaitProgress(100)
		require.Zero(t, l.duplicates.Load(), "duplicates in %s without faults", l.queue.Name())
	}
	faults := allFaults()
	if testing.Short() {
		faults = faults[:3] // a kill, a pause and a partition
	} else {
		faults = append(faults, faults...)
	}
	n := newNemesis(t, c, network, random)
	for _, i := range random.Perm(len(faults)) {
		n.strike(faults[i])
		for _, l := range loads {
			l.awaitProgress(20)
		}
	}
	for _, l := range loads {
		l.finish(ns.Queue(l.queue.Name() + "/dead"))
	}
}

// pushKey identifies a message by its position in its group, starting at 1.
type pushKey struct {
	group    string
	position int
}

type pushRecord struct {
	webhookID     string
	running, done bool
}

// pushLoad sends messages to one queue, and also acts as that queue's push target.
type pushLoad struct {
	t        *testing.T
	queue    *flotilla.Queue
	settings flotilla.QueueSettings
	backlog  map[string]chan struct{} // by group
	stop     func()

	sent, done, rejected, duplicates atomic.Int64

	mu       sync.Mutex
	records  map[pushKey]*pushRecord
	running  int
	arrivals []time.Time
}

func startPushLoad(t *testing.T, ns *flotilla.Namespace, name string, settings flotilla.QueueSettings) *pushLoad {
	t.Helper()
	settings.Visibility = 5 * time.Second
	l := &pushLoad{t: t, queue: ns.Queue(name), settings: settings, backlog: map[string]chan struct{}{}, records: map[pushKey]*pushRecord{}}
	for group := range pushGroups {
		l.backlog[strconv.Itoa(group)] = make(chan struct{}, pushBacklog)
	}
	secret := webhook.NewSecret()
	handler, err := flotilla.NewPushHandler(l.receive, flotilla.PushHandlerOptions{Secrets: []string{secret}})
	require.NoError(t, err)
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	require.NoError(t, l.queue.Set(t.Context(), settings))
	target := flotilla.PushSettings{URL: server.URL, Concurrency: pushConcurrency, BackoffMin: 100 * time.Millisecond}
	_, err = ns.PushTargets.Set(t.Context(), name, target, &flotilla.SetPushOptions{SigningSecret: secret})
	require.NoError(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	var producers sync.WaitGroup
	for group := range l.backlog {
		producers.Go(func() { l.produce(ctx.Done(), group) })
	}
	l.stop = func() {
		cancel()
		producers.Wait()
	}
	t.Cleanup(l.stop)
	return l
}

func (l *pushLoad) produce(stop <-chan struct{}, group string) {
	for position := 1; ; position++ {
		select {
		case <-stop:
			return
		case l.backlog[group] <- struct{}{}:
		}
		ctx, cancel := context.WithTimeout(l.t.Context(), 2*recoverMax) // outlasts any fault, so the outcome is known
		_, err := l.queue.Send(ctx, fmt.Append(nil, position), &flotilla.SendOptions{Group: group})
		cancel()
		if err != nil {
			l.t.Errorf("send to %s: %v", l.queue.Name(), err)
			return
		}
		l.sent.Add(1)
	}
}

func (l *pushLoad) receive(_ context.Context, m *flotilla.Message) (result error) {
	position, err := strconv.Atoi(string(m.Body))
	if err != nil {
		return err
	}
	if position%pushRejectEvery == 0 {
		result = flotilla.Permanent(errors.New("rejected"))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	key := pushKey{m.Group, position}
	record, seen := l.records[key]
	if !seen {
		record = &pushRecord{webhookID: m.Push.ID}
		l.records[key] = record
	}
	if record.webhookID != m.Push.ID {
		l.t.Errorf("%s: the webhook-id of %v changed", l.queue.Name(), key)
	}
	// A node that was paused can push a message long after another node has delivered it, so duplicate deliveries are exempt from the
	// checks.
	if record.done || record.running {
		l.duplicates.Add(1)
		if record.running {
			return errors.New("still running")
		}
		return result
	}
	l.work(key, record)
	if !seen && position%pushFailEvery == 0 {
		return errors.New("failed once")
	}
	if result != nil {
		l.rejected.Add(1)
	}
	record.done = true
	l.done.Add(1)
	<-l.backlog[m.Group]
	return result
}

// The work method checks the delivery order and the concurrency and rate limits. It releases l.mu for long enough that requests overlap.
func (l *pushLoad) work(key pushKey, record *pushRecord) {
	if before := l.records[pushKey{key.group, key.position - 1}]; l.settings.FIFO && key.position > 1 && (before == nil || !before.done) {
		l.t.Errorf("%s: %v overtook its predecessor", l.queue.Name(), key)
	}
	if l.running++; l.running > cmp.Or(l.settings.InFlightMax, pushConcurrency) {
		l.t.Errorf("%s: %d concurrent requests", l.queue.Name(), l.running)
	}
	// On top of the rate limit, the window allows a burst of one second's worth of requests, plus some requests that a fault has delayed.
	const windowSeconds = 3
	allowed := int(l.settings.DeliveriesPerSecond)*(windowSeconds+1) + 2*pushConcurrency
	if n := len(l.arrivals); l.settings.DeliveriesPerSecond > 0 && n >= allowed && time.Since(l.arrivals[n-allowed]) < windowSeconds*time.Second {
		l.t.Errorf("%s: more than %d requests in %d s", l.queue.Name(), allowed, windowSeconds)
	}
	l.arrivals = append(l.arrivals, time.Now())
	record.running = true
	l.mu.Unlock()
	<-time.After(50 * time.Millisecond)
	l.mu.Lock()
	record.running = false
	l.running--
}

func (l *pushLoad) awaitProgress(messages int64) {
	l.t.Helper()
	want := l.done.Load() + messages
	require.Eventually(l.t, func() bool { return l.done.Load() >= want }, recoverMax, 50*time.Millisecond, "%s has stalled", l.queue.Name())
}

func (l *pushLoad) finish(dead *flotilla.Queue) {
	t := l.t
	t.Helper()
	l.stop()
	require.Eventually(t, func() bool {
		info, err := l.queue.Info(t.Context())
		return err == nil && info.Ready+info.InFlight+info.Delayed == 0
	}, recoverMax, 100*time.Millisecond, "%s does not drain", l.queue.Name())
	require.Equal(t, l.sent.Load(), l.done.Load(), "%s lost messages", l.queue.Name())
	info, err := dead.Info(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, l.rejected.Load(), info.Ready, dead.Name())
	t.Logf("%s: %d messages, %d dead letters, %d duplicates", l.queue.Name(), l.sent.Load(), info.Ready, l.duplicates.Load())
}
