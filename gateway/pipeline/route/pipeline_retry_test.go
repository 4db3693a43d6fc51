package route_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// answering is a pipeline whose writes are captured instead of being sent to other nodes. The test completes each write by calling the
// answer method.
type answering struct {
	*route.Pipeline
	t *testing.T

	mu       sync.Mutex
	nodes    []string       // the target node of each call
	values   []string       // the value of each call
	epochs   []uint64       // the route epoch of each call
	calls    []*shards.Call // the calls that are still pending
	answered map[uint64]error
	// came is an optional hook that is called with the value of each submitted write.
	came func(value string)
}

type callCatcher struct {
	otherNodes
	a *answering
}

func (c callCatcher) Submit(node string, _ shards.ShardID, call *shards.Call, _ string) error {
	var command internalv1.Command
	if err := proto.Unmarshal(call.Command, &command); err != nil {
		return err
	}
	value := string(command.GetPut().GetValue())
	if c.a.came != nil {
		defer c.a.came(value)
	}
	c.a.mu.Lock()
	defer c.a.mu.Unlock()
	call.Take()
	c.a.nodes = append(c.a.nodes, node)
	c.a.values = append(c.a.values, value)
	c.a.epochs = append(c.a.epochs, command.GetEpoch())
	c.a.calls = append(c.a.calls, call)
	return nil
}

func newAnswering(t *testing.T, f *fleet) *answering {
	t.Helper()
	return newAnsweringWith(t, f, fakeCatalog{})
}

func newAnsweringWith(t *testing.T, f *fleet, routes route.Catalog) *answering {
	t.Helper()
	a := &answering{t: t, answered: map[uint64]error{}}
	router := route.NewRouter(route.RouterConfig{NodeID: "n1", Local: localNode{f}, Remote: callCatcher{otherNodes{f}, a}, Directory: f})
	a.Pipeline = route.NewExecutor(router, routes, nil).NewPipeline(10*time.Second, func(op *flotillav1.Operation, _ proto.Message, err error) {
		a.mu.Lock()
		defer a.mu.Unlock()
		if _, twice := a.answered[op.GetId()]; twice {
			panic(fmt.Sprintf("operation %d was answered twice", op.GetId()))
		}
		a.answered[op.GetId()] = err
	}, func(context.Context) error { return nil })
	return a
}

// valued returns a put operation whose value is its ID.
func valued(id uint64, key string) *flotillav1.Operation {
	op := put(id, key)
	op.GetPut().Value = []byte(fmt.Sprint(id))
	return op
}

// answer completes the pending call at the given index.
func (a *answering) answer(place int, err error) {
	a.mu.Lock()
	call := a.calls[place]
	a.calls = append(a.calls[:place:place], a.calls[place+1:]...)
	a.mu.Unlock()
	call.Done(machine.Result{Response: &flotillav1.PutResponse{}, Err: err})
	synctest.Wait()
}

func (a *answering) wrote() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return append([]string(nil), a.values...)
}

// state returns the numbers of pending calls and completed operations.
func (a *answering) state() (calls, answered int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.calls), len(a.answered)
}

// written returns the value of the pending call at the given index.
func (a *answering) written(place int) string {
	a.t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	var c internalv1.Command
	require.NoError(a.t, proto.Unmarshal(a.calls[place].Command, &c))
	return string(c.GetPut().GetValue())
}

func moved() error { return &shards.NotLeaderError{Shard: 2, Node: "n3"} }

// pauseOver is longer than any pause between attempts.
const pauseOver = time.Second

func TestRejectedWritesAreRetriedInOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		a := newAnswering(t, f)
		ctx := asTenant(t.Context(), tenancy.FullAccess())
		a.Start(ctx, []*flotillav1.Operation{valued(1, "a"), valued(2, "a"), valued(3, "b")})
		synctest.Wait()
		require.Equal(t, []string{"1", "2", "3"}, a.wrote())
		a.answer(1, moved()) // write 2 is rejected first
		a.Start(ctx, []*flotillav1.Operation{valued(4, "a"), get(5, "a")})
		time.Sleep(pauseOver) //nolint:forbidigo // the bubble's time
		require.Len(t, a.wrote(), 3, "write 2 waits for write 1, and later operations on the key wait for write 2")
		a.answer(0, moved())
		time.Sleep(pauseOver) //nolint:forbidigo // the bubble's time
		require.Equal(t, []string{"1", "2", "3", "1", "2"}, a.wrote(), "both writes are retried in order")
		require.Equal(t, []string{"n2", "n2", "n2", "n3", "n3"}, a.nodes, "the retries follow the leader hint")
		a.answer(0, nil) // write 3
		a.answer(0, nil) // write 1
		require.Len(t, a.wrote(), 5)
		a.answer(0, nil) // write 2
		require.Equal(t, "4", a.wrote()[5])
		a.answer(0, nil)
		a.Wait()
		require.Len(t, a.answered, 5)
		for id, err := range a.answered {
			require.NoError(t, err, id)
		}
		require.Equal(t, []string{"get n1"}, f.attempts())
	})
}

// A rejected write is not retried if a later write to the same key may have been applied, because that would reorder the writes.
func TestRejectedWriteIsNotRetriedAfterALaterWriteToItsKey(t *testing.T) {
	t.Parallel()
	for name, later := range map[string]error{"applied": nil, "refused by the state": mvcc.ErrKeyExists, "unknown": shards.ErrOutcomeUnknown} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				a := newAnswering(t, newFleet())
				a.Start(asTenant(t.Context(), tenancy.FullAccess()), []*flotillav1.Operation{valued(1, "a"), valued(2, "a"), valued(3, "a")})
				synctest.Wait()
				a.answer(2, moved())
				a.answer(0, moved())
				a.answer(0, later)    // write 2
				time.Sleep(pauseOver) //nolint:forbidigo // the bubble's time
				require.Equal(t, []string{"1", "2", "3", "3"}, a.wrote(), "write 3 is retried, but write 1 is not")
				a.answer(0, nil)
				a.Wait()
				var noLeader *shards.NotLeaderError
				require.ErrorAs(t, a.answered[1], &noLeader)
				require.ErrorIs(t, a.answered[2], later)
				require.NoError(t, a.answered[3])
			})
		})
	}
}

// A pipeline never has writes to the same key in flight on two nodes at once.
func TestWritesToOneKeyAreSentToOneNodeAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		a := newAnswering(t, f)
		ctx := asTenant(t.Context(), tenancy.FullAccess())
		a.Start(ctx, []*flotillav1.Operation{valued(1, "a")})
		synctest.Wait()
		f.set(func() { f.believed = "n3" })
		a.Start(ctx, []*flotillav1.Operation{valued(2, "a"), valued(3, "b")})
		synctest.Wait()
		require.Equal(t, []string{"1", "3"}, a.wrote())
		a.answer(0, nil)
		require.Equal(t, []string{"1", "3", "2"}, a.wrote())
		require.Equal(t, []string{"n2", "n3", "n3"}, a.nodes)
		a.answer(0, nil)
		a.answer(0, nil)
		a.Wait()
	})
}

// A new write does not overtake queued writes that are being submitted.
func TestNewWriteDoesNotOvertakeQueuedWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.hosts = []string{"n2"}
		a := newAnswering(t, f)
		ctx := asTenant(t.Context(), tenancy.FullAccess())
		a.came = func(value string) {
			if value == "2" { // write 3 has not been submitted yet
				a.Start(ctx, []*flotillav1.Operation{valued(4, "a")})
			}
		}
		a.Start(ctx, []*flotillav1.Operation{valued(1, "a")})
		synctest.Wait()
		a.answer(0, &shards.NotLeaderError{})
		a.Start(ctx, []*flotillav1.Operation{valued(2, "a"), valued(3, "a")})
		time.Sleep(pauseOver) //nolint:forbidigo // the bubble's time
		require.Equal(t, []string{"1", "1"}, a.wrote())
		a.answer(0, nil)
		require.Equal(t, []string{"1", "1", "2", "3"}, a.wrote())
		a.answer(0, nil)
		a.answer(0, nil)
		require.Equal(t, "4", a.wrote()[4])
		a.answer(0, nil)
		a.Wait()
	})
}

// Retries stop at the operation's deadline, or when the pipeline closes.
func TestWriteRetriesAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.leader, f.named = "", ""
		router := f.router()
		answered := map[uint64]error{}
		p := route.NewExecutor(router, fakeCatalog{}, nil).NewPipeline(time.Second, func(op *flotillav1.Operation, _ proto.Message, err error) {
			answered[op.GetId()] = err
		}, func(context.Context) error { return nil })
		ctx, cancel := context.WithCancel(asTenant(t.Context(), tenancy.FullAccess()))
		start := time.Now()
		p.Start(ctx, []*flotillav1.Operation{put(1, "a")})
		p.Wait()
		require.LessOrEqual(t, time.Since(start), 1500*time.Millisecond)
		var noLeader *shards.NotLeaderError
		require.ErrorAs(t, answered[1], &noLeader)
		p.Start(ctx, []*flotillav1.Operation{put(2, "a")})
		cancel()
		start = time.Now()
		p.Wait()
		require.LessOrEqual(t, time.Since(start), 500*time.Millisecond)
	})
}

// Under random rejections, the writes to a key are applied in order, and each operation gets one response.
func TestPerKeyOrderSurvivesRandomRejections(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			f := newFleet()
			a := newAnswering(t, f)
			ctx := asTenant(t.Context(), tenancy.FullAccess())
			const operations = 40
			var applied []string
			next := uint64(1)
			for {
				calls, answered := a.state()
				if answered == operations {
					break
				}
				switch {
				case next <= operations && random.IntN(2) == 0:
					a.Start(ctx, []*flotillav1.Operation{valued(next, "a")})
					next++
				case calls == 0:
					time.Sleep(pauseOver) //nolint:forbidigo // the bubble's time
				default:
					f.set(func() { f.believed = fmt.Sprint("n", 2+random.IntN(2)) })
					place := random.IntN(calls)
					err := error(nil)
					if random.IntN(3) == 0 {
						err = []error{moved(), unreachable(), mvcc.ErrKeyExists, shards.ErrOutcomeUnknown}[random.IntN(4)]
					}
					// A node applies writes in the order of their arrival.
					if err == nil {
						place = 0
						applied = append(applied, a.written(0))
					}
					a.answer(place, err)
				}
				synctest.Wait()
			}
			a.Wait()
			last := 0
			for _, value := range applied {
				var id int
				_, err := fmt.Sscan(value, &id)
				require.NoError(t, err)
				require.Greater(t, id, last, "seed %d: %v", seed, applied)
				last = id
			}
			for id, err := range a.answered {
				if err == nil {
					require.Contains(t, applied, fmt.Sprint(id))
				}
			}
		})
	}
}

// If a shard rejects a request because the namespace's cached location (its route) is stale, the location is looked up again.
func TestStaleNamespaceLocationIsRefreshed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		old := true
		f.fail["n2"] = func() error {
			if old {
				return &machine.WrongEpochError{Epoch: 2}
			}
			return nil
		}
		forgotten := &forgetting{forget: func() { old = false }}
		kv := route.NewExecutor(f.router(), forgotten, nil)
		_, err := route.Do[*flotillav1.PutResponse](asTenant(t.Context(), tenancy.FullAccess()), kv, &flotillav1.PutRequest{Key: []byte("a")})
		require.NoError(t, err)
		require.Equal(t, 1, forgotten.times)
		require.Len(t, f.attempts(), 2)
		old, forgotten.forget = true, func() {}
		ctx, cancel := context.WithTimeout(asTenant(t.Context(), tenancy.FullAccess()), time.Second)
		defer cancel()
		_, err = route.Do[*flotillav1.PutResponse](ctx, kv, &flotillav1.PutRequest{Key: []byte("a")})
		var wrong *machine.WrongEpochError
		require.ErrorAs(t, err, &wrong)
	})
}

// When a namespace moves to another shard, a pipeline looks up the new shard and retries its rejected writes there. The writes to each
// key keep their order.
func TestPipelineRetriesWritesAfterANamespaceMoves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		moving := &movingCatalog{}
		a := newAnsweringWith(t, newFleet(), moving)
		old := &machine.WrongEpochError{Epoch: 2}
		a.Start(asTenant(t.Context(), tenancy.FullAccess()), []*flotillav1.Operation{valued(1, "a"), valued(2, "a"), valued(3, "b")})
		synctest.Wait()
		require.Equal(t, []uint64{1, 1, 1}, a.epochs)
		a.answer(0, old)      // write 1, while the catalog still has the old route
		a.answer(0, old)      // write 2
		time.Sleep(pauseOver) //nolint:forbidigo // the bubble's time
		require.Equal(t, []string{"1", "2", "3", "1", "2"}, a.wrote())
		moving.move()
		for range 3 {
			a.answer(0, old)
		}
		require.Equal(t, 2, moving.found, "one look-up serves all that need it")
		require.ElementsMatch(t, []string{"1", "2", "3"}, a.wrote()[5:])
		require.Equal(t, []uint64{2, 2, 2}, a.epochs[5:], "the writes are retried immediately on the new route")
		for range 3 {
			a.answer(0, nil)
		}
		a.Wait()
		require.Equal(t, map[uint64]error{1: nil, 2: nil, 3: nil}, a.answered)
	})
}

// After a namespace moves, a write to the new shard waits for earlier writes to the same key on the old shard. Otherwise the earlier
// writes could not be retried, because a later write to their key would already have been applied.
func TestWritesToOneKeyAreSentToOneShardAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		moving := &movingCatalog{}
		a := newAnsweringWith(t, newFleet(), moving)
		ctx := asTenant(t.Context(), tenancy.FullAccess())
		a.Start(ctx, []*flotillav1.Operation{valued(1, "a"), valued(2, "a")})
		synctest.Wait()
		moving.move()
		moving.Forget("t", "default", namespaces.Route{}) // as if another caller had invalidated the route
		a.Start(ctx, []*flotillav1.Operation{valued(3, "a")})
		synctest.Wait()
		require.Equal(t, []string{"1", "2"}, a.wrote())
		for range 2 {
			a.answer(0, &machine.WrongEpochError{Epoch: 2})
		}
		require.Equal(t, []string{"1", "2", "1", "2"}, a.wrote())
		for range 2 {
			a.answer(0, nil)
		}
		require.Equal(t, []string{"1", "2", "1", "2", "3"}, a.wrote())
		a.answer(0, nil)
		a.Wait()
		require.Equal(t, map[uint64]error{1: nil, 2: nil, 3: nil}, a.answered)
		require.Equal(t, []uint64{1, 1, 2, 2, 2}, a.epochs)
	})
}

// A pipelined read is retried on the new shard if its namespace has moved, and fails if the namespace was deleted.
func TestPipelinedReadIsRetriedAfterItsNamespaceMoves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		moving := &movingCatalog{}
		f.read = func() error {
			if moving.found == 0 {
				moving.move()
				return &machine.WrongEpochError{Epoch: 2}
			}
			return nil
		}
		answered := map[uint64]error{}
		p := route.NewExecutor(f.router(), moving, nil).NewPipeline(time.Second, func(op *flotillav1.Operation, _ proto.Message, err error) {
			answered[op.GetId()] = err
		}, func(context.Context) error { return nil })
		p.Start(asTenant(t.Context(), tenancy.FullAccess()), []*flotillav1.Operation{get(1, "a")})
		p.Wait()
		require.Equal(t, map[uint64]error{1: nil}, answered)
		f.read = func() error {
			moving.dropped = true
			return &machine.WrongEpochError{Epoch: 3}
		}
		p.Start(asTenant(t.Context(), tenancy.FullAccess()), []*flotillav1.Operation{get(2, "a")})
		p.Wait()
		require.ErrorIs(t, answered[2], tenancy.ErrNamespaceNotFound)
	})
}

// movingCatalog is a fake catalog that returns a namespace's cached location until that location is invalidated.
type movingCatalog struct {
	fakeCatalog
	mu           sync.Mutex
	epoch, known uint64
	found        int // the number of route refreshes
	dropped      bool
}

func (c *movingCatalog) move() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.epoch++
}

func (c *movingCatalog) Route(ctx context.Context, tenant tenancy.TenantID, name string) (namespaces.Route, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, err := c.fakeCatalog.Route(ctx, tenant, name)
	r.Epoch += c.known
	if c.dropped {
		err = tenancy.ErrNamespaceNotFound
	}
	return r, err
}

func (c *movingCatalog) Forget(tenancy.TenantID, string, namespaces.Route) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.known = c.epoch
	c.found++
}

// forgetting is a catalog that records invalidations.
type forgetting struct {
	fakeCatalog
	times  int
	forget func()
}

func (c *forgetting) Forget(tenancy.TenantID, string, namespaces.Route) {
	c.times++
	c.forget()
}
