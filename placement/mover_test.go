package placement

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// moverBench is a test fixture: a catalog with two data shards, one of which has the namespace "live".
type moverBench struct {
	t    *testing.T
	host *catalogtest.Host
	*catalog.Catalog
	now time.Time
}

func newMoverBench(t *testing.T) *moverBench {
	t.Helper()
	host := shardstest.Start(t, prometheus.NewRegistry(), 2, 3)
	shardstest.RaiseLevel(t, host, 2, 3)
	return newMoverBenchOn(t, host)
}

func newMoverBenchOn(t *testing.T, h *host.Host) *moverBench {
	t.Helper()
	b := &moverBench{t: t, host: catalogtest.NewHost(h), now: time.Now()}
	catalogtest.New(t, b.host, 2, 3)
	var err error
	b.Catalog, err = catalog.New(b.host, cluster.NewDirectory(""), catalog.Config{}, func() time.Time { return b.now }, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, b.CreateTenant(t.Context(), "acme"))
	_, err = b.CreateNamespaces(t.Context(), "acme", []string{"live"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	return b
}

// write writes a key, using the namespace's current route.
func (b *moverBench) write(key string) {
	b.t.Helper()
	b.forget()
	route, err := b.Route(b.t.Context(), "acme", "live")
	require.NoError(b.t, err)
	_, err = b.host.Propose(b.t.Context(), route.Shard, "acme", &internalv1.Command{
		NamespaceId: uint64(route.Namespace), Epoch: route.Epoch, Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: []byte(key)}},
	})
	require.NoError(b.t, err)
}

// forget evicts the namespace's cached route.
func (b *moverBench) forget() { b.Forget("acme", "live", namespaces.Route{}) }

func (b *moverBench) count() uint64 {
	b.t.Helper()
	route, err := b.Route(b.t.Context(), "acme", "live")
	require.NoError(b.t, err)
	response, err := b.host.Query(b.t.Context(), route.Shard, route.Namespace, shards.Linearizable, &flotillav1.RangeRequest{CountOnly: true})
	require.NoError(b.t, err)
	counted, ok := response.(*flotillav1.RangeResponse)
	require.True(b.t, ok)
	return counted.GetCount()
}

type leads string

func (l leads) Leader(shards.ShardID) (string, uint64) { return string(l), 1 }

// turn processes each pending namespace move once, with a new Mover, and returns the number of moves that it found.
func (b *moverBench) turn(moves Moves) int {
	b.t.Helper()
	list, err := b.Moves(b.t.Context())
	require.NoError(b.t, err)
	for _, move := range list {
		NewMover("here", leads("here"), moves, nil, func() time.Time { return b.now }, slog.New(slog.DiscardHandler)).work(b.t.Context(), &move)
	}
	return len(list)
}

type steps = Moves // an alias, so that the embedded field does not clash with the method Moves

// dying simulates a namespace mover that crashes during one of its calls to the catalog. The field named last is the number of that call.
// The crash happens either before the call takes effect, or before its response arrives.
type dying struct {
	steps
	calls, last int
	done        bool // whether the call during which the mover crashes still takes effect
}

var errDied = errors.New("it has died")

func live[T any](d *dying, do func() (T, error)) (answer T, err error) {
	d.calls++
	if d.calls < d.last {
		return do()
	}
	if d.calls == d.last && d.done {
		_, _ = do()
	}
	return answer, errDied
}

func (d *dying) PrepareMove(ctx context.Context, m *namespaces.Move) (func(context.Context) error, error) {
	finish, err := live(d, func() (func(context.Context) error, error) { return d.steps.PrepareMove(ctx, m) })
	return func(ctx context.Context) error {
		_, err := live(d, func() (struct{}, error) { return struct{}{}, finish(ctx) })
		return err
	}, err
}

func (*dying) LetStay(context.Context, *namespaces.Move, uint32) error { return errDied }

func (*dying) GiveMoveUp(context.Context, *namespaces.Move, string) error { return errDied }

func (d *dying) EndMove(ctx context.Context, m *namespaces.Move, text string) error {
	_, err := live(d, func() (struct{}, error) { return struct{}{}, d.steps.EndMove(ctx, m, text) })
	return err
}

func (d *dying) TakeMoveStep(ctx context.Context, at namespaces.Route, step *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error) {
	return live(d, func() (*internalv1.MoveNamespaceResponse, error) { return d.steps.TakeMoveStep(ctx, at, step) })
}

func (d *dying) Export(ctx context.Context, at namespaces.Route, req *internalv1.ExportNamespace) (*internalv1.ExportNamespaceResponse, error) {
	return live(d, func() (*internalv1.ExportNamespaceResponse, error) { return d.steps.Export(ctx, at, req) })
}

func (d *dying) DropMoved(ctx context.Context, at namespaces.Route, rowsMax uint32) (bool, error) {
	return live(d, func() (bool, error) { return d.steps.DropMoved(ctx, at, rowsMax) })
}

// A new mover completes a move after its predecessor has crashed at any step, whether or not that step took effect.
func TestNamespaceMovesAreResumedAfterACrash(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	keys := uint64(0)
	shard := shards.ShardID(2)
	if route, err := b.Route(t.Context(), "acme", "live"); err == nil {
		shard = route.Shard
	}

	for last, done := 1, false; ; done = !done {
		keys++
		b.write(fmt.Sprint("key ", keys))
		shard = 5 - shard
		require.NoError(t, b.BeginMove(t.Context(), "acme", "live", shard, ""))
		dies := &dying{steps: b.Catalog, last: last, done: done}
		b.turn(dies)
		for b.turn(b.Catalog) > 0 {
		}
		b.forget()
		route, err := b.Route(t.Context(), "acme", "live")
		require.NoError(t, err)
		require.Equal(t, shard, route.Shard, "after step %d", last)
		require.Equal(t, keys, b.count(), "after step %d", last)
		if dies.calls < last {
			break
		}
		if done {
			last++
		}
	}
	require.Greater(t, keys, uint64(15))
}

// Invalid moves are rejected with a reason. A move that is canceled or times out leaves the namespace in place. A namespace that
// is deleted during a move leaves no data on either shard.
func TestRejectedAndAbortedMoves(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	ctx := t.Context()
	b.write("key")
	route, err := b.Route(ctx, "acme", "live")
	require.NoError(t, err)
	to := 5 - route.Shard
	for want, err := range map[string]error{
		"there is no data shard 9":            b.BeginMove(ctx, "acme", "live", 9, ""),
		"it is already on shard":              b.BeginMove(ctx, "acme", "live", route.Shard, ""),
		"the namespace does not exist":        b.BeginMove(ctx, "acme", "other", to, ""),
		"is not moving, or has already moved": b.CancelMove(ctx, "acme", "live"),
	} {
		require.ErrorContains(t, err, want)
	}
	require.NoError(t, b.BeginMove(ctx, "acme", "live", to, ""))

	err = b.BeginMove(ctx, "acme", "live", to, "")
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "it is moving to shard")
	b.turn(&dying{steps: b.Catalog, last: 6}) // crash after copying part of the namespace
	require.NoError(t, b.CancelMove(ctx, "acme", "live"))

	for b.turn(b.Catalog) > 0 {
	}
	b.write("another")
	require.EqualValues(t, 2, b.count())
	stayed, err := b.Route(ctx, "acme", "live")
	require.NoError(t, err)
	require.Equal(t, route.Shard, stayed.Shard)

	require.NoError(t, b.BeginMove(ctx, "acme", "live", to, ""))
	b.now = b.now.Add(2 * time.Hour)
	for b.turn(b.Catalog) > 0 {
	}
	steps, _, err := b.Steps(ctx)
	require.NoError(t, err)
	require.Contains(t, steps[0].GetText(), "the move timed out")

	require.NoError(t, b.BeginMove(ctx, "acme", "live", to, ""))
	b.turn(&dying{steps: b.Catalog, last: 7})
	require.NoError(t, b.DeleteNamespaces(ctx, "acme", []string{"live"}))
	require.Zero(t, b.turn(b.Catalog))
	for range 2 { // once for the source shard and once for the target
		purges, err := b.Purges(ctx, 10)
		require.NoError(t, err)
		require.Len(t, purges, 1)
		for more := true; more; {
			more, err = b.DropSlice(ctx, purges[0], 100)
			require.NoError(t, err)
		}
		require.NoError(t, b.Purged(ctx, purges[0]))
	}

	purges, err := b.Purges(ctx, 10)
	require.NoError(t, err)
	require.Empty(t, purges)
	for _, id := range []shards.ShardID{2, 3} {
		_, err := b.host.Query(ctx, id, route.Namespace, shards.Linearizable, &flotillav1.RangeRequest{CountOnly: true})
		require.ErrorAs(t, err, new(*machine.WrongEpochError))
	}
}

// stuck is a fake catalog with three pending moves. Two of them go to a shard that does not respond.
type stuck struct {
	steps
	sound func()
}

func (*stuck) Moves(context.Context) (list []namespaces.Move, err error) {
	for id, to := range []uint64{9, 9, 3} {
		list = append(list, namespaces.Move{Namespace: tenancy.NamespaceID(id + 1), Record: &internalv1.NamespaceMoveRecord{
			ToShardId: to, Epoch: 1, State: internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_COPYING,
			UntilMs: uint64(time.Now().Add(time.Hour).UnixMilli()),
		}})
	}
	return list, nil
}

func (s *stuck) TakeMoveStep(ctx context.Context, at namespaces.Route, _ *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error) {
	if at.Namespace == 3 {
		s.sound()
		return nil, errDied
	}
	<-ctx.Done()
	return nil, context.Cause(ctx)
}

func (*stuck) Removals(context.Context) ([]namespaces.Removal, error) { return nil, nil }

// Moves to an unresponsive shard do not starve other moves.
func TestStuckMovesDoNotBlockOtherMoves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, stop := context.WithCancel(t.Context())
		m := NewMover("here", leads("here"), &stuck{sound: stop}, nil, time.Now, slog.New(slog.DiscardHandler))
		require.NoError(t, m.Run(ctx))
		require.Less(t, time.Since(began), 2*stepTimeout)
	})
}

// The mover starts the next moves without waiting for its polling interval (moverEvery). Otherwise, emptying a shard of 250,000
// namespaces would take most of a day.
func TestShardIsEmptiedWithoutWaitingBetweenMoves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, stop := context.WithCancel(t.Context())
		s := &sparse{left: 200, emptied: stop, going: make(map[tenancy.NamespaceID]bool)}
		require.NoError(t, NewMover("here", leads("here"), s, nil, time.Now, slog.New(slog.DiscardHandler)).Run(ctx))
		require.Less(t, time.Since(began), 20*moverEvery)
	})
}

// sparse is a fake catalog with a shard that is being removed. When all namespaces are listed, only every second page contains a
// namespace of that shard. Moves complete instantly.
type sparse struct {
	steps
	emptied func()

	mu          sync.Mutex
	left, pages uint64
	going       map[tenancy.NamespaceID]bool
}

func (s *sparse) Moves(context.Context) (list []namespaces.Move, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.going {
		list = append(list, namespaces.Move{Namespace: id, Record: &internalv1.NamespaceMoveRecord{State: internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_MOVED}})
	}
	return list, nil
}

func (*sparse) TakeMoveStep(context.Context, namespaces.Route, *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error) {
	return &internalv1.MoveNamespaceResponse{}, nil
}

func (s *sparse) EndMove(_ context.Context, m *namespaces.Move, _ string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.going, m.Namespace)
	return nil
}

func (*sparse) Records(context.Context) (*cluster.Records, error) { return &cluster.Records{}, nil }

func (s *sparse) Removals(context.Context) ([]namespaces.Removal, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return []namespaces.Removal{{Shard: 2, Record: &internalv1.ShardRecord{Namespaces: s.left + uint64(len(s.going))}}}, nil
}

func (s *sparse) EmptyShard(context.Context, shards.ShardID, string, int) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.left == 0 {
		return "", nil
	}
	if s.pages++; s.pages%2 == 0 {
		s.going[tenancy.NamespaceID(s.left)] = true
		s.left--
	}
	return fmt.Sprint(s.pages), nil
}

func (s *sparse) DropShard(context.Context, shards.ShardID) (bool, error) {
	s.emptied()
	return true, nil
}

// noCutover lets a mover copy a namespace, but not complete the move.
type noCutover struct{ steps }

func (noCutover) PrepareMove(context.Context, *namespaces.Move) (func(context.Context) error, error) {
	return nil, errDied
}

func TestMoveProgressCountsHistory(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	for range 2 * partBytes / 1000 { // progress is saved between parts
		b.write(strings.Repeat("k", 1000))
	}
	route, err := b.Route(t.Context(), "acme", "live")
	require.NoError(t, err)
	require.NoError(t, b.BeginMove(t.Context(), "acme", "live", 5-route.Shard, ""))
	b.turn(noCutover{b.Catalog})
	moves, err := b.Moves(t.Context())
	require.NoError(t, err)
	require.Len(t, moves, 1)
	require.EqualValues(t, 1, moves[0].Record.GetKeys())
	require.Greater(t, moves[0].Record.GetRowsDone(), uint64(100))
}
