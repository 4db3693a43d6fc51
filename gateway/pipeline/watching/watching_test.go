package watching_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// fleet fakes remote nodes that serve watches under the test's control. The local node has no replica.
type fleet struct {
	mu     sync.Mutex
	hosts  []string
	opened []string
	refuse map[string]error
	// every is a map from each node to all the watch streams that were opened to it. If several streams are opened to a node
	// concurrently, only one stays open.
	every map[string][]*fakeSource
}

func newFleet() *fleet {
	return &fleet{hosts: []string{"n2"}, every: map[string][]*fakeSource{}, refuse: map[string]error{}}
}

func (f *fleet) setHosts(hosts ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hosts = hosts
}

func (f *fleet) Hosts(shards.ShardID) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.hosts
}

func (*fleet) IsNearby(string) bool { return false }

func (*fleet) AsksLocal(shards.ShardID) bool { return false }

func (*fleet) WatchesHere(context.Context, shards.ShardID) (*watch.Hub, error) {
	return nil, errors.New("not used")
}

func (*fleet) Lags(shards.ShardID) retry.Next { return retry.AtOnce }

func (*fleet) TriesAgain(err error) bool { return retry.NotApplied(err) }

func (f *fleet) OpenWatches(_ context.Context, node string, _ watch.Owner, _ time.Duration) (shards.WatchSource, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.opened = append(f.opened, node)
	if err := f.refuse[node]; err != nil {
		return nil, err
	}
	s := &fakeSource{answers: make(chan []watch.Answer, 100), closed: make(chan struct{}), broken: make(chan error, 1), refuse: map[int64]error{}}
	f.every[node] = append(f.every[node], s)
	return s, nil
}

// source returns the most recently opened stream to the given node, skipping streams that have received no request. Such unused streams
// exist because watches that fail over concurrently may each open a stream, and only one stream is kept.
func (f *fleet) source(node string) *fakeSource {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range slices.Backward(f.every[node]) {
		if s.seen() != "" {
			return s
		}
	}
	return nil
}

// fakeSource fakes a watch stream to another node. It records requests, and starts watches immediately at revision 10.
type fakeSource struct {
	answers chan []watch.Answer
	broken  chan error
	closed  chan struct{}
	once    sync.Once

	mu     sync.Mutex
	asked  []string
	refuse map[int64]error
	silent bool
}

func (s *fakeSource) note(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = append(s.asked, fmt.Sprintf(format, args...))
}

func (s *fakeSource) seen() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.asked, ", ")
}

func (s *fakeSource) Begin(shard shards.ShardID, ns tenancy.NamespaceID, spec watch.Spec) error {
	s.note("begin %d of %d on %d from %d", spec.ID, ns, shard, spec.From)
	s.mu.Lock()
	refuse, silent := s.refuse[spec.ID], s.silent
	s.mu.Unlock()
	switch {
	case silent:
	case refuse != nil:
		s.answers <- []watch.Answer{{WatchID: spec.ID, Created: true, Canceled: true, Err: refuse}}
	default:
		s.answers <- []watch.Answer{{WatchID: spec.ID, Created: true, Revision: 10, Latest: 10}}
	}
	return nil
}

func (s *fakeSource) Cancel(id int64) error {
	s.note("cancel %d", id)
	s.answers <- []watch.Answer{{WatchID: id, Canceled: true, Resume: 11}}
	return nil
}

func (s *fakeSource) Progress(id int64) error {
	s.note("progress %d", id)
	return nil
}

func (s *fakeSource) ProgressAll() { s.note("progress of all") }

func (s *fakeSource) Receive() ([]watch.Answer, error) {
	select {
	case answers := <-s.answers:
		return answers, nil
	default:
	}
	select {
	case answers := <-s.answers:
		return answers, nil
	case err := <-s.broken:
		return nil, err
	case <-s.closed:
		return nil, &shards.UnreachableError{Node: "n", Cause: errors.New("closed")}
	}
}

func (s *fakeSource) Close() { s.once.Do(func() { close(s.closed) }) }

// give sends a response with events for the given revisions, optionally marked as a fragment.
func (s *fakeSource) give(id int64, fragment bool, revisions ...mvcc.Revision) {
	a := watch.Answer{WatchID: id, Fragment: fragment, Revision: revisions[len(revisions)-1]}
	for i, r := range revisions {
		a.Events = append(a.Events, watch.EventFrom(&flotillav1.Event{Kv: &flotillav1.KeyValue{
			Key: fmt.Appendf(nil, "%d", i), ModRevision: uint64(r),
		}}))
	}
	s.answers <- []watch.Answer{a}
}

// breaks makes the watch stream fail, as if its node had died.
func (s *fakeSource) breaks() {
	s.broken <- &shards.UnreachableError{Node: "n", Cause: errors.New("broken")}
}

// told waits for the caller's next responses, and returns them as text.
func told(t *testing.T, w *caller) string {
	t.Helper()
	answers, err := w.Next(t.Context(), nil)
	require.NoError(t, err)
	var lines []string
	for _, a := range answers {
		line := fmt.Sprint(a.WatchID)
		switch {
		case a.Created && a.Canceled:
			line += " refused"
		case a.Created:
			line += " created"
		case a.Canceled:
			line += fmt.Sprintf(" canceled at %d", a.Resume)
		case a.All:
			line = "all"
		}
		if a.Err != nil {
			line += fmt.Sprintf(" (%v)", a.Err)
		}
		for _, e := range a.Events {
			line += fmt.Sprintf(" %d", e.Revision)
		}
		if a.Fragment {
			line += "-"
		}
		if a.IsProgress() {
			line += fmt.Sprintf(" at %d", a.Revision)
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "; ")
}

func silent(t *testing.T, w *caller) {
	t.Helper()
	synctest.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	answers, err := w.Next(ctx, nil)
	require.ErrorIs(t, err, context.Canceled)
	require.Empty(t, answers)
}

func unreachable() error { return &shards.UnreachableError{Node: "x", Cause: errors.New("refused")} }

// place returns the location of the test namespace.
func place() watching.Place {
	return watching.Place{Shard: 2, Owner: watch.Owner{Tenant: "t", Namespace: 1024}}
}

// caller holds one client's watches, inside a synctest bubble.
type caller struct {
	*watching.Watches
	t     *testing.T
	fleet *fleet
}

func (f *fleet) caller(t *testing.T, cfg watch.StreamConfig) *caller {
	t.Helper()
	return &caller{watching.NewNodes(f, f).NewWatches(t.Context(), cfg), t, f}
}

func (c *caller) begin(id int64, from mvcc.Revision) error {
	return c.Begin(c.t.Context(), place(), watch.Spec{ID: id, From: from})
}

func watchTest(t *testing.T, test func(w *caller)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		w := f.caller(t, watch.StreamConfig{})
		test(w)
		w.Close()
	})
}

// A watch gets periodic heartbeat messages, even if another node serves it.
func TestRemoteWatchGetsHeartbeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		for unasked, want := range map[bool]string{true: ", progress 1", false: ""} {
			w := f.caller(t, watch.StreamConfig{SilenceMax: watch.SilenceMax, Unasked: unasked})
			require.NoError(t, w.begin(0, 0))
			require.Equal(t, "1 created", told(t, w))
			listening, cancel := context.WithTimeout(t.Context(), watch.SilenceMax+time.Second)
			_, err := w.Next(listening, nil)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			synctest.Wait()
			require.Equal(t, "begin 1 of 1024 on 2 from 0"+want, f.source("n2").seen())
			cancel()
			w.Close()
		}
	})
}

func TestRemoteWatch(t *testing.T) {
	watchTest(t, func(w *caller) {
		t, f := w.t, w.fleet
		require.NoError(t, w.begin(0, 0))
		require.NoError(t, w.begin(7, 5))
		n2 := f.source("n2")
		require.Equal(t, []string{"n2"}, f.opened, "one stream for both")
		require.Equal(t, "begin 1 of 1024 on 2 from 0, begin 7 of 1024 on 2 from 5", n2.seen())
		require.Equal(t, "1 created; 7 created", told(t, w))
		require.Equal(t, 2, w.Len())
		n2.give(1, false, 11, 12)
		synctest.Wait()
		require.Equal(t, "1 11 12", told(t, w))
		w.Progress(7)
		w.Progress(0)
		n2.answers <- []watch.Answer{{WatchID: 7, Revision: 12}, {All: true, Revision: 12}}
		synctest.Wait()
		require.Equal(t, "7 at 12; all at 12", told(t, w))
		w.Cancel(7)
		synctest.Wait()
		require.Equal(t, "7 canceled at 11", told(t, w))
		w.Cancel(7)
		require.Contains(t, told(t, w), "no watch with this ID")
		require.Equal(t, "begin 1 of 1024 on 2 from 0, begin 7 of 1024 on 2 from 5, progress 7, progress of all, cancel 7", n2.seen())
		w.End(errors.New("over"))
		require.Equal(t, "1 canceled at 13 (over)", told(t, w))
	})
}

func TestRejectedRemoteWatch(t *testing.T) {
	watchTest(t, func(w *caller) {
		t, f := w.t, w.fleet
		require.NoError(t, w.begin(1, 0))
		told(t, w)
		refused := &tenancy.QuotaError{Limit: "watches_max"}
		f.source("n2").refuse[2] = refused
		require.ErrorIs(t, w.begin(2, 0), refused)
		require.ErrorIs(t, w.begin(1, 0), watch.ErrWatchIDInUse)
		require.Equal(t, 1, w.Len())
		w.Refuse(2, w.begin(2, 0))
		require.Equal(t, "2 refused (the limit watches_max of 0 is reached)", told(t, w))
	})
}

// If one node cannot serve a watch, it starts on another node.
func TestWatchStartsOnAnAvailableNode(t *testing.T) {
	watchTest(t, func(w *caller) {
		t, f := w.t, w.fleet
		f.setHosts("n2", "n3", "n4")
		f.refuse["n2"], f.refuse["n4"] = unreachable(), unreachable()
		require.NoError(t, w.begin(0, 0))
		require.NotNil(t, f.source("n3"))
		require.Equal(t, "1 created", told(t, w))
		f.source("n3").refuse[2] = &shards.NotLeaderError{}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var noLeader *shards.NotLeaderError
		var gone *shards.UnreachableError
		err := w.Begin(short, place(), watch.Spec{})
		require.True(t, errors.As(err, &noLeader) || errors.As(err, &gone), "%v", err)
		require.Equal(t, 1, w.Len())
	})
}

// The loss of the serving node is invisible to the watch's client.
func TestWatchFailsOver(t *testing.T) {
	watchTest(t, func(w *caller) {
		t, f := w.t, w.fleet
		require.NoError(t, w.begin(0, 0))
		require.NoError(t, w.begin(0, 5))
		told(t, w)
		n2 := f.source("n2")
		n2.give(1, false, 11, 14)
		synctest.Wait()
		require.Equal(t, "1 11 14", told(t, w))
		w.Progress(2)
		f.setHosts("n3")
		n2.breaks()
		synctest.Wait()
		n3 := f.source("n3")
		require.Contains(t, n3.seen(), "begin 1 of 1024 on 2 from 15")
		require.Contains(t, n3.seen(), "begin 2 of 1024 on 2 from 5")
		require.Contains(t, n3.seen(), "progress 2", "the pending progress request is sent again")
		silent(t, w)
		n3.give(1, false, 15)
		synctest.Wait()
		require.Equal(t, "1 15", told(t, w))

		// A watch also fails over if a node cancels it during shutdown. The watch resumes at the revision that this node reported.
		f.setHosts("n4")
		n3.answers <- []watch.Answer{{WatchID: 1, Canceled: true, Err: shards.ErrStopping, Resume: 20}}
		synctest.Wait()
		require.Equal(t, "begin 1 of 1024 on 2 from 20", f.source("n4").seen())
		silent(t, w)
		// A watch does not fail over after a permanent error.
		f.source("n4").answers <- []watch.Answer{{WatchID: 1, Canceled: true, Err: &mvcc.CompactedError{CompactRevision: 20}}}
		synctest.Wait()
		require.Contains(t, told(t, w), "compacted")
		require.Equal(t, 1, w.Len())
	})
}

// If a revision was partly delivered, only the remainder is delivered after a failover.
func TestPartlyDeliveredRevisionIsCompletedAfterFailover(t *testing.T) {
	watchTest(t, func(w *caller) {
		t, f := w.t, w.fleet
		require.NoError(t, w.begin(1, 0))
		told(t, w)
		n2 := f.source("n2")
		n2.give(1, true, 11, 12, 12)
		synctest.Wait()
		require.Equal(t, "1 11 12 12-", told(t, w))
		n2.give(1, true, 12)
		synctest.Wait()
		require.Equal(t, "1 12-", told(t, w))
		f.setHosts("n3")
		n2.breaks()
		synctest.Wait()
		n3 := f.source("n3")
		require.Equal(t, "begin 1 of 1024 on 2 from 12", n3.seen())
		n3.give(1, true, 12, 12)
		n3.give(1, true, 12, 12)
		synctest.Wait()
		require.Equal(t, "1 12-", told(t, w), "three events of revision 12 were already delivered")
		f.setHosts("n4")
		n3.breaks()
		synctest.Wait()
		n4 := f.source("n4")
		n4.give(1, true, 12, 12, 12, 12)
		n4.give(1, false, 12, 13)
		synctest.Wait()
		require.Equal(t, "1 12 13", told(t, w), "four events of revision 12 were already delivered")
	})
}

func TestWatchIsCanceledIfThereIsNoNodeToFailOverTo(t *testing.T) {
	watchTest(t, func(w *caller) {
		t, f := w.t, w.fleet
		require.NoError(t, w.begin(1, 5))
		told(t, w)
		f.source("n2").give(1, false, 8)
		synctest.Wait()
		told(t, w)
		f.setHosts("n3")
		f.refuse["n3"] = unreachable()
		f.source("n2").breaks()
		start := time.Now()
		require.Contains(t, told(t, w), "1 canceled at 9 (node x cannot be reached")
		require.Greater(t, time.Since(start), 25*time.Second)
		require.Zero(t, w.Len())
	})
}

// A watch can be cancelled while no node is serving it.
func TestWatchCanBeCanceledDuringFailover(t *testing.T) {
	watchTest(t, func(w *caller) {
		t, f := w.t, w.fleet
		require.NoError(t, w.begin(1, 5))
		require.NoError(t, w.begin(2, 5))
		told(t, w)
		f.setHosts()
		f.source("n2").breaks()
		synctest.Wait()
		w.Cancel(1)
		require.Equal(t, "1 canceled at 5", told(t, w))
		f.setHosts("n3")
		time.Sleep(time.Second) //nolint:forbidigo // the bubble's time
		require.Equal(t, "begin 2 of 1024 on 2 from 5", f.source("n3").seen())
		require.NoError(t, w.begin(1, 0), "its id is free")
		require.Equal(t, "1 created", told(t, w))
	})
}

// If a node does not respond in time, all its watches move to another node.
func TestWatchesFailOverFromAnUnresponsiveNode(t *testing.T) {
	watchTest(t, func(w *caller) {
		t, f := w.t, w.fleet
		require.NoError(t, w.begin(1, 5))
		told(t, w)
		n2 := f.source("n2")
		n2.mu.Lock()
		n2.silent = true
		n2.mu.Unlock()
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var gone *shards.UnreachableError
		require.ErrorAs(t, w.Begin(short, place(), watch.Spec{ID: 2}), &gone)
		synctest.Wait()
		require.NotSame(t, n2, f.source("n2"), "the other watch restarts on a new stream")
		require.Equal(t, "begin 1 of 1024 on 2 from 5", f.source("n2").seen())
		silent(t, w)
	})
}
