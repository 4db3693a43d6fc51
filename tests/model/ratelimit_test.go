package model_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// Each call uses a random rate and burst. The state machine deletes token buckets once they have refilled, but the model does not. The
// comparison therefore also shows that the timing of those deletions does not affect results.
func TestRateLimitsAgreeWithModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		p := newLeasedPair(t)
		defer p.close()
		txn := func(t *rapid.T) {
			req := anyGuardedTxn(t, p.model.Revision(), 2)
			c := p.bounded(machine.CommandOf(req, nil))
			c.Level = machine.OpOf(req).LevelFor(req)
			compareCommand(t, p, req, c, p.model.Txn)
		}
		t.Repeat(map[string]func(*rapid.T){
			"txn": txn, "another txn": txn, "load": p.load, "quota": p.quota, "sweep": p.expire,
			"wait": func(t *rapid.T) { p.nowMS += rapid.Uint64Range(1, 2000).Draw(t, "ms") },
			"check": func(t *rapid.T) {
				compareBucketCall(t, p, &flotillav1.CheckRateLimitRequest{Limit: anyLimit(t)}, p.model.CheckRateLimit)
			},
			"refund": func(t *rapid.T) {
				compareBucketCall(t, p, &flotillav1.RefundRateLimitRequest{Limit: anyLimit(t)}, p.model.RefundRateLimit)
			},
			"reset": func(t *rapid.T) {
				compareBucketCall(t, p, &flotillav1.ResetRateLimitRequest{Name: anyLimit(t).GetName()}, p.model.ResetRateLimit)
			},
			"": func(t *rapid.T) {
				compareBucketCall(t, p, &flotillav1.GetRateLimitRequest{Limit: anyLimit(t)}, p.model.GetRateLimit)
			},
		})
		p.check(t)
	})
}

// anyLimit draws a random rate limit. It uses only two bucket names, so the number of token buckets never exceeds a quota that anyQuota
// returns.
func anyLimit(t *rapid.T) *flotillav1.RateLimit {
	return &flotillav1.RateLimit{
		Name: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "name"), Rate: rapid.Uint32Range(2, 3).Draw(t, "rate"),
		Period: rapid.SampledFrom([]*durationpb.Duration{nil, {Seconds: 4}}).Draw(t, "period"),
		Burst:  rapid.SampledFrom([]uint32{0, 2, 5}).Draw(t, "burst"), Cost: rapid.Uint32Range(0, 2).Draw(t, "cost"),
	}
}

func anyGuardedTxn(t *rapid.T, newest uint64, depth int) *flotillav1.TxnRequest {
	branch := func() (list []*flotillav1.TxnOperation) {
		if rapid.Bool().Draw(t, "writes") {
			add := anyAdd(t, newest)
			add.Fence = nil
			list = append(list, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Add{Add: add}})
		}
		if depth > 0 && rarely(t, 3, "nests") {
			list = append(list, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Txn{Txn: anyGuardedTxn(t, newest, depth-1)}})
		}
		return list
	}
	req := &flotillav1.TxnRequest{Success: branch(), Failure: branch()}
	for range rapid.IntRange(1, 2).Draw(t, "limits") {
		req.Compare = append(req.Compare, &flotillav1.Compare{Subject: &flotillav1.Compare_RateLimit{RateLimit: anyLimit(t)}})
	}
	if rarely(t, 3, "compares keys") {
		req.Compare = slices.Insert(req.Compare, rapid.IntRange(0, 1).Draw(t, "position"), anyCompare(t, newest))
	}
	return req
}

// compareBucketCall runs a rate limiter call that must succeed, and compares the response with the model's.
func compareBucketCall[Req, Res proto.Message](t *rapid.T, p *leasedPair, req Req, specified func(Req) (Res, error)) {
	op := machine.OpOf(req)
	call, err := op.Call(req)
	require.NoError(t, err)
	var response proto.Message
	if op.Reads() {
		view := p.rows.NewView()
		response, err = machine.ReadCall(view, leasedNamespace, p.nowMS, nil, call)
		require.NoError(t, view.Close())
	} else {
		response, err = p.apply(t, p.bounded(machine.CommandOf(call, nil)))
	}
	require.NoError(t, err)
	compare(t, req, func() (Res, error) {
		encoded, _ := response.(*internalv1.CallAnswer)
		decoded, err := op.Answer(encoded)
		typed, _ := decoded.(Res)
		return typed, err
	}, specified)
}
