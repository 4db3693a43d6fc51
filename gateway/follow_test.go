package gateway_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// registrar returns a function that registers an instance of the service "orders" with some bytes of metadata.
func (s *served) registrar() func(id string, bytes int) {
	lease, err := s.holders().leases.GrantLease(s.t.Context(), &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Hour)})
	require.NoError(s.t, err)
	registry := flotillav1connect.NewRegistryServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
	return func(id string, bytes int) {
		s.t.Helper()
		instance := &flotillav1.Instance{Service: "orders", Id: id, Address: "10.0.0.1", Metadata: map[string]string{"padding": strings.Repeat("x", bytes)}}
		_, err := registry.RegisterInstance(s.t.Context(), &flotillav1.RegisterInstanceRequest{Lease: lease.GetId(), Instance: instance})
		require.NoError(s.t, err)
	}
}

// follow starts waits for the service "orders" that stay open, with IDs from 1.
func (w *waiting) follow(count int) {
	w.t.Helper()
	message := &flotillav1.AwaitRequest{}
	for id := range uint64(count) {
		wait := waitOf(w.t, id+1, &flotillav1.ResolveServiceRequest{Service: "orders", AcceptChanges: true})
		wait.Follow, message.Waits = true, append(message.GetWaits(), wait)
	}
	require.NoError(w.t, w.Send(message))
}

// changes receives a message, and returns the changes of the service in it by wait.
func (w *waiting) changes() map[uint64]*flotillav1.ResolveServiceResponse {
	w.t.Helper()
	message, err := w.Receive()
	require.NoError(w.t, err)
	found := make(map[uint64]*flotillav1.ResolveServiceResponse)
	for _, result := range message.GetResults() {
		require.True(w.t, result.GetMore(), "%v", result)
		require.NotContains(w.t, found, result.GetId())
		found[result.GetId()] = new(flotillav1.ResolveServiceResponse)
		require.NoError(w.t, result.GetAnswer().UnmarshalTo(found[result.GetId()]))
	}
	return found
}

func TestAFollowingWaitGetsDifferencesUntilItsKeyIsRevoked(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	register := s.registrar()
	register("a", 0)
	s.key = s.newKey()
	stream := s.await()
	stream.follow(1)
	last := stream.changes()[1]
	require.Nil(t, last.BaseVersion)
	for _, id := range []string{"b", "c"} {
		register(id, 0)
		next := stream.changes()[1]
		require.Equal(t, last.GetVersion(), next.GetBaseVersion())
		require.Len(t, next.GetInstances(), 1)
		require.Equal(t, id, next.GetInstances()[0].GetId())
		last = next
	}

	s.revoke(s.key)
	register("d", 0)
	_, err := stream.Receive()
	require.Equal(t, connect.CodeUnauthenticated, connect.CodeOf(err))
}

// The changes need more than the tenant's byte rate. Watchers must be slowed down, not rejected, and delay no other wait.
func TestThrottledWatchersGetMergedDifferences(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const watchers, changes = 1000, 30
		s := serve(t, gateway.Config{})
		register, holders := s.registrar(), s.holders()
		holder, waiter := holders.join("deploy"), holders.join("deploy")
		s.limit(&flotillav1.Limits{BytesPerSecond: 512 << 10, BytesBurst: 1 << 20})
		stream := s.await()
		stream.follow(watchers)
		for seen := 0; seen < watchers; {
			seen += len(stream.changes())
		}
		began := time.Now()
		for i := range changes {
			register("a", 3000+i)
		}
		register("b", 0)

		stream.ask(watchers+1, &flotillav1.AwaitLockRequest{Name: "deploy", Token: waiter})
		holders.release("deploy", holder)
		current, results, lockedAt := 0, 0, -1
		for current < watchers || lockedAt < 0 {
			message, err := stream.Receive()
			require.NoError(t, err)
			for _, result := range message.GetResults() {
				require.NotNil(t, result.GetAnswer(), "%v", result)
				var response flotillav1.ResolveServiceResponse
				if result.GetId() > watchers {
					lockedAt = current
					continue
				}
				require.NoError(t, result.GetAnswer().UnmarshalTo(&response))
				if results++; strings.Contains(fmt.Sprint(response.GetInstances()), `"b"`) {
					current++
				}
			}
		}
		require.Less(t, lockedAt, watchers, "the lock's result does not wait for the changes")
		require.Less(t, results, watchers*changes/4)
		require.Greater(t, time.Since(began), time.Second)
	})
}

// Each list of names has its own copy, which reads the documents although the client has them already.
func TestFillingCopiesCountsTowardTheByteRate(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const documentBytes, burst = 512 << 10, 4 << 20
		waiting := unread.New(unread.BytesMax)
		s := serve(t, gateway.Config{Unread: waiting})
		configs := flotillav1connect.NewConfigServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
		_, err := configs.PublishConfig(t.Context(), &flotillav1.PublishConfigRequest{
			Name: "large", ContentType: "text/plain", Body: []byte(strings.Repeat("x", documentBytes)),
		})
		require.NoError(t, err)
		served, err := configs.FetchConfigs(t.Context(), &flotillav1.FetchConfigsRequest{Names: []string{"large"}})
		require.NoError(t, err)

		s.limit(&flotillav1.Limits{BytesPerSecond: 256 << 10, BytesBurst: burst})
		for i := range 40 {
			unchanged, err := configs.FetchConfigs(t.Context(), &flotillav1.FetchConfigsRequest{
				Names: []string{"large", fmt.Sprint("other-", i)}, KnownSerials: []uint64{served.GetDocuments()[0].GetSerial(), 0}, AcceptChanges: true,
			})
			require.NoError(t, err)
			require.Empty(t, unchanged.GetDocuments())
		}
		require.Greater(t, waiting.Bytes(), documentBytes)
		require.Less(t, waiting.Bytes(), 2*burst)
	})
}
