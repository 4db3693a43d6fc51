package route_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// fleet fakes the nodes n1, n2 and so on, as seen by the router on n1. By default, every node has a replica of every shard.
type fleet struct {
	mu sync.Mutex
	// asked records each attempt as an operation and a node, such as "put n2".
	asked []string
	hosts []string
	// leader is the actual leader. The field called named is the node that other nodes return as a leader hint, if any.
	leader, named string
	// believed is the leader according to the local replica.
	believed string
	// here reports whether this node has a replica.
	here bool
	// fail injects an error per node.
	fail map[string]func() error
	// read is an optional function that returns the error for a single read.
	read func() error
	// applied counts the applied commands by request ID.
	applied map[string]int
	// If the behind field is true, the local replica never catches up. The slow field is how long catching up takes.
	behind bool
	slow   time.Duration
	// roundTrip is the network round trip between the replicas.
	roundTrip time.Duration
}

func newFleet() *fleet {
	return &fleet{
		hosts: []string{"n1", "n2", "n3"}, leader: "n2", named: "n2", believed: "n2", here: true,
		fail: map[string]func() error{}, applied: map[string]int{},
	}
}

func (f *fleet) router() *route.Router {
	return route.NewRouter(route.RouterConfig{NodeID: "n1", Local: localNode{f}, Remote: otherNodes{f}, Directory: f})
}

func (*fleet) IsNearby(string) bool { return false }

func (f *fleet) Hosts(shards.ShardID) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.hosts)
}

func (f *fleet) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fleet) attempts() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.asked)
}

// submit simulates one attempt on a node.
func (f *fleet) submit(node string, call *shards.Call) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.asked = append(f.asked, "put "+node)
	call.Take()
	result := machine.Result{Response: &flotillav1.PutResponse{Revision: 9}}
	fail := f.fail[node]
	switch {
	case fail != nil:
		result.Err = fail()
	case node != f.leader:
		result = machine.Result{Err: &shards.NotLeaderError{Shard: 2, Leader: 1, Node: f.named}}
	}
	if result.Err == nil || errors.Is(result.Err, shards.ErrOutcomeUnknown) {
		var c internalv1.Command
		if err := proto.Unmarshal(call.Command, &c); err != nil {
			return err
		}
		if id := c.GetPut().GetRequestId(); id == "" || f.applied[id] == 0 {
			f.applied[id]++
		}
	}
	go call.Done(result)
	return nil
}

func (f *fleet) query(ctx context.Context, node string, b *shards.QueryBatch) error {
	f.mu.Lock()
	f.asked = append(f.asked, "get "+node)
	fail, behind, slow := f.fail[node], f.behind && node == "n1" && b.Consistency == shards.Linearizable, f.slow
	f.mu.Unlock()
	if node == "n1" {
		time.Sleep(slow) //nolint:forbidigo // the bubble's time
		b.Times.Current += slow
	}
	if behind {
		<-ctx.Done()
		return fmt.Errorf("wait to be current: %w", context.Cause(ctx))
	}
	if fail != nil {
		return fail()
	}
	if b.Begin != nil {
		end, err := b.Begin(ctx)
		if err != nil {
			return err
		}
		defer end()
	}
	for i := range b.Queries {
		if b.Answered(i) {
			continue
		}
		var err error
		if f.read != nil {
			err = f.read()
		}
		b.Answer(i, &flotillav1.GetResponse{Revision: 9}, err)
	}
	return nil
}

// localNode fakes the local node, n1.
type localNode struct{ *fleet }

func (localNode) LeadsQuorum(shards.ShardID) bool                    { return false }
func (localNode) OverlapInterval(shards.ShardID) time.Duration       { return 0 }
func (localNode) WatchUsage(tenancy.TenantID) (watches, streams int) { return 0, 0 }

func (l localNode) Submit(_ shards.ShardID, call *shards.Call) error {
	l.mu.Lock()
	leads, named := l.leader == "n1", l.named
	l.mu.Unlock()
	if !leads {
		l.set(func() { l.asked = append(l.asked, "put n1") })
		return &shards.NotLeaderError{Shard: 2, Node: named}
	}
	return l.submit("n1", call)
}

func (l localNode) QueryBatch(ctx context.Context, _ shards.ShardID, b *shards.QueryBatch) error {
	return l.query(ctx, "n1", b)
}

func (localNode) Await(id shards.ShardID, w *shards.Wait) error { return shards.None{}.Await(id, w) }

func (l localNode) Watches(context.Context, shards.ShardID, time.Duration) (*watch.Hub, error) {
	return nil, fmt.Errorf("shard 2: %w", shards.ErrShardNotFound)
}

func (l localNode) HasReplica(shards.ShardID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.here
}

func (l localNode) Leader(shards.ShardID) (node string, term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.here {
		return "", 0
	}
	return l.believed, 1
}

func (l localNode) Presentable(shards.ShardID) bool { return true }

func (l localNode) RoundTrip(shards.ShardID) time.Duration { return l.roundTrip }

// otherNodes fakes all nodes except n1.
type otherNodes struct{ *fleet }

func (o otherNodes) Submit(node string, _ shards.ShardID, call *shards.Call, _ string) error {
	return o.submit(node, call)
}

func (o otherNodes) QueryBatch(ctx context.Context, node string, _ shards.ShardID, b *shards.QueryBatch) error {
	return o.query(ctx, node, b)
}

func (otherNodes) Await(_ string, id shards.ShardID, w *shards.Wait, _ string) error {
	return shards.None{}.Await(id, w)
}

func (o otherNodes) OpenWatches(context.Context, string, watch.Owner, time.Duration) (shards.WatchSource, error) {
	return nil, errors.New("not used")
}

func putOf(requestID string) *internalv1.Command {
	return &internalv1.Command{Operation: &internalv1.Command_Put{
		Put: &flotillav1.PutRequest{Key: []byte("a"), RequestId: requestID},
	}}
}

func unreachable() error { return &shards.UnreachableError{Node: "x", Cause: errors.New("refused")} }

func TestCommandsFindTheLeader(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prepare func(f *fleet)
		want    []string
	}{
		"as reported by the local replica": {func(*fleet) {}, []string{"put n2"}},
		"on the local node":                {func(f *fleet) { f.leader, f.believed = "n1", "n1" }, []string{"put n1"}},
		"by a hint from a follower": {
			func(f *fleet) { f.leader, f.named = "n3", "n3" }, []string{"put n2", "put n3"},
		},
		"without a replica here, by asking in turn": {
			func(f *fleet) { f.here, f.hosts, f.leader, f.named = false, []string{"n4", "n5", "n6"}, "n6", "" },
			[]string{"put n4", "put n5", "put n6"},
		},
		"without a replica here, by a hint": {
			func(f *fleet) { f.here, f.hosts, f.leader, f.named = false, []string{"n4", "n5", "n6"}, "n6", "n6" },
			[]string{"put n4", "put n6"},
		},
		"when the presumed leader is unreachable": {
			func(f *fleet) { f.fail["n2"], f.leader = unreachable, "n3" }, []string{"put n2", "put n3"},
		},
		"when its replica was moved away": {
			func(f *fleet) {
				f.fail["n2"] = func() error { return fmt.Errorf("shard 2: %w", shards.ErrShardNotFound) }
				f.leader = "n3"
			}, []string{"put n2", "put n3"},
		},
		"when it stops": {
			func(f *fleet) { f.fail["n2"], f.leader = func() error { return shards.ErrStopping }, "n3" }, []string{"put n2", "put n3"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFleet()
				c.prepare(f)
				r := f.router()
				start := time.Now()
				_, err := r.Propose(t.Context(), 2, "t", putOf(""))
				require.NoError(t, err)
				require.Equal(t, c.want, f.attempts())
				require.Zero(t, time.Since(start), "a hint is followed at once")
				_, err = r.Propose(t.Context(), 2, "t", putOf(""))
				require.NoError(t, err)
				require.Equal(t, append(slices.Clone(c.want), c.want[len(c.want)-1]), f.attempts(), "the router remembers the leader")
			})
		})
	}
}

func TestStaleLeaderHintsAreReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		r := f.router()
		for _, leader := range []string{"n3", "n1", "n2", "n3", "n2"} {
			f.set(func() { f.leader, f.named = leader, leader }) // the local replica still considers n2 the leader
			_, err := r.Propose(t.Context(), 2, "t", putOf(""))
			require.NoError(t, err)
		}
		require.LessOrEqual(t, len(f.attempts()), 10)
	})
}

// A cluster's first node cannot look up other replicas until it has written the cluster topology (the directory). It must therefore keep
// retrying its local replica.
func TestCommandIsRetriedOnTheOnlyKnownReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.hosts, f.leader, f.named, f.believed = nil, "n1", "", "n1"
		f.fail["n1"] = func() error {
			delete(f.fail, "n1")
			return &shards.NotLeaderError{Shard: 2} // the replica is not ready to lead yet
		}
		_, err := f.router().Propose(t.Context(), 2, "t", putOf(""))
		require.NoError(t, err)
		require.Equal(t, []string{"put n1", "put n1"}, f.attempts())
	})
}

// While a shard has no leader, a command is retried until the caller's deadline. There is no limit on the number of attempts.
func TestShardWithoutALeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.leader, f.named = "", ""
		r := f.router()
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := r.Propose(ctx, 2, "t", putOf("r"))
		var noLeader *shards.NotLeaderError
		require.ErrorAs(t, err, &noLeader, "the error shows that the command was not applied")
		require.LessOrEqual(t, time.Since(start), 3*time.Second)
		require.Greater(t, time.Since(start), 2*time.Second)
		require.Less(t, len(f.attempts()), 200)
		require.Greater(t, len(f.attempts()), 20)

		go func() {
			time.Sleep(500 * time.Millisecond) //nolint:forbidigo // the bubble's time
			f.set(func() { f.leader = "n3" })
		}()
		start = time.Now()
		_, err = r.Propose(t.Context(), 2, "t", putOf(""))
		require.NoError(t, err)
		require.Less(t, time.Since(start), time.Second, "the router finds the new leader quickly")
	})
}

func TestRetryRules(t *testing.T) {
	t.Parallel()
	unknown := fmt.Errorf("%w: the stream broke", shards.ErrOutcomeUnknown)
	for name, c := range map[string]struct {
		command *internalv1.Command
		fail    error
		again   bool
	}{
		"unknown outcome":                 {putOf(""), unknown, false},
		"unknown outcome with request id": {putOf("r"), unknown, true},
		"unknown outcome of a renewal": {&internalv1.Command{Operation: &internalv1.Command_KeepAlive{
			KeepAlive: &flotillav1.KeepAliveRequest{Ids: []int64{1}},
		}}, unknown, true},
		"unknown outcome of a grant": {&internalv1.Command{Operation: &internalv1.Command_GrantLease{
			GrantLease: &internalv1.GrantLease{Request: &flotillav1.GrantLeaseRequest{}},
		}}, unknown, false},
		"unknown outcome of a grant with request id": {&internalv1.Command{Operation: &internalv1.Command_GrantLease{
			GrantLease: &internalv1.GrantLease{Request: &flotillav1.GrantLeaseRequest{RequestId: "r"}},
		}}, unknown, true},
		"not the leader":      {putOf(""), &shards.NotLeaderError{}, true},
		"unreachable":         {putOf(""), unreachable(), true},
		"busy":                {putOf("r"), &shards.BusyError{}, false},
		"full disk":           {putOf("r"), shards.ErrDiskFull, false},
		"a refusal":           {putOf("r"), mvcc.ErrKeyExists, false},
		"a level":             {putOf("r"), &shards.LevelError{Needs: machine.Level + 1, Has: 1}, false},
		"a fault of the node": {putOf("r"), errors.New("broken"), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFleet()
				failed := false
				f.fail["n2"] = func() error {
					if failed {
						f.fail["n2"] = nil
						f.named = "n2"
						return &shards.NotLeaderError{}
					}
					failed = true
					return c.fail
				}
				f.leader = "n3"
				_, err := f.router().Propose(t.Context(), 2, "t", c.command)
				if !c.again {
					require.ErrorIs(t, err, c.fail)
					require.Len(t, f.attempts(), 1)
					return
				}
				require.NoError(t, err)
				require.Greater(t, len(f.attempts()), 1)
				if c.command.GetPut() != nil {
					require.Equal(t, 1, f.applied[c.command.GetPut().GetRequestId()])
				}
			})
		})
	}
}

// If one attempt of a write has an unknown outcome, the write's outcome stays unknown, even if later attempts are rejected.
func TestWriteOutcomeStaysUnknownAfterLaterRejections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		first := true
		f.fail["n2"] = func() error {
			if first {
				first = false
				return shards.ErrOutcomeUnknown
			}
			return unreachable()
		}
		f.leader, f.named = "", ""
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := f.router().Propose(ctx, 2, "t", putOf("r"))
		require.ErrorIs(t, err, shards.ErrOutcomeUnknown)
		require.Greater(t, len(f.attempts()), 3)
	})
}

// Calls that wait for a leaderless shard do not block other shards.
func TestLeaderlessShardDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.leader, f.named = "", ""
		r := f.router()
		var stuck sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for range 1000 {
			stuck.Go(func() {
				_, err := r.Propose(ctx, 2, "t", putOf(""))
				require.Error(t, err)
			})
		}
		synctest.Wait()
		start := time.Now()
		require.NoError(t, getOne(t.Context(), r, shards.Linearizable))
		f.set(func() { f.leader = "n2" })
		_, err := r.Propose(t.Context(), 3, "t", putOf(""))
		require.NoError(t, err)
		require.Zero(t, time.Since(start))
		f.set(func() { f.leader = "" })
		cancel()
		stuck.Wait()
	})
}

// A standalone node also retries, but only locally.
func TestStandaloneNodeRetriesLocally(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.leader = "n1"
		tries := 0
		f.fail["n1"] = func() error {
			if tries++; tries < 5 {
				return &shards.NotLeaderError{}
			}
			return nil
		}
		r := route.NewRouter(route.RouterConfig{NodeID: "n1", Local: localNode{f}})
		_, err := r.Propose(t.Context(), 2, "t", putOf(""))
		require.NoError(t, err)
		require.Equal(t, 5, tries)
		f.set(func() { f.fail["n1"] = func() error { return shards.ErrStopping } })
		start := time.Now()
		_, err = r.Propose(t.Context(), 2, "t", putOf(""))
		require.ErrorIs(t, err, shards.ErrStopping)
		require.Zero(t, time.Since(start))
	})
}
