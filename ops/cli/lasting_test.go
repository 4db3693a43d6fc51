package cli

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A mood selects how a moodyServer responds to calls.
type mood = int32

const (
	serves mood = iota
	suspends
	hangsUp
	denies
)

// A moodyServer is a fake server that the test can switch between returning empty responses and failing every call.
type moodyServer struct {
	flotillav1connect.UnimplementedLeaseServiceHandler
	url       string
	mood      atomic.Int32
	leaseGone atomic.Bool
	// resumed is a transcript that gets one line for each rejected KeepAlive call.
	resumed transcript
}

func newMoodyServer(t *testing.T, first mood) *moodyServer {
	t.Helper()
	s, mux := &moodyServer{}, http.NewServeMux()
	s.mood.Store(first)
	mux.Handle(flotillav1connect.NewKVServiceHandler(keysOf{}))
	mux.Handle(flotillav1connect.NewWatchServiceHandler(watchOf{}))
	mux.Handle(flotillav1connect.NewWaitServiceHandler(flotillav1connect.UnimplementedWaitServiceHandler{}))
	mux.Handle(flotillav1connect.NewLeaseServiceHandler(s))
	mux.HandleFunc(flotillav1connect.QueueServiceAwaitMessagesProcedure, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	mux.HandleFunc(flotillav1connect.RegistryServiceAwaitInstanceProcedure, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	mux.Handle("/", answers{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reason := flotillav1.Reason_REASON_TENANT_SUSPENDED
		switch s.mood.Load() {
		case serves:
			mux.ServeHTTP(w, r)
			return
		case hangsUp:
			panic(http.ErrAbortHandler)
		case denies:
			reason = flotillav1.Reason_REASON_PERMISSION_DENIED
		}
		if r.URL.Path == flotillav1connect.LeaseServiceKeepAliveProcedure {
			term.Writeln(&s.resumed, "refused")
		}
		refusal := connect.NewError(connect.CodePermissionDenied, errors.New(reason.String()))
		detail, _ := connect.NewErrorDetail(&flotillav1.ErrorInfo{Reason: reason})
		refusal.AddDetail(detail)
		_ = connect.NewErrorWriter().Write(w, r, refusal)
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	s.url = server.URL
	return s
}

func (s *moodyServer) GrantLease(_ context.Context, req *flotillav1.GrantLeaseRequest) (*flotillav1.GrantLeaseResponse, error) {
	return &flotillav1.GrantLeaseResponse{Id: 7, Ttl: req.GetTtl()}, nil
}

func (s *moodyServer) KeepAlive(context.Context, *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error) {
	kept := &flotillav1.KeptLease{Id: 7}
	if !s.leaseGone.Load() {
		kept.Ttl = durationpb.New(time.Second)
	}
	return &flotillav1.KeepAliveResponse{Leases: []*flotillav1.KeptLease{kept}}, nil
}

// A transcript collects output. It is safe for concurrent use.
type transcript struct {
	mu   sync.Mutex
	text []byte
}

func (s *transcript) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.text = append(s.text, p...)
	return len(p), nil
}

func (s *transcript) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return string(s.text)
}

// await waits until text has been written the given number of times.
func (s *transcript) await(t *testing.T, text string, times int) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Count(s.String(), text) >= times }, time.Minute, 10*time.Millisecond, "%q in: %s", text, s)
}

// running is a command that runs in the background.
type running struct {
	out, err transcript
	cancel   context.CancelFunc
	code     chan int
}

func (s *moodyServer) begin(t *testing.T, line string, command ...string) *running {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r := &running{cancel: cancel, code: make(chan int, 1)}
	env := &Env{In: strings.NewReader(""), Out: &r.out, Err: &r.err, LookupEnv: func(string) (string, bool) { return "", false }}
	go func() {
		r.code <- Main(ctx, env, slices.Concat(strings.Fields(line), []string{"--api-url", s.url, "--api-key", "k"}, command))
	}()
	return r
}

const (
	saysInterrupted = "flotilla: interrupted, retrying: "
	saysGoingOn     = "flotilla: resumed after "
)

// Long-running commands report an outage and its cause once.
func TestLongRunningCommandsReportOutages(t *testing.T) {
	t.Parallel()
	for mood, why := range map[mood]string{suspends: "SUSPENDED", hangsUp: ""} {
		s := newMoodyServer(t, mood)
		all := []*running{
			s.begin(t, "queue consume q", "--", "true"), s.begin(t, "config watch c"), s.begin(t, "service watch s"), s.begin(t, "election observe e"),
		}
		if mood == hangsUp {
			all = append(all, s.begin(t, "queue receive q --wait 1h"))
		}
		for _, r := range all {
			r.err.await(t, saysInterrupted, 1)
			require.Contains(t, r.err.String(), why)
			require.Equal(t, 1, strings.Count(r.err.String(), "\n"), r.err.String())
		}
		s.mood.Store(serves)
		all[0].err.await(t, saysGoingOn, 1)
		for _, r := range all {
			r.cancel()
			<-r.code
		}
	}
}

// `service register` starts its child command even while the registration is still being retried.
func TestServiceRegistrationIsRetriedUntilTheServerAcceptsIt(t *testing.T) {
	t.Parallel()
	s := newMoodyServer(t, suspends)
	const line = "service register web --address localhost --port 80"
	require.Equal(t, 7, <-s.begin(t, line, "--", "sh", "-c", "exit 7").code, "the command may end first")

	dir := t.TempDir()
	r := s.begin(t, line, "--", "sh", "-c", `mkfifo "$0/end"; echo begun; exit $(cat "$0/end")`, dir)
	r.out.await(t, "begun", 1)
	r.err.await(t, saysInterrupted+"REASON_TENANT_SUSPENDED", 1)
	s.mood.Store(serves)
	r.err.await(t, "registered web", 1)
	r.err.await(t, saysGoingOn, 1)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "end"), []byte("9"), 0o600))
	require.Equal(t, 9, <-r.code)

	s.mood.Store(denies)
	require.Equal(t, exit.NotAllowed, <-s.begin(t, line).code, "a permanent error stops the command")
}

// `lease keep-alive` stops only when the server reports that the lease is gone.
func TestKeepAliveKeepsRetryingAfterTheTTLHasPassed(t *testing.T) {
	t.Parallel()
	s := newMoodyServer(t, serves)
	r := s.begin(t, "lease keep-alive 7")
	r.out.await(t, "lease 7 lasts", 1)
	s.mood.Store(suspends)
	s.resumed.await(t, "refused", 3) // KeepAlive is only called after the TTL has passed
	r.err.await(t, saysInterrupted, 1)
	s.mood.Store(serves)
	r.err.await(t, saysGoingOn, 1)
	require.Empty(t, r.code)
	s.leaseGone.Store(true)
	require.Equal(t, exit.NotFound, <-r.code)
	require.Contains(t, r.err.String(), "does not exist or has expired")
}

// `queue stats --watch` exits if its first call is rejected, but retries if a later call is rejected.
func TestWatchingQueueStatsContinuesAfterARejectedCall(t *testing.T) {
	t.Parallel()
	s := newMoodyServer(t, suspends)
	require.Equal(t, exit.NotAllowed, <-s.begin(t, "queue stats q --watch").code)
	s.mood.Store(serves)
	r := s.begin(t, "queue stats q --watch")
	r.out.await(t, "0 ready", 1)
	s.mood.Store(suspends)
	r.err.await(t, saysInterrupted+"REASON_TENANT_SUSPENDED", 1)
	s.mood.Store(serves)
	r.err.await(t, saysGoingOn, 1)
	r.out.await(t, "0 ready", strings.Count(r.out.String(), "0 ready")+1)
	r.cancel()
	require.Zero(t, <-r.code)
}

func TestRetriesStopOnPermanentErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var p api.RetryPolicy
		unknown := &flotilla.Error{Code: connect.CodeUnauthenticated}
		require.False(t, p.ShouldRetry(&flotilla.Error{Code: connect.CodeInvalidArgument}))
		require.True(t, p.ShouldRetry(unknown))
		<-time.After(api.UnknownTimeout + time.Second)
		require.False(t, p.ShouldRetry(unknown))
		require.True(t, p.ShouldRetry(&flotilla.Error{Code: connect.CodeUnavailable}))
		require.True(t, p.ShouldRetry(unknown), "a different error resets the timeout")
	})
}

// A negative value must not remove a limit.
func TestNegativeLimitsAreUsageErrors(t *testing.T) {
	t.Parallel()
	s := newMoodyServer(t, serves)
	for _, r := range []*running{
		s.begin(t, "queue set q --messages-max -1"), s.begin(t, "queue set q --deliveries-max -1"),
	} {
		r.err.await(t, "cannot be negative: use 1 or more", 1)
		require.Equal(t, exit.BadUsage, <-r.code)
	}
}
