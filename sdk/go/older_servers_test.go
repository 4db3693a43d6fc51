package flotilla_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func emptyKeyAt(field string) *flotillav1.OperationResult {
	return refusal(connect.CodeInvalidArgument, flotillav1.Reason_REASON_INVALID_FIELD, map[string]string{"field": field})
}

func TestPutWithATTLUsesASeparateLeaseOnAnOlderServer(t *testing.T) {
	t.Parallel()
	for name, rejection := range map[string]*flotillav1.OperationResult{
		"older server": emptyKeyAt("key"),
		"older level":  refusal(connect.CodeUnimplemented, flotillav1.Reason_REASON_UNIMPLEMENTED, nil),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &server{answer: func(op *flotillav1.Operation) *flotillav1.OperationResult {
				if len(op.GetPut().GetKey()) == 0 {
					return rejection
				}
				return putAnswer(2)
			}}
			grants := make(chan *flotillav1.GrantLeaseRequest, 1)
			const path = flotillav1connect.LeaseServiceGrantLeaseProcedure
			mux := http.NewServeMux()
			mux.Handle(flotillav1connect.NewKVServiceHandler(s))
			mux.Handle(path, connect.NewUnaryHandlerSimple(path, func(_ context.Context, req *flotillav1.GrantLeaseRequest) (*flotillav1.GrantLeaseResponse, error) {
				grants <- req
				return &flotillav1.GrantLeaseResponse{Id: req.GetId(), Ttl: req.GetTtl()}, nil
			}))
			h := httptest.NewUnstartedServer(mux)
			h.Config.Protocols = new(http.Protocols)
			h.Config.Protocols.SetUnencryptedHTTP2(true)
			h.Start()
			defer h.Close()
			client, err := flotilla.New(flotilla.Config{URL: h.URL, APIKey: "flk_test"})
			require.NoError(t, err)
			defer client.Close()

			_, err = client.Namespace("default").KV.Put(t.Context(), "a", nil, &flotilla.PutOptions{TTL: time.Minute})
			require.NoError(t, err)
			require.Len(t, grants, 1)
			grant, sent := <-grants, s.operations()
			require.Len(t, sent, 2)
			require.Equal(t, time.Minute, grant.GetTtl().AsDuration())
			require.Equal(t, grant.GetId(), sent[1].GetPut().GetLease())
			require.Equal(t, sent[0].GetPut().GetRequestId(), sent[1].GetPut().GetRequestId())
		})
	}
}

func TestWriteWithATTLReturnsUnimplementedOnAnOlderServer(t *testing.T) {
	t.Parallel()
	withTTL := &flotilla.AddOptions{TTL: time.Minute}
	txn := flotilla.Txn{
		Then: []flotilla.Op{flotilla.OpPut("a", nil, &flotilla.PutOptions{TTL: time.Minute}), flotilla.OpPut("", nil, nil)},
		Else: []flotilla.Op{flotilla.OpTxn(flotilla.Txn{Then: []flotilla.Op{flotilla.OpAdd("a", 1, withTTL)}})},
	}
	for field, want := range map[string]error{
		"success[0].put.key":                flotilla.ErrUnimplemented,
		"failure[0].txn.success[0].add.key": flotilla.ErrUnimplemented,
		"success[0].put.precondition":       flotilla.ErrInvalid,
		"success[1].put.key":                flotilla.ErrInvalid,
	} {
		_, kv := start(t, func(*flotillav1.Operation) *flotillav1.OperationResult { return emptyKeyAt(field) })
		_, err := kv.Txn(t.Context(), txn)
		require.ErrorIs(t, err, want, field)
	}
	_, kv := start(t, func(*flotillav1.Operation) *flotillav1.OperationResult { return emptyKeyAt("key") })
	_, err := kv.Add(t.Context(), "a", 1, withTTL)
	require.ErrorIs(t, err, flotilla.ErrUnimplemented)
	_, err = kv.Add(t.Context(), "", 1, withTTL)
	require.ErrorIs(t, err, flotilla.ErrInvalid)
}

func TestOlderServerRejectsNewCallsAsUnimplemented(t *testing.T) {
	t.Parallel()
	rejecting := func(field string) *flotilla.KV {
		_, kv := start(t, func(*flotillav1.Operation) *flotillav1.OperationResult { return emptyKeyAt(field) })
		return kv
	}
	_, err := rejecting("call").GetWithTTL(t.Context(), "a")
	require.ErrorIs(t, err, flotilla.ErrUnimplemented)
	_, err = rejecting("key").SetTTL(t.Context(), "a", time.Minute, nil)
	require.ErrorIs(t, err, flotilla.ErrUnimplemented)

	txn := flotilla.Txn{
		If:   []flotilla.Condition{flotilla.IfNumber("a", flotilla.Equal, 0), {}},
		Then: []flotilla.Op{flotilla.OpTxn(flotilla.Txn{If: []flotilla.Condition{flotilla.IfRateLimit("b", flotilla.RateLimit{Rate: 1}, 1)}})},
	}
	for field, want := range map[string]error{
		"compare[0].target":                 flotilla.ErrUnimplemented,
		"success[0].txn.compare[0].subject": flotilla.ErrUnimplemented,
		"compare[0].key":                    flotilla.ErrInvalid,
		"compare[1].subject":                flotilla.ErrInvalid,
	} {
		_, err := rejecting(field).Txn(t.Context(), txn)
		require.ErrorIs(t, err, want, field)
	}
}

func TestSettingJobRetentionFailsOnAnOlderServer(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	mux.HandleFunc(flotillav1connect.QueueServiceSetQueueProcedure, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/proto")
	})
	server := httptest.NewServer(mux)
	defer server.Close()
	client, err := flotilla.New(flotilla.Config{URL: server.URL, APIKey: "flk_test", HTTPClient: server.Client()})
	require.NoError(t, err)
	defer client.Close()
	q := client.Namespace("default").Queue("jobs")
	require.ErrorContains(t, q.Set(t.Context(), flotilla.QueueSettings{JobRetention: time.Hour}), "does not support tracked jobs")
	require.NoError(t, q.Set(t.Context(), flotilla.QueueSettings{Retention: time.Hour}))
}
