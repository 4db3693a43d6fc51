package gateway_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// request sends a plain HTTP request in the background. The response's status code arrives on the returned channel.
func (s *served) request(ctx context.Context, key, method, path string, body io.Reader) <-chan int {
	s.t.Helper()
	request, err := http.NewRequestWithContext(ctx, method, s.url+path, body)
	require.NoError(s.t, err)
	request.Header.Set("Authorization", "Bearer "+key)
	request.Header.Set("Expect", "100-continue")
	status := make(chan int, 1)
	go func() {
		defer close(status)
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, ExpectContinueTimeout: waitMax}}
		if response, err := client.Do(request); err == nil {
			response.Body.Close()
			status <- response.StatusCode
		}
	}()
	return status
}

func (s *served) revoke(key string) {
	s.t.Helper()
	id, _, _ := strings.Cut(strings.TrimPrefix(key, "flk_"), "_")
	require.NoError(s.t, s.catalog.RevokeAPIKey(s.t.Context(), "tenant", id))
}

// A long-polling HTTP request fails with 401 when its API key is revoked. If it kept waiting, it would time out with 204 or 409.
func TestRevocationCancelsHTTPLongPolls(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/v1/queues/mails/receive?wait=30s", "/v1/locks/deploy?ttl=24h&wait=30s"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			waiting := unread.New(unread.BytesMax)
			s := serve(t, gateway.Config{Unread: waiting})
			require.Equal(t, http.StatusOK, <-s.request(t.Context(), s.key, http.MethodPost, "/v1/locks/deploy?ttl=1h", http.NoBody))
			key := s.newKey()
			status := s.request(t.Context(), key, http.MethodPost, path, http.NoBody)
			require.Eventually(t, func() bool { return waiting.Bytes() >= intercept.CallBytes }, waitMax, time.Millisecond)
			s.revoke(key)
			require.Equal(t, http.StatusUnauthorized, <-status)
		})
	}
}

// A lock waiter with a request ID normally keeps its queue position when it is disconnected, so that it can retry. If its API key is
// revoked, it must lose the position. Otherwise the lock would go to a caller with a revoked API key.
func TestRevokingAnAPIKeyRemovesItsLockWaiterEvenWithARequestID(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	require.Equal(t, http.StatusOK, <-s.request(t.Context(), s.key, http.MethodPost, "/v1/locks/deploy?ttl=1h", http.NoBody))
	key := s.newKey()
	leases := flotillav1connect.NewLeaseServiceClient(http2(), s.url, connect.WithInterceptors(bearer(key)))
	_, err := leases.GrantLease(t.Context(), &flotillav1.GrantLeaseRequest{Id: 7, Ttl: durationpb.New(time.Hour)})
	require.NoError(t, err)
	acquired := make(chan error, 1)
	go func() {
		locks := flotillav1connect.NewLockServiceClient(http2(), s.url, connect.WithInterceptors(bearer(key)))
		_, err := locks.AcquireLock(t.Context(), &flotillav1.AcquireLockRequest{Name: "deploy", Lease: 7, RequestId: "first", Wait: durationpb.New(time.Hour)})
		acquired <- err
	}()
	locks := flotillav1connect.NewLockServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
	hasWaiter := func() bool {
		found, err := locks.GetLock(t.Context(), &flotillav1.GetLockRequest{Name: "deploy"})
		return err != nil || found.GetLock().GetWaiterCount() > 0
	}
	require.Eventually(t, hasWaiter, waitMax, time.Millisecond)
	s.revoke(key)
	require.Equal(t, connect.CodeUnauthenticated, connect.CodeOf(<-acquired))
	require.False(t, hasWaiter())
}

// TestSlowUploadIsRejectedIfItsAPIKeyIsRevoked revokes the API key after the server has accepted the request headers, but before the body
// is complete.
func TestSlowUploadIsRejectedIfItsAPIKeyIsRevoked(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	for path, method := range map[string]string{"/v1/kv/key": http.MethodPut, "/v1/queues/mails/messages": http.MethodPost} {
		key, accepted := s.newKey(), make(chan struct{})
		body, upload := io.Pipe()
		status := s.request(httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got100Continue: func() { close(accepted) }}), key, method, path, body)
		<-accepted
		s.revoke(key)
		_, _ = io.WriteString(upload, "value")
		require.NoError(t, upload.Close())
		require.Equal(t, http.StatusUnauthorized, <-status, path)
	}
}
