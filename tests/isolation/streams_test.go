package isolation

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3lockpb"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	// endPromised is the promised limit on how long a stream stays open after its credential becomes invalid. Streams that take longer to
	// close are logged.
	endPromised = 2 * time.Second
	// endMax is how long a stream may outlive its credential on a heavily loaded machine.
	endMax = 20 * time.Second
)

// The opened type is an open stream. Its `ended` channel receives the stream's error when the stream closes.
type opened struct {
	name  string
	ended chan error
}

// openStreams opens one idle stream of each kind on both ports.
func openStreams(t *testing.T, owner, credential string) []opened {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	var list []opened
	open := func(name string, receive func() error) {
		o := opened{name, make(chan error, 1)}
		go func() {
			for {
				if err := receive(); err != nil {
					o.ended <- err
					return
				}
			}
		}()
		list = append(list, o)
	}
	s := as(credential)
	key := []byte("quiet")

	watches, err := s.watches.Watch(ctx)
	require.NoError(t, err)
	require.NoError(t, watches.Send(watchCreate(&flotillav1.WatchCreate{Target: &flotillav1.WatchCreate_Key{Key: key}})))
	_, err = watches.Receive()
	require.NoError(t, err)
	open("Watch", func() error { _, err := watches.Receive(); return err })

	one, err := s.watches.WatchOne(ctx, &flotillav1.WatchOneRequest{Watch: &flotillav1.WatchCreate{Target: &flotillav1.WatchCreate_Key{Key: key}}})
	require.NoError(t, err)
	require.True(t, one.Receive(), "%v", one.Err())
	open("WatchOne", func() error {
		if one.Receive() {
			return nil
		}
		return fmt.Errorf("the watch ended: %w", one.Err())
	})

	pipeline, err := s.kv.Pipeline(ctx)
	require.NoError(t, err)
	require.NoError(t, pipeline.Send(&flotillav1.PipelineRequest{Operations: []*flotillav1.Operation{putOperation([]byte("other"))}}))
	_, err = pipeline.Receive()
	require.NoError(t, err)
	open("Pipeline", func() error { _, err := pipeline.Receive(); return err })

	keepAlive, err := s.leases.KeepAliveStream(ctx)
	require.NoError(t, err)
	require.NoError(t, keepAlive.Send(&flotillav1.KeepAliveStreamRequest{KeepAlive: &flotillav1.KeepAliveRequest{Ids: []int64{1}}}))
	_, err = keepAlive.Receive()
	require.NoError(t, err)
	open("KeepAliveStream", func() error { _, err := keepAlive.Receive(); return err })

	waits, err := s.waits.Await(ctx)
	require.NoError(t, err)
	require.NoError(t, waits.Send(&flotillav1.AwaitRequest{}))
	_, err = waits.Receive()
	require.NoError(t, err)
	open("Await", func() error { _, err := waits.Receive(); return err })

	observe, err := s.elections.Observe(ctx, &flotillav1.ObserveRequest{Name: "quiet"})
	require.NoError(t, err)
	require.True(t, observe.Receive(), "%v", observe.Err())
	open("Observe of an election", func() error {
		if observe.Receive() {
			return nil
		}
		return fmt.Errorf("the stream ended: %w", observe.Err())
	})

	lease, err := as(owner).leases.GrantLease(ctx, &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Hour)})
	require.NoError(t, err)
	take := &flotillav1.AcquireLockRequest{Name: "held", Lease: lease.GetId()}
	_, err = as(owner).locks.AcquireLock(ctx, take)
	require.NoError(t, err)
	open("AcquireLock", func() error {
		_, err := s.locks.AcquireLock(ctx, &flotillav1.AcquireLockRequest{Name: "held", Lease: lease.GetId(), Wait: durationpb.New(time.Hour)})
		return err
	})
	require.Eventually(t, func() bool {
		got, err := as(owner).locks.GetLock(ctx, &flotillav1.GetLockRequest{Name: "held"})
		return err == nil && got.GetLock().GetWaiterCount() == 1
	}, waitMax, time.Millisecond)

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, shared.node.APIURL()+"/v1/kv/quiet?watch=true", http.NoBody)
	require.NoError(t, err)
	request.Header.Set("Authorization", bearer(credential).header())
	events, err := http1("").Do(request)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, events.StatusCode)
	open("server-sent events", func() error {
		defer events.Body.Close()
		_, err := io.Copy(io.Discard, events.Body)
		return fmt.Errorf("the events ended: %w", err)
	})
	openEtcdStreams(ctx, t, owner, credential, open)
	return list
}

// openEtcdStreams calls its `open` argument for each kind of etcd stream. The Lock and Campaign calls block, because another credential
// (owner) already holds the lock and the leadership.
func openEtcdStreams(ctx context.Context, t *testing.T, owner, credential string, open func(string, func() error)) {
	t.Helper()
	conn := dialEtcd(t, "").conn
	mine, its := withToken(ctx, credential), withToken(ctx, owner)
	watches, err := pb.NewWatchClient(conn).Watch(mine)
	require.NoError(t, err)
	require.NoError(t, watches.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("quiet")}}}))
	_, err = watches.Recv()
	require.NoError(t, err)
	open("etcd's Watch", func() error { _, err := watches.Recv(); return err })

	keepAlive, err := pb.NewLeaseClient(conn).LeaseKeepAlive(mine)
	require.NoError(t, err)
	require.NoError(t, keepAlive.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
	_, err = keepAlive.Recv()
	require.NoError(t, err)
	open("LeaseKeepAlive", func() error { _, err := keepAlive.Recv(); return err })

	invoke := func(ctx context.Context, method string, request, response any) error {
		return conn.Invoke(ctx, method, request, response)
	}
	require.NoError(t, invoke(its, "/v3lockpb.Lock/Lock", &v3lockpb.LockRequest{Name: []byte("held")}, &v3lockpb.LockResponse{}))
	require.NoError(t, invoke(its, "/v3electionpb.Election/Campaign", &v3electionpb.CampaignRequest{Name: []byte("led")}, &v3electionpb.CampaignResponse{}))
	open("Lock", func() error {
		return invoke(mine, "/v3lockpb.Lock/Lock", &v3lockpb.LockRequest{Name: []byte("held")}, &v3lockpb.LockResponse{})
	})
	open("Campaign", func() error {
		return invoke(mine, "/v3electionpb.Election/Campaign", &v3electionpb.CampaignRequest{Name: []byte("led")}, &v3electionpb.CampaignResponse{})
	})
	for _, queue := range []string{"held/", "led/"} {
		require.Eventually(t, func() bool {
			waiting, err := pb.NewKVClient(conn).Range(its, &pb.RangeRequest{Key: []byte(queue), RangeEnd: endOf(queue), CountOnly: true})
			return err == nil && waiting.GetCount() == 2
		}, waitMax, time.Millisecond)
	}
	observe, err := conn.NewStream(mine, &grpc.StreamDesc{ServerStreams: true}, "/v3electionpb.Election/Observe")
	require.NoError(t, err)
	require.NoError(t, observe.SendMsg(&v3electionpb.LeaderRequest{Name: []byte("led")}))
	require.NoError(t, observe.CloseSend())
	require.NoError(t, observe.RecvMsg(&v3electionpb.LeaderResponse{}))
	open("Observe", func() error { return observe.RecvMsg(&v3electionpb.LeaderResponse{}) })
}

// requireEnded waits for all streams to close after their credential was invalidated.
func requireEnded(t *testing.T, list []opened) {
	t.Helper()
	began, late := time.Now(), time.After(endMax)
	for _, o := range list {
		select {
		case err := <-o.ended:
			require.Error(t, err, o.name)
			if took := time.Since(began); took > endPromised {
				t.Logf("%s ended after %s or sooner", o.name, took.Round(time.Millisecond))
			}
		case <-late:
			require.FailNow(t, "a stream outlives its credential", o.name)
		}
	}
	t.Logf("the last of %d streams ended after %s", len(list), time.Since(began).Round(time.Millisecond))
}

// requireOpen checks that no stream has closed.
func requireOpen(t *testing.T, list []opened) {
	t.Helper()
	for _, o := range list {
		select {
		case err := <-o.ended:
			require.NoError(t, err, "%s ended too early", o.name)
		default:
		}
	}
}
