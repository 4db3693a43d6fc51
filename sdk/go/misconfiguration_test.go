package flotilla_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// patient returns a client that retries temporary errors for an hour.
func patient(t *testing.T, cfg flotilla.Config) *flotilla.KV {
	t.Helper()
	cfg.APIKey, cfg.Timeout, cfg.AttemptsMax = "flk_test", time.Hour, 1<<30
	client, err := flotilla.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	return client.Namespace("default").KV
}

// mistakes returns client configurations that do not match their servers, with the expected error message for each.
func mistakes(t *testing.T) map[string]struct {
	config flotilla.Config
	told   string
} {
	t.Helper()
	nothing := http.NotFoundHandler()
	start := func(handler http.Handler, prepare func(*httptest.Server)) *httptest.Server {
		s := httptest.NewUnstartedServer(handler)
		s.Config.ErrorLog = log.New(io.Discard, "", 0)
		s.EnableHTTP2 = true
		prepare(s)
		t.Cleanup(s.Close)
		return s
	}
	secure := start(nothing, (*httptest.Server).StartTLS)
	strict := start(nothing, func(s *httptest.Server) {
		s.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MinVersion: tls.VersionTLS13}
		s.StartTLS()
	})
	older := start(nothing, func(s *httptest.Server) {
		s.TLS = &tls.Config{MaxVersion: tls.VersionTLS12, MinVersion: tls.VersionTLS12}
		s.StartTLS()
	})
	plain := func(answer http.HandlerFunc) *httptest.Server {
		return start(answer, func(s *httptest.Server) {
			s.Config.Protocols = new(http.Protocols)
			s.Config.Protocols.SetHTTP1(true)
			s.Config.Protocols.SetUnencryptedHTTP2(true)
			s.Start()
		})
	}
	page := plain(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		_, _ = w.Write([]byte("<html>"))
	})
	absent := plain(nothing.ServeHTTP)
	pathless := plain(func(w http.ResponseWriter, _ *http.Request) { // the real API's response to an unknown path
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusNotFound)
		_, _ = w.Write([]byte(`{"code":12,"message":"path not found"}`))
	})
	calls, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	others := grpc.NewServer()
	t.Cleanup(others.Stop)
	go func() { _ = others.Serve(calls) }()
	moved := plain(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "https://api.example/", http.StatusMovedPermanently)
	})
	roots := x509.NewCertPool()
	roots.AddCert(secure.Certificate())
	trusted := func(change func(*tls.Config)) *tls.Config {
		c := &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
		if change != nil {
			change(c)
		}
		return c
	}
	return map[string]struct {
		config flotilla.Config
		told   string
	}{
		"an authority that is not trusted": {flotilla.Config{URL: secure.URL}, "authority"},
		"a certificate for another host": {
			flotilla.Config{URL: secure.URL, TLS: trusted(func(c *tls.Config) { c.ServerName = "other.example" })}, "does not match the host name",
		},
		"a certificate that has expired": {
			flotilla.Config{URL: secure.URL, TLS: trusted(func(c *tls.Config) {
				c.Time = func() time.Time { return secure.Certificate().NotAfter.Add(time.Hour) }
			})}, "renew it or check the system clock",
		},
		"no certificate of the client": {flotilla.Config{URL: strict.URL, TLS: trusted(nil)}, "certificate"},
		"no version of TLS in common": {
			flotilla.Config{URL: older.URL, TLS: trusted(func(c *tls.Config) { c.MinVersion = tls.VersionTLS13 })}, "incompatible TLS",
		},
		"http to an https port":    {flotilla.Config{URL: strings.Replace(secure.URL, "https", "http", 1)}, "https://"},
		"https to an http port":    {flotilla.Config{URL: strings.Replace(page.URL, "http", "https", 1)}, "http://"},
		"a web page":               {flotilla.Config{URL: page.URL}, "not the Flotilla API"},
		"no API there":             {flotilla.Config{URL: absent.URL}, "is the URL correct"},
		"a path too many":          {flotilla.Config{URL: pathless.URL + "/foo"}, `It has the path "/foo"`},
		"a port for gRPC alone":    {flotilla.Config{URL: "http://" + calls.Addr().String()}, "etcd or peer port"},
		"a redirect":               {flotilla.Config{URL: moved.URL}, "https://api.example/"},
		"a mistake at each of two": {flotilla.Config{URLs: []string{page.URL, secure.URL}}, ""},
	}
}

// Configuration errors are returned immediately for every kind of call.
func TestMisconfigurationFailsImmediately(t *testing.T) {
	t.Parallel()
	for name, mistake := range mistakes(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kv := patient(t, mistake.config)
			for _, err := range kv.Watch(t.Context(), flotilla.AllKeys(), nil) {
				require.ErrorContains(t, err, mistake.told)
			}
			_, err := kv.Put(t.Context(), "k", nil, nil)
			require.ErrorContains(t, err, mistake.told)
			require.False(t, flotilla.OutcomeUnknown(err), "the request never reached the API: %v", err)
			var e *flotilla.Error
			require.ErrorAs(t, err, &e)
			require.NotEqual(t, connect.CodeUnavailable, e.Code, "Unavailable would invite a retry")
			_, err = kv.Get(t.Context(), "k", nil)
			require.ErrorContains(t, err, mistake.told)
			require.ErrorContains(t, kv.Compact(t.Context(), 1), mistake.told, "a unary call")
		})
	}
}

// lostLease is a server that has no leases.
type lostLease struct {
	flotillav1connect.UnimplementedLeaseServiceHandler
}

func (lostLease) GetLease(context.Context, *flotillav1.GetLeaseRequest) (*flotillav1.GetLeaseResponse, error) {
	err := connect.NewError(connect.CodeNotFound, errors.New("no such lease"))
	detail, _ := connect.NewErrorDetail(&flotillav1.ErrorInfo{Reason: flotillav1.Reason_REASON_LEASE_NOT_FOUND})
	err.AddDetail(detail)
	return nil, err
}

// A not-found error from an RPC does not mean that the URL is wrong.
func TestNotFoundErrorIsNotTreatedAsAMisconfiguration(t *testing.T) {
	t.Parallel()
	_, handler := flotillav1connect.NewLeaseServiceHandler(lostLease{})
	client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: nodes{"n1": {handler: handler}}})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	_, err = client.Namespace("n").Leases.Get(t.Context(), 7, nil)
	require.ErrorIs(t, err, flotilla.ErrLeaseNotFound)
	require.ErrorContains(t, err, "no such lease")
}

func TestMisconfiguredServerDoesNotAffectOthers(t *testing.T) {
	t.Parallel()
	wrong := mistakes(t)["a web page"].config.URL
	s := httptest.NewUnstartedServer(nil)
	mux := http.NewServeMux()
	mux.Handle(flotillav1connect.NewKVServiceHandler(&server{answer: func(*flotillav1.Operation) *flotillav1.OperationResult { return putAnswer(3) }}))
	s.Config.Handler = mux
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	put, err := patient(t, flotilla.Config{URLs: []string{wrong, s.URL}}).Put(t.Context(), "k", nil, nil)
	require.NoError(t, err)
	require.EqualValues(t, 3, put.Revision)
}

// rotating is a server that can temporarily present a wrong certificate.
type rotating struct {
	servers nodes
	wrong   atomic.Bool
}

func (r *rotating) Do(req *http.Request) (*http.Response, error) {
	if r.wrong.Load() {
		return nil, x509.UnknownAuthorityError{}
	}
	return r.servers.Do(req)
}

// A running watch survives when the server switches to a bad certificate, even if fixing the certificate takes a long time.
func TestWatchSurvivesABadCertificateRotation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := &watchServer{parts: []watchPart{
			{answers: []*flotillav1.WatchResponse{created(4)}, err: connect.NewError(connect.CodeUnavailable, errors.New("the server starts again"))},
			{answers: []*flotillav1.WatchResponse{created(4), changes(5, false, "a")}, err: connect.NewError(connect.CodeUnavailable, errors.New("and again"))},
		}}
		_, handler := flotillav1connect.NewWatchServiceHandler(node)
		server := &rotating{servers: nodes{"n1": {handler: handler}}}
		client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: server})
		require.NoError(t, err)
		defer client.Close()
		var heard []error
		begun := time.Now()
		var last error
		shown := 0
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for batch, err := range client.Namespace("n").KV.WatchBatches(ctx, flotilla.AllKeys(), &flotilla.WatchOptions{
			Interrupted: func(err error) { heard = append(heard, err) },
		}) {
			if last = err; err != nil {
				break
			}
			shown++
			server.wrong.Store(true)
			if len(batch.Events) == 0 {
				time.AfterFunc(3*time.Hour, func() { server.wrong.Store(false) })
			} else {
				time.AfterFunc(time.Minute, cancel)
			}
		}
		require.Equal(t, 2, shown, "it went on once the certificate was right")
		require.ErrorIs(t, last, context.Canceled)
		require.InDelta(t, 181, time.Since(begun).Minutes(), 0.5)
		require.NotEmpty(t, heard)
		require.ErrorContains(t, heard[1], "authority")
	})
}

// With TLS 1.3, a rejected certificate can look like a broken connection, so the client has to diagnose the failure separately.
// All concurrent calls must get the result of that diagnosis.
func TestConcurrentCallsAllGetTheDiagnosedTLSError(t *testing.T) {
	t.Parallel()
	kv := patient(t, mistakes(t)["no certificate of the client"].config)
	errs := make(chan error, 20)
	for range cap(errs) {
		go func() { errs <- kv.Compact(t.Context(), 1) }()
	}
	for range cap(errs) {
		err := <-errs
		require.ErrorContains(t, err, "certificate")
		require.False(t, flotilla.OutcomeUnknown(err), "%v", err)
	}
}
