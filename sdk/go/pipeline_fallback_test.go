package flotilla_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// narrow is a server behind a proxy that blocks streams. The server accepts at most two operations per batch, and only one result fits in
// a response.
type narrow struct {
	flotillav1connect.UnimplementedKVServiceHandler
	mu      sync.Mutex
	largest int
	applied map[string]int // how often each request ID was applied
}

func (n *narrow) Batch(_ context.Context, req *flotillav1.BatchRequest) (*flotillav1.BatchResponse, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.largest = max(n.largest, len(req.GetOperations()))
	if len(req.GetOperations()) > 2 {
		return nil, connect.NewError(connect.CodeResourceExhausted, errors.New("too many"))
	}
	response := new(flotillav1.BatchResponse)
	for i, op := range req.GetOperations() {
		result := refusal(connect.CodeInvalidArgument, flotillav1.Reason_REASON_TOO_LARGE, map[string]string{"limit": "batch_answer_bytes_max"})
		if i == 0 {
			n.applied[op.GetPut().GetRequestId()]++
			revision, _ := strconv.ParseUint(string(op.GetPut().GetKey()), 10, 64)
			result = putAnswer(revision)
		}
		response.Results = append(response.Results, result)
	}
	return response, nil
}

// If a batch is too large for the server, the client splits it instead of failing its operations.
func TestOversizedBatchesAreSplit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &narrow{applied: make(map[string]int)}
		_, calls := flotillav1connect.NewKVServiceHandler(server)
		client, err := flotilla.New(flotilla.Config{
			URL: "http://n1", APIKey: "flk_test", AttemptsMax: 1,
			HTTPClient: nodes{"n1": {handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if strings.HasSuffix(r.URL.Path, "/Pipeline") {
					w.WriteHeader(http.StatusHTTPVersionNotSupported)
					return
				}
				time.Sleep(time.Millisecond) //nolint:forbidigo // advances the fake clock, so that the other calls queue up
				calls.ServeHTTP(w, r)
			})}},
		})
		require.NoError(t, err)
		defer client.Close()
		var all sync.WaitGroup
		for i := range 200 {
			all.Go(func() {
				put, err := client.Namespace("n").KV.Put(t.Context(), strconv.Itoa(i), nil, nil)
				if err != nil || put.Revision != uint64(i) {
					t.Errorf("%d: %v, %v", i, put, err)
				}
			})
		}
		all.Wait()
		require.Greater(t, server.largest, 2, "the calls were batched")
		require.Len(t, server.applied, 200)
		for id, times := range server.applied {
			require.Equal(t, 1, times, id)
		}
	})
}

// The client detects that streams work again, even after many failed probes.
func TestStreamsAreProbedUntilTheyWork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		answers := &server{answer: func(*flotillav1.Operation) *flotillav1.OperationResult { return putAnswer(1) }}
		_, streams := flotillav1connect.NewKVServiceHandler(answers)
		_, calls := flotillav1connect.NewKVServiceHandler(&narrow{applied: make(map[string]int)})
		var through atomic.Bool
		tries := 0
		client, err := flotilla.New(flotilla.Config{
			URL: "http://n1", APIKey: "flk_test", AttemptsMax: 1,
			HTTPClient: nodes{"n1": {handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case !strings.HasSuffix(r.URL.Path, "/Pipeline"):
					calls.ServeHTTP(w, r)
				case through.Load():
					streams.ServeHTTP(w, r)
				default:
					tries++
					w.WriteHeader(http.StatusHTTPVersionNotSupported)
				}
			})}},
		})
		require.NoError(t, err)
		defer client.Close()
		for minute := range 20 {
			through.Store(minute >= 12)
			_, err := client.Namespace("n").KV.Put(t.Context(), "1", nil, nil)
			require.NoError(t, err)
			time.Sleep(time.Minute) //nolint:forbidigo // this sleeps on synctest's fake clock
		}
		require.Equal(t, 3, tries, "once in five minutes")
		require.NotEmpty(t, answers.operations())
	})
}

// If a proxy sends a stream's response headers and then stalls, the client must fall back to unary calls. This is a special case, because
// Go's HTTP/2 client ignores cancellation after the headers while it waits for more of the request body.
func TestStreamThatStallsAfterItsHeadersIsAbandoned(t *testing.T) {
	t.Parallel()
	_, calls := flotillav1connect.NewKVServiceHandler(&narrow{applied: make(map[string]int)})
	proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/Pipeline") {
			calls.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	proxy.EnableHTTP2 = true
	proxy.StartTLS()
	defer proxy.Close()
	defer proxy.CloseClientConnections()
	client, err := flotilla.New(flotilla.Config{URL: proxy.URL, APIKey: "flk_test", HTTPClient: proxy.Client()})
	require.NoError(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	put, err := client.Namespace("n").KV.Put(ctx, "7", nil, nil)
	require.NoError(t, err)
	require.Equal(t, uint64(7), put.Revision)
	require.NoError(t, client.Close())
}
