package route

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// targetsMax is the number of a transaction's keys and queues that are recorded.
const targetsMax = 16

// Top returns the summaries of recent traffic.
func (e *Executor) Top() *top.Tracker { return e.top }

// A tally is the size of a request in the summaries. See top.Event.
type tally struct{ requests, operations, bytes int32 }

// tallyOf counts only the first operation of a unary call as a request, as the meter does.
func tallyOf(ctx context.Context, r *meter.Request) tally {
	t := tally{int32(r.Count), int32(r.Count), int32(r.Bytes)}
	if !r.Separate {
		if call, stream := intercept.TopCall(ctx); !stream && !call.First() {
			t.requests = 0
		}
	}
	return t
}

// track records a finished operation. For most operations of a busy tenant, it only makes the sampling decision.
func (e *Executor) track(ctx context.Context, a *admitted, response proto.Message, cost meter.Cost, err error, now shards.Moment) {
	limit, failure, size, units := "", "", 0, 0
	if err != nil {
		call, _ := intercept.TopCall(ctx)
		limit, failure = call.Rejected(err), top.FailureOf(err)
	}
	if limit == "" {
		size, units = int(a.tally.bytes)+cost.Bytes, a.work(response, cost)
	}
	if weight := e.top.Sample(a.principal.Tenant, now, units, limit != "" || failure != ""); weight > 0 {
		var targets [targetsMax]top.Target
		e.top.Record(now, weight, &top.Event{
			Principal: a.principal, Address: intercept.TenantAddress(ctx), Namespace: a.namespace, Operation: shards.OperationName(a.request),
			Requests: int(a.tally.requests), Operations: int(a.tally.operations), Bytes: size, Work: units, Limit: limit, Failure: failure,
			Latency: now.Since(a.timing.came), Timed: a.timing.came != 0 && a.waitTime() == 0,
		}, appendTargets(targets[:0], a.op, a.request)...)
	}
}

// trackUnexecuted records a request that has no response to measure: it failed admission, or it starts a watch.
func (e *Executor) trackUnexecuted(ctx context.Context, op *procedure.Op, req Request, namespace string, t tally, err error) {
	if principal, ok := tenancy.FromContext(ctx); ok {
		a := admitted{principal: principal, namespace: cmp.Or(namespace, tenancy.DefaultNamespace), op: op, request: req, tally: t}
		e.track(ctx, &a, nil, meter.Cost{}, err, shards.Now())
	}
}

// trackEvents records a batch of watch events.
func (e *Executor) trackEvents(ctx context.Context, namespace string, cost meter.Cost) {
	principal, ok := tenancy.FromContext(ctx)
	if !ok {
		return
	}
	now, units := shards.Now(), int(cost.ReadUnits)+cost.Bytes/work.UnitBytes
	if weight := e.top.Sample(principal.Tenant, now, units, false); weight > 0 {
		e.top.Record(now, weight, &top.Event{
			Principal: principal, Address: intercept.TenantAddress(ctx), Namespace: namespace, Operation: "WatchEvents", Bytes: cost.Bytes, Work: units,
		})
	}
}

// work returns the units that the state machine counted. For reads and renewals, it estimates them.
func (a *admitted) work(response proto.Message, cost meter.Cost) int {
	if call := a.timing.call; call != nil && call.Units() > 0 {
		return call.Units()
	}
	if cost == (meter.Cost{}) {
		return 0
	}
	rows := max(1, int(a.rowsVisited), int(cost.WriteUnits))
	if page, ok := response.(*flotillav1.RangeResponse); ok {
		rows = max(rows, len(page.GetKvs()), int(page.GetCount()))
	}
	return rows + cost.Bytes/work.UnitBytes
}

// appendTargets appends the distinct keys and queues of a request, which may be invalid.
func appendTargets(targets []top.Target, op *procedure.Op, req proto.Message) []top.Target {
	for op, part := range machine.Parts(op, req) {
		if op == nil || len(targets) == targetsMax {
			break
		}
		if key := op.Key(part); len(key) > 0 {
			targets = appendTarget(targets, top.Target{Key: key})
			continue
		}
		switch r := part.(type) {
		case interface{ GetQueue() string }:
			targets = appendTarget(targets, top.Target{Queue: r.GetQueue()})
		case *flotillav1.TxnRequest:
			for _, c := range r.GetCompare() {
				targets = appendTarget(targets, top.Target{Key: c.GetKey()})
			}
		case *flotillav1.RangeRequest, *flotillav1.DeleteRequest, *flotillav1.WatchCreate:
			keys := op.Touches(part)[0].Names
			rest, ok := bytes.CutPrefix(keys.End, keys.Start)
			targets = appendTarget(targets, top.Target{Key: keys.Start, Range: !ok || string(rest) != "\x00"})
		}
	}
	return targets
}

func appendTarget(targets []top.Target, t top.Target) []top.Target {
	empty := len(t.Key) == 0 && t.Queue == "" && !t.Range
	if empty || len(targets) == targetsMax || slices.ContainsFunc(targets, func(other top.Target) bool {
		return other.Queue == t.Queue && other.Range == t.Range && bytes.Equal(other.Key, t.Key)
	}) {
		return targets
	}
	return append(targets, t)
}
