package connections_test

import (
	"net/http"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

const overlap = 20 * time.Second

// writers holds one write function for each port and protocol. Each function uses its own connection and never retries.
type writers map[string]func() error

func (f *fixture) writers() writers {
	overHTTP := func(version int, method, target string) func() error {
		client := f.http(version)
		return func() error {
			_, err := f.send(client, method, target, `{"key": "aw=="}`)
			return err
		}
	}
	overGRPC := func(alsoOffers ...string) func() error {
		kv := pb.NewKVClient(f.grpc(f.etcd, alsoOffers...))
		return func() error {
			_, err := kv.Put(f.t.Context(), &pb.PutRequest{Key: []byte("k")})
			return err
		}
	}
	native := f.grpc(f.api)
	return writers{
		"etcd gRPC":             overGRPC(),
		"etcd gRPC in net/http": overGRPC("http/1.1"),
		"etcd HTTP/1.1":         overHTTP(1, http.MethodPost, f.etcd+"/v3/kv/put"),
		"etcd HTTP/2":           overHTTP(2, http.MethodPost, f.etcd+"/v3/kv/put"),
		"API HTTP/1.1":          overHTTP(1, http.MethodPut, f.api+"/v1/kv/k"),
		"API HTTP/2":            overHTTP(2, http.MethodPut, f.api+"/v1/kv/k"),
		"API gRPC": func() error {
			return native.Invoke(f.t.Context(), flotillav1connect.KVServicePutProcedure, &flotillav1.PutRequest{Key: []byte("k")}, new(flotillav1.PutResponse))
		},
	}
}

// during calls all write functions repeatedly for the duration d, and checks every result. The odd interval of 701 ms keeps the writes
// from coinciding with the server's timers.
func (w writers) during(t *testing.T, d time.Duration, check require.ErrorAssertionFunc) {
	t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); <-time.After(701 * time.Millisecond) {
		for name, write := range w {
			check(t, write(), name)
		}
	}
}

func TestNoWriteFailsWhenACertificateIsReplaced(t *testing.T) {
	t.Parallel()
	for name, replace := range map[string]func(*fixture, writers){
		"early in the overlap": func(f *fixture, w writers) {
			f.rotate(overlap)
			f.issue(day)
			w.during(f.t, overlap, require.NoError)
		},
		"late in the overlap": func(f *fixture, w writers) {
			f.rotate(overlap)
			w.during(f.t, overlap-5*time.Second, require.NoError)
			f.issue(day)
			w.during(f.t, 5*time.Second, require.NoError)
		},
		"while the client is idle": func(f *fixture, _ writers) {
			f.rotate(overlap)
			<-time.After(overlap - 5*time.Second)
			f.issue(day)
			<-time.After(5 * time.Second)
		},
		"a minute before a revocation": func(f *fixture, w writers) {
			old := f.rotate(day)
			f.issue(day)
			w.during(f.t, 63*time.Second, require.NoError)
			require.NoError(f.t, f.catalog.RevokeAPIKey(f.t.Context(), tenant, old))
		},
	} {
		t.Run(name, func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				f := newFixture(t, nil)
				w := f.writers()
				w.during(t, 4*time.Second, require.NoError)
				require.Len(t, w, int(f.dials.Load()), "a valid certificate keeps its connection")
				replace(f, w)
				w.during(t, 3*time.Second, require.NoError)
				require.LessOrEqual(t, int(f.dials.Load()), 5*len(w))
			})
		})
	}
}

func TestConnectionsDoNotOutliveTheirCertificate(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		f.issue(time.Minute)
		w := f.writers()
		w.during(t, 20*time.Second, require.NoError)
		f.issue(time.Minute)
		w.during(t, 58*time.Second, require.NoError)
		<-time.After(2 * time.Second)
		w.during(t, time.Second, require.Error)
	})
}

func TestClientReconnectsWithBackoffAfterItsCertificatesAPIKeyIsRevoked(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		w := f.writers()
		w.during(t, time.Second, require.NoError)
		require.NoError(t, f.catalog.RevokeAPIKey(t.Context(), tenant, f.rotate(day)))
		for name, write := range w {
			require.Regexp(t, "Unavailable|EOF", write(), "%s: the first error must be retryable", name)
		}
		<-time.After(time.Millisecond)
		w.during(t, 20*time.Second, func(t require.TestingT, err error, name ...any) {
			require.Regexp(t, "authentication failed|Unauthenticated|Unauthorized", err, name...)
		})
		require.LessOrEqual(t, int(f.dials.Load()), 12*len(w))
		f.issue(day)
		<-time.After(3500 * time.Millisecond)
		w.during(t, time.Second, require.NoError)
	})
}

func TestExpiryOfARotatedAPIKeyClosesItsWatchesWithARetryableError(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		client := pb.NewWatchClient(f.grpc(f.etcd))
		open := func() pb.Watch_WatchClient {
			stream, err := client.Watch(t.Context())
			require.NoError(t, err)
			require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}))
			created, err := stream.Recv()
			require.NoError(t, err)
			require.False(t, created.GetCanceled())
			return stream
		}
		stream := open()
		native, err := flotillav1connect.NewWatchServiceClient(f.http(2), "https://"+f.api).WatchMany(t.Context(),
			&flotillav1.WatchManyRequest{Watches: []*flotillav1.WatchCreate{{Target: &flotillav1.WatchCreate_Key{Key: []byte("k")}}}})
		require.NoError(t, err)
		require.True(t, native.Receive())

		start := time.Now()
		f.rotate(overlap)
		<-time.After(overlap - 5*time.Second)
		f.issue(day)
		_, err = stream.Recv()
		require.Equal(t, codes.Unavailable, status.Code(err), err)
		require.WithinDuration(t, start.Add(overlap), time.Now(), 2*time.Second)
		open()
		for native.Receive() {
			require.Empty(t, native.Msg().GetWatch().GetEvents())
		}
		require.Equal(t, connect.CodeUnavailable, connect.CodeOf(native.Err()))
	})
}

// After an API key is rotated, the old key can still renew leases for a moment after it expires. Patroni needs this grace period, because
// a failed renewal does not make it log in with its new password. Only the failure of another kind of call does.
func TestOldAPIKeyCanStillRenewLeasesOverJSONJustAfterARotationEnds(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		client := f.http(1)
		call := func(path string) error {
			_, err := f.send(client, http.MethodPost, f.etcd+"/v3/"+path, `{"ID": 7, "TTL": 600, "key": "aw=="}`)
			return err
		}
		f.token = f.key
		require.NoError(t, call("lease/grant"))
		f.rotate(overlap)
		<-time.After(overlap + time.Second)
		require.ErrorContains(t, call("kv/range"), "etcdserver: invalid auth token")
		require.NoError(t, call("lease/keepalive"))
		<-time.After(time.Second)
		require.ErrorContains(t, call("lease/keepalive"), "etcdserver: invalid auth token")
		f.token = f.key
		require.NoError(t, call("lease/keepalive"))
	})
}
