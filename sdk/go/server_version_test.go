package flotilla_test

import (
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func invalidField(field string) *flotillav1.OperationResult {
	return refusal(connect.CodeInvalidArgument, flotillav1.Reason_REASON_INVALID_FIELD, map[string]string{"field": field})
}

// oldServer responds as 0.4.0 does: it knows neither the newer calls nor the newer fields of writes.
func oldServer(op *flotillav1.Operation) *flotillav1.OperationResult {
	switch {
	case op.GetCall() != nil:
		return invalidField("call")
	case op.GetTxn() != nil:
		return invalidField("compare[0].target")
	default:
		return invalidField("key")
	}
}

func TestCallsThatAnOldServerCannotServeNameTheRequiredVersion(t *testing.T) {
	t.Parallel()
	_, client := startInProcess(t, oldServer)
	ctx, ns := t.Context(), client.Namespace("default")
	errorOf := func(_ any, err error) error { return err }
	_, _, created := client.CreateAPIKey(ctx, flotilla.APIKeySpec{AllowList: []string{"192.0.2.1"}})
	for name, err := range map[string]error{
		"put with a TTL":     errorOf(ns.KV.Put(ctx, "a", nil, &flotilla.PutOptions{TTL: time.Minute})),
		"get with the TTL":   errorOf(ns.KV.GetWithTTL(ctx, "a")),
		"numeric comparison": errorOf(ns.KV.Txn(ctx, flotilla.Txn{If: []flotilla.Condition{flotilla.IfNumber("a", flotilla.Equal, 0)}})),
		"queue settings":     ns.Queue("q").Set(ctx, flotilla.QueueSettings{JobRetention: time.Hour}),
		"delayed messages":   errorOf(ns.Queue("q").PeekDelayed(ctx, 1)),
		"replaced rollout":   errorOf(ns.Configs.Rollback(ctx, "a", 1, &flotilla.PublishOptions{ReplacesRollout: 2})),
		"new API key":        created,
		"API key limits":     client.SetAPIKeyLimits(ctx, "a", flotilla.APIKeyLimits{ConnectionsMax: 1}),
	} {
		require.ErrorIs(t, err, flotilla.ErrUnimplemented, name)
		require.ErrorContains(t, err, "needs a server of 0.5.0 or later", name)
		require.False(t, flotilla.OutcomeUnknown(err), name)
	}
	require.ErrorContains(t, errorOf(ns.Queue("q").Job(ctx, flotilla.JobID(1))), "needs a server of 0.5.0 or later", "an unknown service")
}

func TestTimeLimitAndRedriveSourceAreNotSentToAServerThatWouldIgnoreThem(t *testing.T) {
	t.Parallel()
	_, client := startInProcess(t, oldServer)
	q := client.Namespace("default").Queue("q")
	_, redriven := q.RedriveFrom(t.Context(), "a", "")
	for feature, err := range map[string]error{"a time limit": q.Set(t.Context(), flotilla.QueueSettings{AttemptTimeout: time.Hour}), "a redrive by source": redriven} {
		require.ErrorIs(t, err, flotilla.ErrUnimplemented)
		require.ErrorContains(t, err, "does not support "+feature)
	}
}

func TestReplacingMessageIsNotSentToAnOldServer(t *testing.T) {
	t.Parallel()
	s, client := startInProcess(t, oldServer)
	ns, opts := client.Namespace("default"), &flotilla.SendOptions{UniqueKey: "k", Replace: true}
	_, err := ns.Queue("q").Send(t.Context(), nil, opts)
	require.ErrorIs(t, err, flotilla.ErrUnimplemented)
	_, err = ns.KV.Txn(t.Context(), flotilla.Txn{Else: []flotilla.Op{flotilla.OpSend("q", nil, opts)}})
	require.ErrorIs(t, err, flotilla.ErrUnimplemented)
	for _, op := range s.operations() {
		require.True(t, op.GetCall().MessageIs(&flotillav1.GetWithTTLRequest{}), op)
	}
}

func TestSupportedServerIsCheckedOnceAndKeepsItsErrors(t *testing.T) {
	t.Parallel()
	s, kv := start(t, func(*flotillav1.Operation) *flotillav1.OperationResult { return invalidField("key") })
	for range 3 {
		_, err := kv.Put(t.Context(), "", nil, &flotilla.PutOptions{TTL: time.Minute})
		require.ErrorIs(t, err, flotilla.ErrInvalid)
	}
	require.Len(t, s.operations(), 4)
}
