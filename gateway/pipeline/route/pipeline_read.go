package route

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/shards"
)

// readGroup identifies reads that can share a view of the store.
type readGroup struct {
	shard       shards.ShardID
	consistency shards.Consistency
}

func (p *Pipeline) read(ctx context.Context, group readGroup, ops []*operation) {
	// Operations queued behind these use ctx, because their deadlines may be later.
	reading, cancel := context.WithDeadline(ctx, slices.MinFunc(ops, func(a, b *operation) int {
		return a.deadline.Compare(b.deadline)
	}).deadline)
	defer cancel()
	// In key order, each lookup continues from the previous one.
	slices.SortFunc(ops, func(a, b *operation) int {
		return cmp.Or(cmp.Compare(a.route.Namespace, b.route.Namespace), cmp.Compare(a.orderKey.key, b.orderKey.key))
	})
	batch := shards.QueryBatch{
		Tenant: ops[0].tenant, Consistency: group.consistency, Queries: make([]shards.Query, len(ops)),
		Begin: p.beginReading, Room: func(ctx context.Context, _ int) error { return p.awaitCapacity(ctx) },
		Emit:      func(i int, response proto.Message, err error) { p.completeRead(ctx, ops[i], response, err) },
		TellsSlow: p.exec.router.cfg.Slow != nil,
	}
	now := shards.Now()
	for i, op := range ops {
		batch.Queries[i] = op.query()
		op.timing.sent, op.timing.read = now, &batch.Times
	}
	err := func() (err error) {
		defer intercept.Recovered(&err) // this is not the call's goroutine
		return p.exec.router.QueryBatch(p.asking(reading, ops), group.shard, &batch)
	}()
	if err == nil {
		if batch.Times.Node != "" {
			p.exec.router.forwarded.observe(group, shards.Now().Since(now))
		}
		return
	}
	for i, op := range ops {
		if !batch.Answered(i) {
			p.finish(ctx, op, nil, err)
		}
	}
}

// readCopy serves a read from this node's copy of a service or of documents, or else from the shard.
func (p *Pipeline) readCopy(ctx context.Context, group readGroup, op *operation) {
	reading, cancel := context.WithDeadline(ctx, op.deadline)
	defer cancel()
	served := func() bool {
		end, err := p.beginReading(reading)
		if err != nil {
			return false
		}
		defer end()
		if p.awaitCapacity(reading) != nil {
			return false
		}
		response := p.exec.readCopy(reading, &op.admitted)
		if response != nil {
			p.completeRead(ctx, op, response, nil)
		}
		return response != nil
	}
	if !served() {
		p.read(ctx, group, []*operation{op})
	}
}

// completeRead handles the result of a read. The router has already retried everything except a stale route.
func (p *Pipeline) completeRead(ctx context.Context, op *operation, response proto.Message, err error) {
	if op.missesOwnWrite(ctx, response, err) {
		op.consistency, op.refusal = shards.Linearizable, context.DeadlineExceeded // reported if no time is left
		go p.repeat(ctx, []*operation{op})                                         // result callbacks must not block
		return
	}
	if bytes := op.unaffordable(response, err); bytes > 0 {
		go p.readWhenAffordable(ctx, op, bytes) // other reads share this goroutine
		return
	}
	if !retry.OldRoute(err) {
		p.finish(ctx, op, response, err)
		return
	}
	op.refusal = err
	op.readAfter(err)
	p.again(ctx, []*operation{op})
}

// readWhenAffordable repeats a read whose response exceeded the tenant's byte rate.
func (p *Pipeline) readWhenAffordable(ctx context.Context, op *operation, bytes int) {
	waiting, cancel := context.WithDeadline(ctx, op.deadline)
	defer cancel()
	if err := op.awaitBytes(waiting, bytes); err != nil {
		p.finish(ctx, op, nil, err)
		return
	}
	p.attempt(ctx, []*operation{op})
}

// beginReading waits for a free read slot.
func (p *Pipeline) beginReading(ctx context.Context) (end func(), err error) {
	select {
	case p.reading <- struct{}{}:
		return func() { <-p.reading }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait to read: %w", ctx.Err())
	}
}
