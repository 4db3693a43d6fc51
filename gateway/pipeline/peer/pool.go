package peer

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/shards"
)

// A Pool forwards requests to other nodes. It creates a link to each node on first use. It is safe for concurrent use.
type Pool struct {
	cfg PoolConfig
	// ctx is the parent context of all links.
	ctx    context.Context //nolint:containedctx // the lifetime of the pool
	cancel context.CancelCauseFunc

	mu    sync.Mutex
	links map[string]*link
	ended bool
}

// NewPool creates a pool. Canceling ctx does not stop the pool: call Close.
func NewPool(ctx context.Context, cfg PoolConfig) *Pool {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	return &Pool{cfg: cfg.withDefaults(), ctx: ctx, cancel: cancel, links: make(map[string]*link)}
}

// Close closes all links. Queued operations fail with shards.ErrStopping. Commands that were sent but have no response yet
// fail with an unknown outcome.
func (p *Pool) Close() {
	p.mu.Lock()
	p.ended = true
	p.mu.Unlock()
	for _, l := range p.links { // safe without mu: no links are added once ended is set
		l.close(shards.ErrStopping)
	}
	p.cancel(shards.ErrStopping)
}

// link returns the link to a node, creating it if necessary.
func (p *Pool) link(node string) (*link, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return nil, shards.ErrStopping
	}
	if l, ok := p.links[node]; ok {
		return l, nil
	}
	if p.cfg.Address(node) == "" {
		return nil, &shards.UnreachableError{Node: node}
	}
	l, err := newLink(p.ctx, &p.cfg, node)
	if err == nil {
		p.links[node] = l
	}
	return l, err
}

// timeoutDefault is how long an operation without a deadline may take.
const timeoutDefault = 10 * time.Second

// Submit forwards a command to a node, which must be the shard's leader. If Submit returns an error, the command was rejected
// and call.Done is not called.
//
// In addition to the errors of the remote host, the result can be *shards.UnreachableError if the command was not sent, or
// shards.ErrOutcomeUnknown if it was sent but got no response. The last argument identifies the caller's trace span, or is ""
// if there is none. See traces.ParentOf.
func (p *Pool) Submit(node string, shard shards.ShardID, call *shards.Call, parent string) error {
	l, err := p.link(node)
	if err != nil {
		return err
	}
	deadline := call.Deadline
	if deadline.IsZero() {
		deadline = time.Now().Add(timeoutDefault)
	}
	op := &operation{shard: shard, tenant: call.Tenant, deadline: deadline, call: call, bytes: call.Cost()}
	if parent != "" {
		op.parents = []string{parent}
	}
	return l.push(op)
}

// QueryBatch runs a batch of queries on a node's replica. After an error, the queries that have no response yet can be
// retried on another node.
func (p *Pool) QueryBatch(ctx context.Context, node string, shard shards.ShardID, batch *shards.QueryBatch) error {
	l, err := p.link(node)
	if err != nil {
		return err
	}
	for batch.Left() > 0 {
		if err := l.askGroup(ctx, shard, batch); err != nil {
			return err
		}
	}
	return nil
}

// askGroup sends as many of a batch's pending queries as fit in one operation, and waits for the responses.
func (l *link) askGroup(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	if batch.Begin != nil {
		end, err := batch.Begin(ctx)
		if err != nil {
			return err
		}
		defer end()
	}

	g, err := prepare(ctx, batch)
	if err != nil || len(g.places) == 0 {
		return err
	}

	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(timeoutDefault)
	}
	op := &operation{shard: shard, tenant: batch.Tenant, deadline: deadline, group: g, bytes: g.bytes, parents: traces.ParentsOf(ctx)}
	for _, parent := range op.parents {
		op.bytes += len(parent) + 4
	}
	if err := l.push(op); err != nil {
		return err
	}

	select {
	case err := <-g.over:
		return err
	case <-ctx.Done():
		err := fmt.Errorf("wait for node %s: %w", l.node, context.Cause(ctx))
		g.end(err)
		return <-g.over // this is err, unless the group had already finished with its own result
	}
}
