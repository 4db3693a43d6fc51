//go:build linux

package applications

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
)

const (
	observerTTLSeconds = 10
	callTimeout        = 3 * time.Second
)

// An observer detects failures that the applications would hide by listing their keys again or by getting a new lease. It writes through
// every node, holds a short lease, and watches all application keys on every node.
//
// Nothing in the test deletes keys, so a deletion means that a lease has expired. A gap in a key's versions means that an event was
// missed.
type observer struct {
	workers
	cluster *cluster
	// checksTerm enables the check that raft_term never decreases. It is set at feature level 11 and later. Patroni 4 ignores nodes whose
	// raft_term has decreased, although Patroni 3 does not.
	checksTerm atomic.Bool

	mu              sync.Mutex
	views           [nodes]view
	clusterID, term uint64
	violation       error // the first violation found
}

// A view is the state that the watch on one node has reported.
type view struct {
	revision int64
	versions map[string]int64
	deleted  []string
}

func startObserver(t *testing.T, c *cluster) *observer {
	t.Helper()
	conns := c.dial(t, c.Info.APIKey)
	lease, err := pb.NewLeaseClient(conns[0]).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: observerTTLSeconds})
	require.NoError(t, err)
	o := &observer{cluster: c, clusterID: lease.GetHeader().GetClusterId()}
	for i, conn := range conns {
		o.views[i].versions = make(map[string]int64)
		o.repeat(t, pollInterval, func(ctx context.Context) { o.watch(ctx, conn, &o.views[i]) })
		o.repeat(t, pollInterval, func(ctx context.Context) { o.write(ctx, conn, lease.GetID()) })
	}
	node := 0
	o.repeat(t, time.Second, func(ctx context.Context) {
		node = (node + 1) % nodes
		o.renew(ctx, conns[node], lease.GetID())
	})
	return o
}

// requireNoLoss checks that the watch on each running node has reported every change, and that no keys other than the given keys have
// expired.
func (o *observer) requireNoLoss(t *testing.T, expired ...string) {
	t.Helper()
	revision := o.cluster.put(t, "observer/mark", "")
	for i, node := range o.cluster.Nodes {
		if node.HasEnded() {
			continue
		}
		await(t, changeTimeout, fmt.Sprintf("the watch on n%d", i+1), func() error {
			o.mu.Lock()
			defer o.mu.Unlock()
			require.NoError(t, o.violation)
			v := &o.views[i]
			if v.revision < revision {
				return fmt.Errorf("at revision %d of %d", v.revision, revision)
			}
			require.Positive(t, v.versions["observer/leased"], "the observer has lost its lease")
			require.ElementsMatch(t, expired, v.deleted, "the keys whose leases have expired")
			return nil
		})
	}
}

// watch opens a watch from the view's last revision, and applies its events to the view until the stream fails.
func (o *observer) watch(ctx context.Context, conn *grpc.ClientConn, v *view) {
	request := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte(bulkPrefix), StartRevision: v.revision + 1}
	watch(ctx, conn, request, func(response *pb.WatchResponse) {
		o.mu.Lock()
		defer o.mu.Unlock()
		if response.GetCanceled() { // etcd clients do not resume a cancelled watch
			o.failf("the server canceled a watch: %v", response)
		}
		for _, event := range response.GetEvents() {
			key, version := string(event.GetKv().GetKey()), event.GetKv().GetVersion()
			if event.GetType() == mvccpb.Event_DELETE {
				v.deleted = append(v.deleted, key)
			} else if version != v.versions[key]+1 {
				o.failf("a watch reported version %d of %s after version %d", version, key, v.versions[key])
			}
			v.versions[key], v.revision = version, event.GetKv().GetModRevision()
		}
	})
}

// write writes a key so that the watches receive an event, and checks the response header. Calls fail while a node is down, so
// errors are ignored.
func (o *observer) write(ctx context.Context, conn *grpc.ClientConn, lease int64) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	o.mu.Lock()
	earlier, checksTerm := o.term, o.checksTerm.Load()
	o.mu.Unlock()
	response, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("observer/leased"), Lease: lease})
	if err != nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	header := response.GetHeader()
	if header.GetClusterId() != o.clusterID {
		o.failf("cluster_id changed from %d to %d", o.clusterID, header.GetClusterId())
	}
	if checksTerm && header.GetRaftTerm() < earlier {
		o.failf("raft_term fell from %d to %d", earlier, header.GetRaftTerm())
	}
	o.term = max(o.term, header.GetRaftTerm())
}

func (o *observer) renew(ctx context.Context, conn *grpc.ClientConn, lease int64) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
	if err != nil || stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}) != nil {
		return
	}
	if response, err := stream.Recv(); err == nil && response.GetTTL() <= 0 {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.failf("a renewal reported that lease %d has expired", lease)
	}
}

// failf records a violation. The caller holds mu.
func (o *observer) failf(format string, args ...any) {
	if o.violation == nil {
		o.violation = fmt.Errorf(format, args...)
	}
}

// watch opens a stream with one watch, and passes its responses to the handle function until the watch ends.
func watch(ctx context.Context, conn *grpc.ClientConn, request *pb.WatchCreateRequest, handle func(*pb.WatchResponse)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil || stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}) != nil {
		return
	}
	for response, err := stream.Recv(); err == nil; response, err = stream.Recv() {
		handle(response)
		if response.GetCanceled() {
			return
		}
	}
}
