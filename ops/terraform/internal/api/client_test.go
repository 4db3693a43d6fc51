package api

import (
	"context"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// script is a transport that fails with each error in turn, and then succeeds. A *connect.Error is sent as a response.
type script struct {
	failures []error
	urls     []string
	bodies   []string
	bearer   string
	// onRequest, if set, runs while a request is in flight.
	onRequest func()
}

func (s *script) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Method == http.MethodGet { // the version check
		return &http.Response{StatusCode: http.StatusMethodNotAllowed, Body: http.NoBody}, nil
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	s.urls, s.bodies, s.bearer = append(s.urls, req.URL.String()), append(s.bodies, string(body)), req.Header.Get("Authorization")
	if s.onRequest != nil {
		s.onRequest()
	}
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	response := httptest.NewRecorder()
	if len(s.urls) > len(s.failures) {
		response.Header().Set("Content-Type", "application/proto")
		return response.Result(), nil
	}
	failure := s.failures[len(s.urls)-1]
	if _, ok := errors.AsType[*connect.Error](failure); !ok {
		return nil, failure
	}
	err = connect.NewErrorWriter().Write(response, req, failure)
	return response.Result(), err
}

func (s *script) client(t *testing.T) *Client {
	t.Helper()
	c, err := newClient(Config{APIURL: "http://127.0.0.1:1, http://127.0.0.1:2/prefix/", APIKey: "\ufeffkey\r\n"}, s)
	require.NoError(t, err)
	return c
}

func rejection(t *testing.T, code connect.Code, reason flotillav1.Reason, retryAfter *durationpb.Duration) error {
	t.Helper()
	detail, err := connect.NewErrorDetail(&flotillav1.ErrorInfo{Reason: reason, RetryAfter: retryAfter})
	require.NoError(t, err)
	failure := connect.NewError(code, errors.New("rejected"))
	failure.AddDetail(detail)
	return failure
}

var errRefused = &net.OpError{Op: "dial", Err: errors.New("connection refused")}

func TestRetriesNeverApplyAChangeTwice(t *testing.T) {
	second := durationpb.New(time.Second)
	for name, tc := range map[string]struct {
		failure           error
		withID, withoutID int // the expected numbers of attempts
	}{
		"refused":         {errRefused, 2, 2},
		"rate limit":      {rejection(t, connect.CodeResourceExhausted, flotillav1.Reason_REASON_QUOTA_EXCEEDED, second), 2, 2},
		"reset":           {&net.OpError{Op: "read", Err: errors.New("connection reset")}, 2, 1},
		"proxy error":     {connect.NewError(connect.CodeUnavailable, errors.New("bad gateway")), 2, 1},
		"outcome unknown": {rejection(t, connect.CodeUnknown, flotillav1.Reason_REASON_OUTCOME_UNKNOWN, second), 2, 1},
		"storage quota":   {rejection(t, connect.CodeResourceExhausted, flotillav1.Reason_REASON_QUOTA_EXCEEDED, nil), 1, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &script{failures: []error{tc.failure}}
			req := &flotillav1.PublishConfigRequest{}
			_, err := s.client(t).Configs.PublishConfig(t.Context(), req)
			require.Len(t, s.urls, tc.withID, name)
			require.Equal(t, tc.withID == 1, err != nil, name)
			require.NotEmpty(t, req.GetRequestId())
			require.Len(t, slices.Compact(s.bodies), 1, "every attempt has the same request ID")

			s = &script{failures: []error{tc.failure}}
			_, err = s.client(t).Tenant.CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{})
			require.Len(t, s.urls, tc.withoutID, name)
			require.Equal(t, tc.withoutID == 1, err != nil, name)
		})
	}
}

func TestInterruptLetsTheCurrentAttemptFinishAndStopsRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, interrupt := context.WithCancel(t.Context())
		s := &script{onRequest: interrupt}
		_, err := s.client(t).Tenant.CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{})
		require.NoError(t, err, "the state must record the key")

		s = &script{failures: []error{&net.OpError{Op: "read", Err: errors.New("connection reset")}}}
		_, err = s.client(t).Configs.PublishConfig(ctx, &flotillav1.PublishConfigRequest{})
		require.ErrorContains(t, err, "may have been applied")
		require.Len(t, s.urls, 1)
	})
}

func TestAnOldServerIsDetectedAfterAFailover(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/proto")
	}))
	defer old.Close()
	stopped := httptest.NewServer(nil)
	stopped.Close()
	c, err := New(Config{APIURL: stopped.URL + "," + old.URL, APIKey: "key"})
	require.NoError(t, err)
	_, err = c.Tenant.CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{AllowList: []string{"192.0.2.1"}})
	require.ErrorContains(t, err, "needs a server of 0.5.0 or later")
}

func TestFailoverIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, start := &script{failures: slices.Repeat([]error{errRefused}, 1000)}, time.Now()
		_, err := s.client(t).Queues.GetQueue(t.Context(), &flotillav1.GetQueueRequest{})
		require.ErrorIs(t, err, errRefused)
		require.LessOrEqual(t, time.Since(start), retryPeriod)
		const method = flotillav1connect.QueueServiceGetQueueProcedure
		require.Equal(t, []string{"http://127.0.0.1:1" + method, "http://127.0.0.1:2/prefix" + method}, s.urls[:2])
		require.Equal(t, "Bearer key", s.bearer)
	})
}

func TestConfigurationErrorsNameTheArgument(t *testing.T) {
	s := &script{}
	_, err := s.client(t).Admin.GetTenant(t.Context(), &adminv1.GetTenantRequest{})
	require.ErrorContains(t, err, "ops_url, or the environment variable FLOTILLA_OPS_URL")
	require.Empty(t, s.urls)

	_, err = New(Config{APIURL: "localhost:7700"})
	require.ErrorContains(t, err, "invalid api_url")
}

func TestPrivateCA(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/proto")
	}))
	defer server.Close()
	call := func(caFile string) error {
		c, err := New(Config{APIURL: server.URL, APIKey: "key", CAFile: caFile})
		require.NoError(t, err)
		_, err = c.Queues.GetQueue(t.Context(), &flotillav1.GetQueueRequest{})
		return err
	}
	require.ErrorContains(t, call(""), "ca_file")

	file := filepath.Join(t.TempDir(), "ca.pem")
	text := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	require.NoError(t, os.WriteFile(file, []byte("\ufeff"+strings.ReplaceAll(text, "\n", "\r\n")), 0o600))
	require.NoError(t, call(file))
}
