package host_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

const dataShard shards.ShardID = 2

// After a read has panicked and the caller has recovered, the host must still be able to stop.
func TestPanicDuringAReadDoesNotLeakTheStoreView(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	require.Panics(t, func() {
		_ = n.host.Read(t.Context(), dataShard, shards.Linearizable, func(*host.View) error { panic("a fault") })
	})
	n.stop() // stop waits for all open views, so it would hang if the read had leaked one
}

// markers implements host.Markers in memory. It survives restarts within a test.
type markers struct {
	mu    sync.Mutex
	known map[string]bool
	// missing has the indexes from NoteMissingEntry, by key.
	missing sync.Map
	// failingNotes is how many more calls of NoteMissingEntry fail.
	failingNotes atomic.Int32
	// unmarkErr makes UnmarkReplica fail.
	unmarkErr error
}

func (m *markers) key(shard shards.ShardID, replica uint64) string {
	return fmt.Sprintf("%d/%d", shard, replica)
}

func (m *markers) HasReplica(shard shards.ShardID, replica uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.known[m.key(shard, replica)]
}

func (m *markers) MarkReplica(shard shards.ShardID, replica uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.known[m.key(shard, replica)] = true
	return nil
}

func (m *markers) DistrustReplica(shard shards.ShardID, replica uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.known["distrusted "+m.key(shard, replica)] = true
	return nil
}

func (m *markers) NoteMissingEntry(shard shards.ShardID, replica, index uint64) error {
	if m.failingNotes.Add(-1) >= 0 {
		return syscall.ENOSPC
	}
	m.missing.Store(m.key(shard, replica), index)
	return nil
}

func (m *markers) MissingEntry(shard shards.ShardID, replica uint64) uint64 {
	stored, _ := m.missing.Load(m.key(shard, replica))
	index, _ := stored.(uint64)
	return index
}

func (m *markers) UnmarkReplica(shard shards.ShardID, replica uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unmarkErr != nil {
		return m.unmarkErr
	}
	delete(m.known, m.key(shard, replica))
	delete(m.known, "distrusted "+m.key(shard, replica))
	m.missing.Delete(m.key(shard, replica))
	return nil
}

// node is a host whose directories survive restarts.
type node struct {
	t       *testing.T
	dir     string
	markers *markers
	cfg     host.Config
	store   *store.Store
	metrics *prometheus.Registry
	log     *slog.Logger
	host    *host.Host
}

func newNode(t *testing.T, cfg host.Config) *node {
	t.Helper()
	cfg.NodeID = "9f1c6d1e-4f0e-4f0a-9a70-9d3a2e0c5b11"
	n := &node{t: t, dir: t.TempDir(), markers: &markers{known: map[string]bool{}}, cfg: cfg}
	n.start()
	t.Cleanup(n.stop)
	return n
}

// start starts the node and waits until it has caught up.
func (n *node) start() {
	n.t.Helper()
	n.open()
	ctx, cancel := context.WithTimeout(n.t.Context(), 20*time.Second)
	defer cancel()
	require.NoError(n.t, n.host.WaitReady(ctx))
}

func (n *node) open() {
	n.t.Helper()
	var err error
	n.store, err = store.Open(store.Config{Dir: n.dir + "/state"})
	require.NoError(n.t, err)
	n.cfg.Dir = n.dir + "/raft"
	n.metrics = prometheus.NewRegistry()
	n.host, err = host.Start(n.t.Context(), n.cfg, n.store, n.markers, n.metrics, cmp.Or(n.log, slog.New(slog.DiscardHandler)),
		func(err error) { n.t.Errorf("halted: %v", err) })
	require.NoError(n.t, err)
	for _, shard := range []shards.ShardID{shards.SystemShard, dataShard} {
		require.NoError(n.t, n.host.StartReplica(shards.ReplicaSpec{Shard: shard, Replica: 1, First: true}))
	}
}

func (n *node) stop() {
	if n.host == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(n.t.Context()), 20*time.Second)
	defer cancel()
	require.NoError(n.t, n.host.Stop(ctx))
	require.NoError(n.t, n.store.Close())
	n.host = nil
}

func putCommand(ns uint64, key, value string) *internalv1.Command {
	return &internalv1.Command{NamespaceId: ns, Epoch: 1, Operation: &internalv1.Command_Put{
		Put: &flotillav1.PutRequest{Key: []byte(key), Value: []byte(value)},
	}}
}

func (n *node) put(ns uint64, key, value string) uint64 {
	n.t.Helper()
	response, err := n.host.Propose(n.t.Context(), dataShard, "tenant", putCommand(ns, key, value))
	require.NoError(n.t, err)
	put, ok := response.(*flotillav1.PutResponse)
	require.True(n.t, ok)
	return put.GetRevision()
}

func (n *node) get(ns uint64, key string) *flotillav1.KeyValue {
	n.t.Helper()
	kv, err := n.look(ns, key)
	require.NoError(n.t, err)
	return kv
}

// look is like get, but returns errors, so that callers can poll.
func (n *node) look(ns uint64, key string) (kv *flotillav1.KeyValue, err error) {
	err = n.host.Read(n.t.Context(), dataShard, shards.Linearizable, func(v *host.View) error {
		space, state, err := v.Namespace(tenancy.NamespaceID(ns))
		if err != nil {
			return err
		}
		response, err := mvcc.Get(space, &state, &flotillav1.GetRequest{Key: []byte(key)})
		kv = response.GetKv()
		return err
	})
	return kv, err
}

func (n *node) hash() store.Hash {
	n.t.Helper()
	h, err := n.store.Shard(uint64(dataShard)).Hash()
	require.NoError(n.t, err)
	return h
}

func TestAppliedIndexMetricIsCurrent(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	shown := func() (applied float64) {
		families, err := n.metrics.Gather()
		require.NoError(t, err)
		for _, family := range families {
			for _, m := range family.GetMetric() {
				if family.GetName() == "flotilla_shard_applied_index" && m.GetLabel()[0].GetValue() == "2" {
					applied = m.GetGauge().GetValue()
				}
			}
		}
		return applied
	}
	n.put(100, "k", "v")
	before := shown()
	require.Positive(t, before, "the metric is current even if nobody has requested the status")
	n.put(100, "k", "w")
	require.InDelta(t, before+1, shown(), 0)
}

func TestConcurrentWritesSurviveARestart(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	const callers, each = 32, 20
	var wg sync.WaitGroup
	for c := range callers {
		wg.Go(func() {
			for i := range each {
				_, err := n.host.Propose(t.Context(), dataShard, tenancy.TenantID(fmt.Sprint("t", c%4)),
					putCommand(uint64(100+c%3), fmt.Sprintf("%d/%d", c, i), "v"))
				if err != nil {
					t.Errorf("put: %v", err)
				}
			}
		})
	}
	wg.Wait()
	before := n.hash()
	n.stop()
	n.start()
	require.Equal(t, before, n.hash())
	for c := range callers {
		for i := range each {
			require.NotNil(t, n.get(uint64(100+c%3), fmt.Sprintf("%d/%d", c, i)))
		}
	}
}

func TestNamespacesHaveIndependentRevisions(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	require.EqualValues(t, 2, n.put(10, "a", "1"))
	require.EqualValues(t, 3, n.put(10, "a", "2"))
	require.EqualValues(t, 2, n.put(11, "a", "1"))
}

func TestFullTenantQueueRejectsOnlyThatTenant(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{Queue: fair.Config{TenantItemsMax: 8}, InFlightMax: 1, EntryCommandsMax: 1})
	var refused, done int
	var mu sync.Mutex
	var wg sync.WaitGroup
	command := encode(t, putCommand(10, "a", "1"))
	for range 2000 {
		wg.Add(1)
		call := &shards.Call{Tenant: "flood", Command: command, Done: func(r machine.Result) {
			mu.Lock()
			done++
			mu.Unlock()
			wg.Done()
		}}
		if err := n.host.Submit(dataShard, call); err != nil {
			var busy *shards.BusyError
			require.ErrorAs(t, err, &busy)
			require.Equal(t, "tenant", busy.Queue)
			require.Positive(t, busy.RetryAfter)
			refused++
			wg.Done()
		}
	}
	_, err := n.host.Propose(t.Context(), dataShard, "quiet", putCommand(11, "a", "1"))
	require.NoError(t, err)
	wg.Wait()
	require.Positive(t, refused)
	require.Equal(t, 2000, refused+done)
}

func TestSystemTenantCanWriteEvenIfOtherTenantsFillTheQueue(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{Queue: fair.Config{ItemsMax: 20}, InFlightMax: 1, EntryCommandsMax: 1})
	command := encode(t, putCommand(10, "a", "1"))
	var wg sync.WaitGroup
	submit := func(tenant tenancy.TenantID) error {
		wg.Add(1)
		err := n.host.Submit(dataShard, &shards.Call{Tenant: tenant, Command: command, Done: func(machine.Result) { wg.Done() }})
		if err != nil {
			wg.Done()
		}
		return err
	}
	for refused, i := 0, 0; refused < 20; i++ {
		var busy *shards.BusyError
		if err := submit(tenancy.TenantID(fmt.Sprint("tenant", i))); errors.As(err, &busy) {
			require.Equal(t, "shard", busy.Queue)
			require.NoError(t, submit(tenancy.SystemTenant))
			refused++
		}
	}
	wg.Wait()
}

func TestCanceledProposalReportsWhetherItMayHaveBeenApplied(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := n.host.Propose(ctx, dataShard, "tenant", putCommand(10, "a", "1"))
	if errors.Is(err, context.Canceled) { // the call was removed from the queue
		require.Nil(t, n.get(10, "a"))
		return
	}
	if err != nil {
		require.ErrorIs(t, err, shards.ErrOutcomeUnknown)
	}
}

func TestCallAfterItsDeadlineIsNotApplied(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	result := make(chan machine.Result, 1)
	require.NoError(t, n.host.Submit(dataShard, &shards.Call{
		Tenant: "tenant", Command: encode(t, putCommand(10, "a", "1")), Deadline: time.Now().Add(-time.Second),
		Done: func(r machine.Result) { result <- r },
	}))
	require.ErrorIs(t, (<-result).Err, context.DeadlineExceeded)
	require.Nil(t, n.get(10, "a"))
}

func TestEveryQueuedCallGetsAResultWhenTheHostStops(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	var wg sync.WaitGroup
	var mu sync.Mutex
	acknowledged := map[string]bool{}
	for i := range 500 {
		key := fmt.Sprint("k", i)
		wg.Add(1)
		require.NoError(t, n.host.Submit(dataShard, &shards.Call{
			Tenant: "tenant", Command: encode(t, putCommand(10, key, "v")),
			Done: func(r machine.Result) {
				mu.Lock()
				acknowledged[key] = r.Err == nil
				mu.Unlock()
				wg.Done()
			},
		}))
	}
	stopped := n.host
	n.stop()
	wg.Wait()
	_, err := stopped.Propose(t.Context(), dataShard, "tenant", putCommand(10, "late", "v"))
	require.ErrorIs(t, err, shards.ErrStopping)
	require.ErrorIs(t, stopped.Read(t.Context(), dataShard, shards.Serializable, func(*host.View) error { return nil }), shards.ErrStopping)
	n.start()
	for key, ok := range acknowledged {
		require.True(t, ok, "stopping the host drains the queued calls")
		require.NotNil(t, n.get(10, key), key)
	}
}

func TestReplicaWithoutItsLogIsNotStarted(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	n.stop()
	lost := n.cfg
	lost.Dir = t.TempDir()
	st, err := store.Open(store.Config{Dir: t.TempDir()})
	require.NoError(t, err)
	defer func() { require.NoError(t, st.Close()) }()
	host, err := host.Start(t.Context(), lost, st, n.markers, prometheus.NewRegistry(), slog.New(slog.DiscardHandler), func(error) {})
	require.NoError(t, err)
	defer func() { require.NoError(t, host.Stop(t.Context())) }()
	var missing *shards.LogMissingError
	require.ErrorAs(t, host.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 1}), &missing)
	require.False(t, host.HasReplica(dataShard))
}

func TestCompactedRevisionsArePurgedInTheBackground(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		n := newNode(t, host.Config{MaintenanceInterval: 5 * time.Millisecond, CompactionAge: time.Nanosecond})
		for i := range 50 {
			n.put(10, "a", fmt.Sprint(i))
		}
		_, err := n.host.Propose(t.Context(), dataShard, "tenant", &internalv1.Command{
			NamespaceId: 10, Epoch: 1,
			Operation: &internalv1.Command_Compact{Compact: &flotillav1.CompactRequest{Revision: 51}},
		})
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			var purged mvcc.Revision
			err := n.host.Read(t.Context(), dataShard, shards.Serializable, func(v *host.View) error {
				_, state, err := v.Namespace(10)
				purged = state.PurgedRevision
				return err
			})
			return err == nil && purged == 51
		}, 10*time.Second, 5*time.Millisecond)
		require.Equal(t, "49", string(n.get(10, "a").GetValue()))
	})
}

func TestLogSizeTriggersCompaction(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{MaintenanceInterval: 5 * time.Millisecond, LogBytesMax: 10_000})
	shortened := func() float64 {
		families, _ := n.metrics.Gather() // a missing metric counts as zero
		var sum float64
		for _, f := range families {
			if f.GetName() == "flotilla_shard_bounded_logs_total" {
				for _, m := range f.GetMetric() {
					sum += m.GetCounter().GetValue()
				}
			}
		}
		return sum
	}
	require.Zero(t, shortened())
	for i := range 20 {
		n.put(10, fmt.Sprint(i), string(make([]byte, 1000)))
	}
	require.Eventually(t, func() bool { return shortened() > 0 }, 10*time.Second, 5*time.Millisecond)
	before := n.hash()
	n.stop()
	n.start()
	require.Equal(t, before, n.hash(), "entries were flushed to the store before they were removed from the log")
}

// Neither the size nor the number of these entries would cause a compaction on a large disk.
func TestLogsAreLimitedToAShareOfASmallDisk(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		n := newNode(t, host.Config{FreeBytes: func() (uint64, error) { return 100 << 20, nil }, ReserveBytes: 32 << 20})
		for range 35 {
			n.put(10, "k", string(make([]byte, 1_000_000)))
		}
		status, _ := n.host.ShardStatus(dataShard)
		require.Eventually(t, func() bool { return n.host.FirstLogIndex(dataShard) > status.Applied-10 }, 10*time.Second, 100*time.Millisecond)
		require.Less(t, n.host.FirstLogIndex(dataShard), status.Applied-3, "a follower may still need the last entries")
	})
}

// TestLogIsCompactedOnRequest compacts a log on request, and then repeats the request although there are no new entries.
func TestLogIsCompactedOnRequest(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	for i := range 300 {
		n.put(10, fmt.Sprint(i), "v")
	}
	before := n.host.Loads()[1]
	done, err := n.host.ShortenLog(t.Context(), dataShard)
	require.NoError(t, err)
	require.GreaterOrEqual(t, done.Durable, before.Applied)
	require.Positive(t, done.Dropped)
	require.Eventually(t, func() bool { return n.host.FirstLogIndex(dataShard) > done.Dropped }, 10*time.Second, time.Millisecond)
	again, err := n.host.ShortenLog(t.Context(), dataShard)
	require.NoError(t, err)
	require.Equal(t, host.Shortened{Replica: 1, Durable: done.Durable}, again)
	_, err = n.host.ShortenLog(t.Context(), 99)
	require.ErrorIs(t, err, shards.ErrShardNotFound)
}

// If Stop runs out of time, it closes the engine while workers are still running. Their calls to the closed engine must be safe.
func TestCallingTheRaftEngineAfterStopIsSafe(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	n.put(1, "a", "1")
	h := n.host
	require.True(t, h.KnowsGroup(dataShard))
	n.stop()
	require.False(t, h.KnowsGroup(dataShard))
}

// A marker is a record that a replica has run on this node. A replica that has this marker but no log is normally reported as damaged. A
// second marker, "distrusted", suppresses that report. If DropReplica is interrupted after it has deleted the log, the "distrusted"
// marker must remain.
func TestDistrustedMarkerRemainsIfDroppingAReplicaIsInterrupted(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		n := newNode(t, host.Config{})
		ctx, cancel := context.WithTimeout(t.Context(), waitMax)
		defer cancel()
		distrusted := "distrusted " + n.markers.key(dataShard, 1)
		n.markers.unmarkErr = context.Canceled
		require.ErrorIs(t, n.host.DropReplica(ctx, dataShard, 1), context.Canceled)
		require.Contains(t, n.markers.known, distrusted)

		n.markers.unmarkErr = nil
		require.NoError(t, n.host.DropReplica(ctx, dataShard, 1))
		require.NotContains(t, n.markers.known, distrusted)
	})
}
