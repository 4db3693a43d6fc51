package gateway_test

import (
	"bytes"
	"io"
	"net/http"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// TestOversizedRequestsAreRejected checks that every protocol rejects oversized requests as non-retryable, and accepts requests within
// the limits.
func TestOversizedRequestsAreRejected(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.limit(&flotillav1.Limits{ValueBytesMax: 4 << 20, RequestBytesMax: 4 << 20})
	for name, options := range map[string][]connect.ClientOption{
		"connect":          nil,
		"connect, gzip":    {connect.WithSendGzip()},
		"connect, JSON":    {connect.WithProtoJSON()},
		"gRPC":             {connect.WithGRPC()},
		"gRPC, gzip":       {connect.WithGRPC(), connect.WithSendGzip()},
		"gRPC-Web":         {connect.WithGRPCWeb()},
		"gRPC-Web in JSON": {connect.WithGRPCWeb(), connect.WithProtoJSON()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kv := flotillav1connect.NewKVServiceClient(http2(), s.url, append(options, connect.WithInterceptors(bearer(s.key)))...)
			put := func(valueBytes int) error {
				_, err := kv.Put(t.Context(), &flotillav1.PutRequest{Key: []byte("key"), Value: make([]byte, valueBytes)})
				return err
			}
			require.NoError(t, put(4<<20-100))
			for _, valueBytes := range []int{4 << 20, 4<<20 + 1, 20 << 20} {
				err := put(valueBytes)
				require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err), "%v", err)
				require.Equal(t, flotillav1.Reason_REASON_TOO_LARGE, infoIn(t, err).GetReason(), "%v", err)
			}
			require.NoError(t, put(1), "the connection is still usable")
		})
	}
}

func infoIn(t *testing.T, err error) *flotillav1.ErrorInfo {
	t.Helper()
	var failed *connect.Error
	require.ErrorAs(t, err, &failed)
	for _, detail := range failed.Details() {
		message, err := detail.Value()
		require.NoError(t, err)
		if info, ok := message.(*flotillav1.ErrorInfo); ok {
			return info
		}
	}
	require.FailNow(t, "no info", "%v", err)
	return nil
}

// An undecodable request gets an error in the usual format.
func TestUndecodableRequestsAreRejected(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.url+flotillav1connect.KVServicePutProcedure, bytes.NewBufferString(`{"kye": "aw=="}`))
	require.NoError(t, err)
	request.Header.Set("Authorization", "Bearer "+s.key)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusBadRequest, response.StatusCode, "%s", body)
	require.NotEmpty(t, response.Header.Get("Flotilla-Request-Id"))
	require.Contains(t, string(body), `unknown field \"kye\"`)
	require.Contains(t, string(body), "flotilla.v1.ErrorInfo")
}

// Lowering a size limit affects only later writes.
func TestLoweredLimitsKeepDataAccessible(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	const key = "a-long-key"
	revision := s.put(key, "a long value")
	s.limit(&flotillav1.Limits{KeyBytesMax: 4, ValueBytesMax: 4})
	kv := s.kv()

	got, err := kv.Get(t.Context(), &flotillav1.GetRequest{Key: []byte(key)})
	require.NoError(t, err)
	require.Equal(t, "a long value", string(got.GetKv().GetValue()))
	listed, err := kv.Range(t.Context(), &flotillav1.RangeRequest{Keys: &flotillav1.KeyRange{Prefix: []byte(key)}})
	require.NoError(t, err)
	require.Len(t, listed.GetKvs(), 1)
	compared, err := kv.Txn(t.Context(), &flotillav1.TxnRequest{Compare: []*flotillav1.Compare{{
		Subject: &flotillav1.Compare_Key{Key: []byte(key)}, Target: &flotillav1.Compare_Value{Value: []byte("a long value")},
	}}})
	require.NoError(t, err)
	require.True(t, compared.GetSucceeded())
	_, err = kv.Put(t.Context(), &flotillav1.PutRequest{Key: []byte(key)})
	require.Equal(t, flotillav1.Reason_REASON_TOO_LARGE, infoIn(t, err).GetReason())

	w := s.watch(s.key)
	w.create(&flotillav1.WatchCreate{Target: &flotillav1.WatchCreate_Key{Key: []byte(key)}, StartRevision: revision})
	require.Contains(t, w.next(), "created")
	require.Contains(t, w.next(), key+"=a long value")

	deleted, err := kv.Delete(t.Context(), &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: []byte(key)}})
	require.NoError(t, err)
	require.Equal(t, uint64(1), deleted.GetDeleted())
}
