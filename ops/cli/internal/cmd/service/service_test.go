package service

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Any output of a health check is converted to a valid value for the service instance's note field. A failure to update the instance is
// reported once.
func TestHealthCheckResultsAreReported(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var stderr bytes.Buffer
	var notes []string
	check := healthCheck{command: `yes ü | head -n 100000 | tr -d '\n'; exit 1`, every: time.Millisecond, timeout: time.Minute}
	check.run(ctx, &term.Env{Err: &stderr}, flotilla.Instance{Service: "orders"}, func(_ context.Context, health flotilla.Health, note string) error {
		require.Equal(t, flotilla.HealthCritical, health)
		if notes = append(notes, note); len(notes) == 3 {
			stop()
		}
		return errors.New("nobody serves there")
	})
	require.Len(t, notes, 3, "a failed update is retried")
	require.True(t, utf8.ValidString(notes[0]))
	require.Len(t, notes[0], 999)
	require.True(t, strings.HasPrefix(notes[0], "the check failed (exit status 1) üü"), notes[0])
	require.Equal(t, "flotilla: failed to mark orders as critical: nobody serves there\n", stderr.String())
}

func TestInstanceIsCriticalOnlyAfterConsecutiveFailures(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	const results = "-+--+---+" // of the checks, in order
	var checks atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if n := int(checks.Add(1)); n > len(results) {
			stop()
		} else if results[n-1] == '-' {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer server.Close()
	reports := make(map[int64]flotilla.Health)
	check := healthCheck{http: server.URL, every: time.Millisecond, timeout: time.Minute, failuresMax: 3}
	check.run(ctx, &term.Env{Err: io.Discard}, flotilla.Instance{}, func(_ context.Context, health flotilla.Health, _ string) error {
		reports[checks.Load()] = health
		return nil
	})
	require.Equal(t, map[int64]flotilla.Health{1: flotilla.HealthCritical, 2: flotilla.HealthPassing, 8: flotilla.HealthCritical, 9: flotilla.HealthPassing}, reports)
}

func TestHealthCheckPassesEvenIfABackgroundProcessKeepsStdoutOpen(t *testing.T) {
	t.Parallel()
	// The background process keeps the check's stdout open. It exits when that pipe is closed.
	check := healthCheck{command: `while echo; do sleep 0.1; done & exit 0`, timeout: time.Minute}
	require.NoError(t, check.once(t.Context(), &flotilla.Instance{}))
}

// A signal cancels a pending registration.
func TestSignalCancelsAPendingRegistration(t *testing.T) {
	t.Parallel()
	suspended := connect.NewError(connect.CodePermissionDenied, errors.New("the tenant is suspended"))
	detail, err := connect.NewErrorDetail(&flotillav1.ErrorInfo{Reason: flotillav1.Reason_REASON_TENANT_SUSPENDED})
	require.NoError(t, err)
	suspended.AddDetail(detail)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = connect.NewErrorWriter().Write(w, r, suspended)
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	defer server.Close()
	client, err := flotilla.New(flotilla.Config{URL: server.URL, APIKey: "k"})
	require.NoError(t, err)
	defer client.Close()
	signals := make(chan os.Signal, 1)
	signals <- syscall.SIGTERM
	require.NoError(t, (&registerOptions{}).serve(t.Context(), &term.Env{Err: io.Discard}, client.Namespace("default").Registry, nil, signals))
}
