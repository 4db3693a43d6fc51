package route

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// checkCall validates and prepares a procedure operation, which the operation table fully describes.
func (a *admitted) checkCall() error {
	if err := machine.CheckRequestID(a.request); err != nil {
		return err
	}
	if a.op.Fills(a.request) {
		if a.requestID() != "" {
			if err := a.rememberCall(); err != nil {
				return err
			}
		}
		if err := a.op.Fill(a.request, a.filling()); err != nil {
			return err
		}
	}
	a.op.SetSender(a.request, senderOf(a.principal))
	if err := a.op.Check(a.request); err != nil {
		return err
	}
	call, err := a.op.Call(a.request)
	if err != nil {
		return err
	}
	if a.op.Reads() {
		a.call, a.consistency = call, shards.Linearizable
		return nil
	}
	a.command = &internalv1.Command{Level: a.op.LevelFor(a.request), Operation: &internalv1.Command_Call{Call: call}}
	return nil
}

// senderOf returns a function that names a caller as the sender of messages. A caller without an API key has no name.
func senderOf(p *tenancy.Principal) func() string {
	return func() string {
		if p.KeyID == "" {
			return ""
		}
		return auth.AccessKeyID(p.KeyID)
	}
}

// filling returns the values that Op.Fill needs.
func (a *admitted) filling() procedure.Filling {
	return procedure.Filling{Now: time.Now(), Caller: a.principal.Actor, KeyName: a.principal.KeyName, Random: randomBytes}
}

func randomBytes(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.Read(b) // it never fails
	return b
}

// rememberCall is like remember, for procedure operations.
func (a *admitted) rememberCall() error {
	call, err := a.op.Call(a.request)
	if err != nil {
		return err
	}
	return a.remember(call)
}

// remember hashes the request before the gateway fills in any fields.
func (a *admitted) remember(request proto.Message) error {
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(request)
	if err != nil {
		return fmt.Errorf("encode a request: %w", err)
	}
	sum := sha256.Sum256(encoded)
	a.requestHash = sum[:]
	return nil
}

// preflight runs Op.Preflight for an operation or each part of a transaction. A rejected request may be a retry of
// one that was applied, so it is still sent, but only to fetch the stored response.
func (e *Executor) preflight(ctx context.Context, a *admitted) error {
	checked, err := false, error(nil)
	for op, part := range machine.Parts(a.op, a.request) {
		if op.Preflight == nil {
			continue
		}
		if checked, err = true, e.preflightOne(ctx, a, op, part); err != nil {
			break
		}
	}
	if err == nil && checked && a.op.IsCall {
		var call *internalv1.Call
		call, err = a.op.Call(a.request)
		a.command.Operation = &internalv1.Command_Call{Call: call}
	}
	refused, ok := errors.AsType[preflightError](err)
	if !ok {
		return err
	}
	if a.requestHash == nil {
		return refused.error
	}
	a.refused, a.command.OnlyKept = refused.error, true
	return nil
}

// preflightError is a rejection by Op.Preflight itself, as opposed to a failure to run it.
type preflightError struct{ error }

func (j preflightError) Unwrap() error { return j.error }

// needsPreflight reports whether a request has a preflight step, which may be slow.
func needsPreflight(op *procedure.Op, req proto.Message) bool {
	for op := range machine.Parts(op, req) {
		if op != nil && op.Preflight != nil {
			return true
		}
	}
	return false
}

// preflightOne checks one request. The caller does not see the data that it reads, and needs no access to it.
func (e *Executor) preflightOne(ctx context.Context, a *admitted, op *procedure.Op, req proto.Message) (err error) {
	defer intercept.Recovered(&err) // third-party parsers may panic
	ctx, cancel := retry.Within(ctx, retry.TimeoutDefault)
	defer cancel()
	var response proto.Message
	if question := op.Ask(req); question != nil {
		if response, err = e.askFor(ctx, a, question); err != nil {
			return err
		}
	}
	if err := procedure.AllowEach(a.principal, a.namespace, op.Reveals(req, response)); err != nil {
		return err
	}
	if err := e.preflightSlots.Take(ctx, a.tenant, a.route.Shard); err != nil {
		return err
	}
	defer e.preflightSlots.End(a.tenant)
	if err := ctx.Err(); err != nil { // the client disconnected
		return fmt.Errorf("judge a request: %w", err)
	}
	if err := op.Preflight(req, response); err != nil {
		if quotes, ok := errors.AsType[*procedure.QuoteError](err); ok {
			if err = quotes.Plain; procedure.AllowEach(a.principal, a.namespace, quotes.Access) == nil {
				err = quotes.Quoting
			}
		}
		return preflightError{err}
	}
	return nil
}

// askFor runs a read on the gateway's own behalf.
func (e *Executor) askFor(ctx context.Context, a *admitted, question proto.Message) (proto.Message, error) {
	asked := cmp.Or(machine.OpOf(question), machine.InternalOp(question))
	call, err := asked.Call(question)
	if err != nil {
		return nil, err
	}
	result, err := as[*internalv1.CallAnswer](e.follow(ctx, a, func(ctx context.Context) (proto.Message, error) {
		return shards.Ask(ctx, e.router, a.route.Shard, a.tenant, shards.Linearizable, shards.Query{
			Namespace: a.route.Namespace, Epoch: a.route.Epoch, Request: call, KeysMax: a.limits.RangeKeysMax, BytesMax: a.limits.RequestBytesMax,
		})
	}))
	if err != nil {
		return nil, err
	}
	a.rowsVisited += result.GetRowsVisited()
	return asked.Answer(result)
}

// opened decodes and redacts a response for the caller.
func (a *admitted) opened(response proto.Message, err error) (proto.Message, error) {
	if _, done := errors.AsType[*machine.AlreadyAppliedError](err); a.refused != nil && mvcc.IsRefusal(err) && !done {
		return nil, a.refused
	}
	if err != nil || !a.op.IsCall {
		return response, err
	}
	result, err := as[*internalv1.CallAnswer](response, err)
	if err != nil {
		return nil, err
	}
	a.rowsVisited += result.GetRowsVisited()
	if response, err = a.op.Answer(result); err == nil && a.op.Present != nil {
		a.op.Present(response, a.allowed, a.namespace)
	}
	return response, err
}
