package route

import (
	"cmp"
	"context"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// timing records a request's phases for the slow operation log, at the cost of a few clock reads.
type timing struct {
	// came is the arrival time, begun the end of admission and per-key queuing, and sent the start of the last
	// attempt.
	came, begun, sent shards.Moment
	attempts          int
	// node and call describe the last attempt of a write.
	node string
	call *shards.Call
	// rewriteRate is the shards.Call.RewriteRate of each attempt.
	rewriteRate uint64
	// unknown is the error of an attempt that may have been applied.
	unknown error
	// read is set once a read has been sent.
	read *shards.ReadTimes
}

// begin records the start of the first attempt.
func (t *timing) begin(now shards.Moment) { t.begun, t.sent = now, now }

// attrs returns the duration of each phase so far.
func (t *timing) attrs(now shards.Moment) []slog.Attr {
	if t.begun == 0 { // rejected or canceled during admission
		return []slog.Attr{slog.Duration("admitted", now.Since(t.came))}
	}
	attrs := []slog.Attr{slog.Duration("admitted", t.begun.Since(t.came))}
	if t.read != nil {
		return append(append(attrs, slog.Duration("queued", t.sent.Since(t.begun))), t.read.Attrs(now.Since(t.sent))...)
	}
	if t.call == nil {
		return attrs
	}
	if t.attempts > 1 {
		attrs = append(attrs, slog.Int("attempts", t.attempts), slog.Duration("earlier_attempts", t.sent.Since(t.begun)))
	}
	if here, ok := t.call.Times(); ok {
		return append(attrs, here.Attrs()...)
	}
	if t.node == "" {
		return append(attrs, slog.Duration("leaderless", now.Since(t.sent)))
	}
	return append(attrs, slog.Duration("elsewhere", now.Since(t.sent)), slog.String("node_id", t.node))
}

// logIfSlow logs a slow request. It skips waits, and lease renewals, which are logged per batch.
func (e *Executor) logIfSlow(ctx context.Context, req Request, a *admitted, response proto.Message, err error, now shards.Moment) {
	slow, took := e.router.cfg.Slow, now.Since(a.timing.came)
	if !slow.Counts(took) || a.waitTime() > 0 {
		return
	}
	principal, ok := tenancy.FromContext(ctx)
	if _, renews := req.(*flotillav1.KeepAliveRequest); renews || !ok {
		return
	}
	slow.Tell(principal.Tenant, took, func() []slog.Attr {
		op, code := cmp.Or(machine.OpOf(req), machine.InternalOp(req)), "ok"
		if err != nil {
			code = apierr.CodeOf(err).String()
		}
		attrs := []slog.Attr{slog.String("operation", shards.OperationName(req)), slog.String("code", code)}
		if a.route.Shard != 0 {
			attrs = append(attrs, slog.String("namespace", a.namespace), slog.Uint64("shard_id", uint64(a.route.Shard)))
		}
		if id := intercept.RequestID(ctx); id != "" {
			attrs = append(attrs, slog.String("request_id", id))
		}
		attrs = append(attrs, slog.Int("request_bytes", meter.RequestBytes(op, req)), slog.Int("answer_bytes", meter.CostOf(op, req, response, err).Bytes))
		return append(attrs, a.timing.attrs(now)...)
	})
}
