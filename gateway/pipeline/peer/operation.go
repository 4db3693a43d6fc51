package peer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// operation is a unit of work to forward to a node: either one command, or a group of queries that read the same state.
type operation struct {
	shard    shards.ShardID
	tenant   tenancy.TenantID
	deadline time.Time
	// Exactly one of call and group is set: call for a command, and group for queries.
	call  *shards.Call
	group *group
	bytes int
	// parents identifies the callers' trace spans. See traces.ParentOf.
	parents []string

	// flight holds the in-flight counts that include this operation. It is set when the operation is dequeued.
	flight *flight
	// The session's mu guards the fields below.
	sent bool // set once the operation has been written to the stream
}

// weight returns the tenant's queue weight, or 0 if unspecified.
func (op *operation) weight() int {
	if op.call == nil {
		return 0
	}
	return op.call.Weight
}

// count returns how much the operation counts toward PoolConfig.InFlightMax: 1 for a command, or the number of its queries.
func (op *operation) count() int {
	if op.call != nil {
		return 1
	}
	return len(op.group.places)
}

// take claims a dequeued operation. It returns false if the caller has canceled it. Otherwise the operation must eventually
// be completed or failed.
func (op *operation) take() bool {
	if op.call != nil {
		return op.call.Take()
	}
	return op.group.wanted()
}

// encode copies the operation into the given message. The message is reused, so every field must be overwritten.
func (op *operation) encode(id uint64, now time.Time, into *internalv1.PeerOperation) {
	into.Id, into.ShardId, into.Tenant = id, uint64(op.shard), string(op.tenant)
	into.TimeoutMs = uint64(max(1, op.deadline.Sub(now).Milliseconds()))
	into.Weight = uint32(min(max(op.weight(), 0), fair.WeightMax))
	into.Command, into.FreesSpace, into.RewriteRate, into.Queries, into.TraceParents = nil, false, 0, nil, op.parents
	if op.call != nil {
		into.Command, into.FreesSpace, into.RewriteRate = op.call.Command, op.call.FreesSpace, op.call.RewriteRate
		return
	}
	into.Queries = op.group.queries
}

// fail fails an operation that was definitely not applied.
func (op *operation) fail(err error) {
	if op.call != nil {
		op.call.Fail(err)
		return
	}
	op.group.end(err)
}

// lose fails an operation that was sent but got no response.
func (op *operation) lose(cause error) {
	if op.call != nil {
		op.call.Fail(fmt.Errorf("%w: %w", shards.ErrOutcomeUnknown, cause))
		return
	}
	op.group.end(cause)
}

// answer delivers a response, and reports whether the operation is now complete.
func (op *operation) answer(node string, a *internalv1.PeerAnswer) (complete bool) {
	if op.call == nil {
		return op.group.answer(node, a)
	}
	if failed, ok := a.GetAnswer().(*internalv1.PeerAnswer_Failed); ok {
		op.call.Fail(decodeError(node, failed.Failed))
		return true
	}
	response, err := decodeAnswer(node, a)
	op.call.Complete(machine.Result{Response: response, Err: err, RewrittenBytes: int(a.GetRewrittenBytes()), Units: int(a.GetWorkUnits())})
	return true
}

// group holds the queries of one operation. A large batch is split into several groups.
type group struct {
	queries *internalv1.PeerQueries
	// places holds each query's index in the batch.
	places []int
	// over receives one value when the group finishes: its error, or nil on success.
	over chan error

	mu       sync.Mutex
	batch    *shards.QueryBatch // nil once the group has finished
	answered []bool
	left     int
	bytes    int // the estimated size of the queries
}

func newGroup(batch *shards.QueryBatch) *group {
	return &group{
		queries: &internalv1.PeerQueries{Serializable: batch.Consistency == shards.Serializable, AnswerBytesMax: groupAnswerBytes},
		batch:   batch, over: make(chan error, 1),
	}
}

// add appends a query to the group, and records the query's index in the batch.
func (g *group) add(place int, q *internalv1.PeerQuery, bytes int) {
	g.queries.Queries = append(g.queries.Queries, q)
	g.places = append(g.places, place)
	g.left++
	g.bytes += bytes
}

func (g *group) wanted() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.batch != nil
}

// end finishes the group with err, unless it has already finished. After end returns, the group no longer accesses the batch.
func (g *group) end(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.finish(err)
}

// finish is like end, but the caller must hold mu.
func (g *group) finish(err error) {
	if g.batch != nil {
		g.batch = nil
		g.over <- err
	}
}

var errAnswer = errors.New("the node sent an unexpected response")

func (g *group) answer(node string, a *internalv1.PeerAnswer) (complete bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.batch == nil {
		return true
	}
	if failed, ok := a.GetAnswer().(*internalv1.PeerAnswer_Failed); ok {
		g.finish(decodeError(node, failed.Failed))
		return true
	}

	i := int(a.GetQuery())
	if g.answered == nil {
		g.answered = make([]bool, len(g.places))
	}
	if i >= len(g.places) || g.answered[i] {
		g.finish(&shards.UnreachableError{Node: node, Cause: errAnswer})
		return true
	}

	g.answered[i] = true
	g.left--
	if _, ok := a.GetAnswer().(*internalv1.PeerAnswer_Unread); !ok {
		response, err := decodeAnswer(node, a)
		g.batch.Answer(g.places[i], response, err)
	}
	if g.left == 0 {
		g.finish(nil)
	}
	return g.batch == nil
}

// prepare builds the next group from as many of a batch's pending queries as fit in one operation. A query that batch.Room
// rejects is completed with that error. The group is empty if no queries remain.
func prepare(ctx context.Context, batch *shards.QueryBatch) (*group, error) {
	g := newGroup(batch)
	for i := range batch.Queries {
		if len(g.places) == groupQueriesMax || g.bytes >= messageBytes {
			break
		}
		if batch.Answered(i) {
			continue
		}
		if batch.Room != nil {
			if err := batch.Room(ctx, i); err != nil {
				batch.Answer(i, nil, err)
				continue
			}
		}
		q, err := encodeQuery(&batch.Queries[i])
		if err != nil {
			return nil, err
		}
		g.add(i, q, bytesOf(&batch.Queries[i]))
	}
	return g, nil
}

// operationOverheadBytes is the estimated size of an operation, excluding its keys and values.
const operationOverheadBytes = 128

// bytesOf estimates a query's size.
func bytesOf(q *shards.Query) int {
	if get, ok := q.Request.(*flotillav1.GetRequest); ok { // get is the most common query, so its size is estimated cheaply
		return operationOverheadBytes + len(get.GetKey())
	}
	return operationOverheadBytes + proto.Size(q.Request)
}
