package host

import (
	"context"
	"errors"
	"fmt"
	"runtime"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
)

// serveQueries runs a batch of ordinary queries. See Host.QueryBatch.
func (sv *serving) serveQueries(ctx context.Context, s *shard, b *shards.QueryBatch) error {
	began, current := shards.Now(), shards.Moment(0)
	defer func() { sv.cfg.Slow.TellBatch(s.id, b, shards.Now().Since(began)) }()
	s.metrics.queries.Add(float64(len(b.Queries)))
	s.load.work.reads.Add(int64(len(b.Queries)))
	sv.scans.observe(b.Tenant)

	var long []int
	err := s.read(ctx, b.Consistency, func(v *View) (err error) {
		current = shards.Now()
		if b.Consistency == shards.Linearizable {
			s.metrics.readWait.Observe(current.Since(began).Seconds())
		}
		b.Times.Current += current.Since(began)
		long, err = sv.serveBatch(ctx, s, v, b)
		return err
	})
	if current == 0 { // the replica did not catch up
		b.Times.Current += shards.Now().Since(began)
	}

	for _, i := range long {
		if err != nil {
			break
		}
		err = sv.serveLong(ctx, s, b, i)
	}
	if b.Left() == 0 {
		return nil
	}
	return err
}

// serveLong waits for a slot for long reads, and then runs one query of the batch. The replica has already caught up for this
// batch. The query's own error goes into its response, so serveLong returns an error only if the replica has become unreadable.
func (sv *serving) serveLong(ctx context.Context, s *shard, b *shards.QueryBatch, i int) error {
	var unreadable error
	began := shards.Now()
	response, err := sv.readSlots.AtLength(ctx, b.Tenant, s.id, func(interrupted func() error) (response proto.Message, err error) {
		b.Times.Turn += shards.Now().Since(began)
		defer func() { began = shards.Now() }() // restart the timer, because the query may have to wait for a slot again
		unreadable = s.readNow(func(v *View) error {
			response, err = sv.scan(v, &b.Queries[i], interrupted)
			if v.isAtFault(err) {
				return err
			}
			return nil
		})
		return response, err
	})
	if unreadable == nil {
		s.load.countRead(b, i, response, err)
		b.Answer(i, response, err)
	}
	return unreadable
}

// serveBatch runs the queries of a batch that have no response yet. It skips long reads, and returns their indexes. A query that
// hits damaged data gets no response either, and its error is returned as the second result.
func (sv *serving) serveBatch(ctx context.Context, s *shard, v *View, b *shards.QueryBatch) (long []int, fault error) {
	if b.Begin != nil {
		end, err := b.Begin(ctx)
		if err != nil {
			return nil, err
		}
		defer end()
	}
	for i := range b.Queries {
		if b.Answered(i) {
			continue
		}
		if b.Room != nil {
			if err := b.Room(ctx, i); err != nil {
				b.Answer(i, nil, err)
				continue
			}
		}
		response, err := sv.serveShort(ctx, s, v, b, i)
		switch {
		case errors.Is(err, turns.ErrLong):
			long = append(long, i)
		case v.isAtFault(err):
			fault = err
		default:
			s.load.countRead(b, i, response, err)
			b.Answer(i, response, err)
		}
	}
	return long, fault
}

// serveShort runs a query as a short read. It returns turns.ErrLong if the query turns out to be a long read.
func (sv *serving) serveShort(ctx context.Context, s *shard, v *View, b *shards.QueryBatch, i int) (proto.Message, error) {
	q := &b.Queries[i]
	switch req := q.Request.(type) {
	case *flotillav1.GetRequest: // the most common query is always short
		return sv.serveGet(ctx, v, b.Tenant, q)
	case *internalv1.ExportSmall:
		return sv.backUp(ctx, v, q)
	case *internalv1.ExportNamespace:
		if req.GetWhole() {
			return sv.backUp(ctx, v, q)
		}
		// A move must not wait for other scans, because the namespace accepts no writes during its last parts.
		response, err := v.serve(q, func() error { runtime.Gosched(); return nil })
		if part, ok := response.(*internalv1.ExportNamespaceResponse); ok && err == nil && !req.GetIssued() {
			s.observeExport(v, q.Namespace, req, part)
		}
		return response, err
	}
	if b.Tenant == tenancy.SystemTenant {
		// The system's own queries must not wait for slots that tenants occupy.
		return v.serve(q, ctx.Err)
	}
	lane, err := sv.readGate.enter(ctx, b.Tenant)
	if err != nil {
		return nil, err
	}
	defer sv.readGate.leave(b.Tenant, lane)
	return sv.readSlots.Briefly(ctx, b.Tenant, func(interrupted func() error) (proto.Message, error) { return sv.scan(v, q, interrupted) })
}

func (sv *serving) serveGet(ctx context.Context, v *View, tenant tenancy.TenantID, q *shards.Query) (proto.Message, error) {
	if sv.readGate.gatesGet() {
		lane, err := sv.readGate.enter(ctx, tenant)
		if err != nil {
			return nil, err
		}
		defer sv.readGate.leave(tenant, lane)
	}
	response, err := v.serve(q, ctx.Err)
	if got, ok := response.(*flotillav1.GetResponse); ok {
		sv.readGate.sawValue(len(got.GetKv().GetValue()))
	}
	return response, err
}

// backUp runs a query of a backup, which gives way even to the tenant that it copies.
func (sv *serving) backUp(ctx context.Context, v *View, q *shards.Query) (proto.Message, error) {
	return sv.scans.throttle(ctx.Err, func(pause func() error) (proto.Message, error) { return v.serve(q, pause) })
}

// scan runs a tenant's query that may read many rows. It throttles the query while other tenants are active (see scanPacer).
func (sv *serving) scan(v *View, q *shards.Query, interrupted func() error) (proto.Message, error) {
	return sv.scans.run(interrupted, func(interrupted func() error) (proto.Message, error) { return v.serve(q, interrupted) })
}

// serve runs a query on the view. The error may be an ordinary rejection of the request. A long read periodically calls the
// interrupted function, and stops if that returns an error.
func (v *View) serve(q *shards.Query, interrupted func() error) (proto.Message, error) {
	switch req := q.Request.(type) { // the queries in this switch also work while a namespace is moving to another shard
	case *internalv1.ExportNamespace:
		return machine.ExportAt(&slicedRows{Stored: v.rows, pause: interrupted}, q.Namespace, v.clockMS, req)
	case *internalv1.StoredUsageRequest:
		return machine.StoredUsage(v.rows, q.Namespace, req)
	case *internalv1.StoredTotalsRequest:
		return machine.StoredTotals(v.rows, interrupted, req)
	case *internalv1.ChangedRequest:
		return machine.Changed(v.rows, req)
	case *internalv1.ExportSmall:
		return machine.ExportSmall(&slicedRows{Stored: v.rows, pause: interrupted}, req)
	}
	space, state, err := v.Namespace(q.Namespace)
	if _, ok := q.Request.(*internalv1.NamespaceStateRequest); ok && errors.Is(err, machine.ErrQuarantined) {
		// Return the counters even for a quarantined namespace, because listings must include all of a tenant's namespaces.
		return machine.Counters(v.rows, q.Namespace, state)
	}
	if err != nil {
		return nil, err
	}
	if q.Epoch > 1 && v.epoch < q.Epoch {
		return nil, &machine.WrongEpochError{Epoch: v.epoch}
	}
	switch req := q.Request.(type) {
	case *flotillav1.GetRequest:
		return mvcc.Get(space, &state, req)
	case *flotillav1.RangeRequest:
		return v.counts.readRange(q.Namespace, v.epoch, req, func(req *flotillav1.RangeRequest) (*flotillav1.RangeResponse, error) {
			return mvcc.Range(space, &state, req, mvcc.ReadLimits{KeysMax: q.KeysMax, BytesMax: q.BytesMax, Interrupted: interrupted})
		})
	case *flotillav1.TxnRequest:
		return mvcc.ReadTxn(space, &state, interrupted, req)
	case *flotillav1.GetLeaseRequest:
		return machine.GetLease(v.rows, q.Namespace, v.clockMS, &state, req)
	case *flotillav1.ListLeasesRequest:
		return machine.ListLeases(v.rows, q.Namespace, &state, req)
	case *internalv1.Call:
		return machine.ReadCall(v.rows, q.Namespace, v.clockMS, interrupted, req)
	case *internalv1.NamespaceStateRequest:
		return machine.Counters(v.rows, q.Namespace, state)
	case *internalv1.LeaseTTLsRequest:
		if req.GetKeyLeases() {
			return machine.KeyLeaseTTLs(v.rows, q.Namespace, req.GetAfterId(), interrupted)
		}
		return machine.LeaseTTLs(v.rows, q.Namespace, &state, interrupted)
	default:
		return nil, fmt.Errorf("%T is not a query", q.Request)
	}
}
