package peer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/internal/catchup"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// shortReadersMax limits how many batches of key lookups run concurrently per shard and stream. Lookups that arrive at the
	// limit join the next batch.
	//
	// longReadersMax limits how many other reads run concurrently. These reads are not batched. The limit applies per tenant, so
	// that one tenant's long reads cannot block another tenant.
	shortReadersMax = 2
	longReadersMax  = 8
	// If all running batches of lookups have taken longer than slowReadAfter, for example on a slow disk, up to slowReadersMax
	// batches may run concurrently. Otherwise a lookup would wait for an earlier batch's Raft ReadIndex round and then for its
	// own.
	slowReadAfter  = 100 * time.Millisecond
	slowReadersMax = 32
	// currentMax is how long a request waits for the local replica to catch up. After that, the request fails, so that the
	// calling node can try another replica.
	currentMax = time.Second
)

// readKey identifies the queries that can be read together from one view of a shard.
type readKey struct {
	shard       shards.ShardID
	consistency shards.Consistency
	tenant      tenancy.TenantID // set only for long reads; empty for key lookups
}

// readOverlap returns how batches of key lookups overlap on a slow network.
func (s *Server) readOverlap(key readKey) (interval time.Duration, batchesMax int) {
	return catchup.Overlap(s.cfg.Local, key.shard, key.consistency)
}

// asked holds the queries of one incoming operation. Once it has been queued, only the goroutine that runs the queries may access
// it.
type asked struct {
	id       uint64
	tenant   tenancy.TenantID
	deadline time.Time
	queries  []shards.Query
	refused  []error // the error of each query; nil if all queries are valid
	left     int     // the number of queries that have no response yet
	spans    []trace.Span
	bytes    int // the encoded size of the operation
	// answered is the total size of the responses so far. Once it reaches answerBytesMax, the remaining queries are not run.
	answered, answerBytesMax int
}

// ask decodes and schedules an operation's queries. Key lookups are batched by shard. An operation that contains any other
// kind of query runs on its own.
func (x *exchange) ask(op *internalv1.PeerOperation, deadline time.Time) {
	queries := op.GetQueries().GetQueries()
	x.metrics.queries.Add(float64(len(queries)))
	a := &asked{
		id: op.GetId(), tenant: tenancy.TenantID(op.GetTenant()), deadline: deadline, queries: make([]shards.Query, len(queries)), left: max(1, len(queries)),
		bytes: proto.Size(op), answerBytesMax: int(min(op.GetQueries().GetAnswerBytesMax(), groupAnswerBytes)),
	}
	x.answers.Begin(a.left, a.bytes)

	for _, parent := range op.GetTraceParents()[:min(len(op.GetTraceParents()), len(queries))] {
		if span := x.trace(x.ctx, parent, "read", op.GetShardId()); span != nil {
			a.spans = append(a.spans, span)
		}
	}

	if len(queries) == 0 || len(queries) > groupQueriesMax {
		x.metrics.malformed.Inc()
		x.failed(a, &mvcc.InvalidError{Field: "queries", Message: "is empty or has too many entries"})
		return
	}

	gathers, key := x.short, readKey{shard: shards.ShardID(op.GetShardId())}
	for i, q := range queries {
		var err error
		if a.queries[i], err = decodeQuery(q); err != nil {
			x.metrics.malformed.Inc()
			if a.refused == nil {
				a.refused = make([]error, len(queries))
			}
			a.refused[i] = err
		}
		if _, ok := q.GetRequest().(*internalv1.PeerQuery_Get); !ok {
			gathers, key.tenant = x.long, a.tenant
		}
	}
	if op.GetQueries().GetSerializable() {
		key.consistency = shards.Serializable
	}

	gathers.Add(key, func(list []*asked) { x.read(key, list) }, a)
}

// ended ends the operation's trace spans.
func (a *asked) ended(err error) {
	for _, span := range a.spans {
		traces.End(span, err)
	}
}

// failed responds with an error to all of an operation's queries that have no response yet.
func (x *exchange) failed(a *asked, err error) {
	failed := encodeError(err)
	if failed.GetKind() == internalv1.PeerErrorKind_PEER_ERROR_KIND_UNSPECIFIED {
		x.cfg.Log.Error("forwarded queries failed", "err", err)
	}
	a.ended(err)
	x.answers.add(&internalv1.PeerAnswer{Id: a.id, Answer: &internalv1.PeerAnswer_Failed{Failed: failed}}, a.left, a.bytes)
	a.left = 0
}

// errUnread marks a query that was skipped because the operation's responses reached their size limit. The caller sends the
// query again.
var errUnread = errors.New("not read")

// answer queues the response to query i of an operation.
func (x *exchange) answer(a *asked, i int, response proto.Message, err error) {
	message := &internalv1.PeerAnswer{Id: a.id, Query: uint32(i)}
	if errors.Is(err, errUnread) {
		message.Answer = &internalv1.PeerAnswer_Unread{Unread: true}
	} else {
		encodeAnswer(message, response, err)
	}
	freed := 0
	if a.left--; a.left == 0 {
		freed = a.bytes
		a.ended(nil) // errors of individual queries are recorded in the caller's span
	}
	a.answered += x.answers.add(message, 1, freed)
}

// place identifies a query by its operation and its index in that operation.
type place struct {
	asked *asked
	query int
}

// read runs the queries of several operations on one view of the shard, and fails any that are left without a response.
func (x *exchange) read(key readKey, list []*asked) {
	err := x.readTogether(key, list)
	for _, a := range list {
		if a.left > 0 {
			x.failed(a, err)
		}
	}
}

func (x *exchange) readTogether(key readKey, list []*asked) (err error) {
	defer intercept.Recovered(&err)

	var latest time.Time
	var places []place
	for _, a := range list {
		if a.deadline.After(latest) {
			latest = a.deadline
		}
		for i := range a.queries {
			if a.refused != nil && a.refused[i] != nil {
				x.answer(a, i, nil, a.refused[i])
				continue
			}
			places = append(places, place{a, i})
		}
	}
	if len(places) == 0 {
		return nil
	}

	slices.SortFunc(places, place.compare)
	ctx, cancel := context.WithDeadline(x.ctx, latest)
	defer cancel()
	ctx, limit := catchup.Within(ctx, currentMax, x.cfg.Local, key.shard)
	defer limit.Release()

	batch := shards.QueryBatch{
		Tenant:      list[0].tenant, // the tenant matters only for long reads, which have one operation per batch
		Consistency: key.consistency, Queries: make([]shards.Query, len(places)),
		Begin: func(context.Context) (func(), error) { return func() {}, limit.CaughtUp() },
		Room:  func(_ context.Context, i int) error { return x.awaitCapacity(places[i].asked) },
		Emit: func(i int, response proto.Message, err error) {
			// Add the shard's leader to a NamespaceState response. The calling node may have no replica of the shard, and then
			// cannot find the leader itself.
			if state, ok := response.(*internalv1.NamespaceState); ok {
				leader, _ := x.cfg.Local.Leader(key.shard)
				state.Leader = &leader
			}
			x.answer(places[i].asked, places[i].query, response, err)
		},
	}
	for i, p := range places {
		batch.Queries[i] = p.asked.queries[p.query]
	}
	return x.cfg.Local.QueryBatch(ctx, key.shard, &batch)
}

// awaitCapacity blocks until the send buffer has space for another response. It fails if the operation has reached its
// response size limit or its deadline. The size limit never applies to the first query, which ensures progress.
func (x *exchange) awaitCapacity(a *asked) error {
	switch {
	case a.answered > 0 && a.answered >= a.answerBytesMax:
		return errUnread
	case time.Now().After(a.deadline):
		return context.DeadlineExceeded
	default:
		return x.answers.sendable(x.ctx)
	}
}

// compare orders queries by the keys that they look up.
func (p place) compare(q place) int {
	one, other := &p.asked.queries[p.query], &q.asked.queries[q.query]
	if c := cmp.Compare(one.Namespace, other.Namespace); c != 0 {
		return c
	}
	return bytes.Compare(keyOf(one), keyOf(other))
}

func keyOf(q *shards.Query) []byte {
	if get, ok := q.Request.(*flotillav1.GetRequest); ok {
		return get.GetKey()
	}
	return nil
}
