package chaos

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestStreamsDetectThatTheirNodeIsIsolated isolates each node in turn: the leader, the followers and a node without a replica. The
// namespace moves after the streams have started.
func TestStreamsDetectThatTheirNodeIsIsolated(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("it measures durations, which depend on the load with a real clock")
		}
		c := linkCluster{t: t, network: process.NewNetwork(t)}
		c.Cluster = process.StartCluster(t, process.ClusterConfig{Nodes: 4, Flags: []string{"--data-shards", "2"}, Network: c.network})
		c.WaitReplicated(t, 0, 3, replicatedMax)
		for node := range c.Nodes {
			c.requireStreamsNoticeCutOff(node)
		}
	})
}

func (c linkCluster) requireStreamsNoticeCutOff(node int) {
	t, name := c.t, fmt.Sprint("n", node+1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	mobile, pinned := c.listen(ctx, c.APIURLs(node), name), c.listen(ctx, c.APIURLs(node)[:1], name)
	lenient := c.watchWithEtcd(ctx, node, name)
	strict := c.watchWithEtcd(metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader), node, name)
	clusterSite(t, c.Cluster).move(t)
	<-time.After(time.Duration(1+node) * 4 * time.Second) // the fault hits different phases of a long poll
	require.Empty(t, strict)

	for other := range c.Nodes {
		if other != node {
			c.network.SetBetween(node, other, faultnet.Condition{Cut: true})
		}
	}
	due := time.After(rerouteMax)
	healthy := c.clientOf((node + 1) % len(c.Nodes))
	c.changeForListeners(healthy, name)
	<-due
	for kind, l := range mobile {
		require.True(t, poll(time.Second, l.changed.Load), "%s: %s", name, kind)
		require.NoError(t, l.client.State().Err, "%s: %s", name, kind)
	}
	require.NotEmpty(t, strict, name)
	require.ErrorIs(t, <-strict, rpctypes.ErrGRPCNoLeader)
	for range 10 { // long enough for the isolated replica to start serving stale reads
		for kind, l := range pinned {
			require.False(t, l.client.State().Connected, "%s: %s", name, kind)
		}
		<-time.After(time.Second)
	}
	require.Empty(t, lenient, name)

	c.network.Heal()
	for kind, l := range pinned {
		require.True(t, poll(time.Minute, func() bool { return l.changed.Load() && l.client.State().Connected }), "%s: %s", name, kind)
	}
	require.NoError(t, <-lenient)
	c.WaitReplicated(t, 0, 3, replicatedMax)
}

// A listener is a client that has one stream, and makes no other calls.
type listener struct {
	client  *flotilla.Client
	changed atomic.Bool
}

// listen starts a watch on a key, and also starts two observers of an election.
func (c linkCluster) listen(ctx context.Context, urls []string, name string) map[string]*listener {
	connect := func(serverless bool) *listener {
		client, err := flotilla.New(flotilla.Config{URLs: urls, APIKey: c.Info.APIKey, KeepURLOrder: true, TLS: c.TLS, DialContext: process.Dial, Serverless: serverless})
		require.NoError(c.t, err)
		c.t.Cleanup(func() { _ = client.Close() })
		return &listener{client: client}
	}
	watch, streaming, polling := connect(false), connect(false), connect(true)
	go func() {
		for _, err := range watch.client.Namespace(c.Info.Namespace).KV.Watch(ctx, flotilla.OneKey(name), nil) {
			watch.changed.Store(err == nil)
		}
	}()
	observe := func(observer *listener) {
		for leader, err := range observer.client.Namespace(c.Info.Namespace).Elections.Observe(ctx, name) {
			observer.changed.Store(err == nil && string(leader.Value) == name)
		}
	}
	go observe(streaming)
	go observe(polling)
	return map[string]*listener{"watch": watch, "wait stream": streaming, "long poll": polling}
}

func (c linkCluster) changeForListeners(ns *flotilla.Namespace, name string) {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	_, err := ns.KV.Put(ctx, name, nil, nil)
	require.NoError(c.t, err)
	_, err = ns.Elections.Campaign(ctx, name, []byte(name), nil)
	require.NoError(c.t, err)
}

// watchWithEtcd starts a watch through the etcd API. The returned channel receives nil when the first event arrives, or the stream's
// error.
func (c linkCluster) watchWithEtcd(ctx context.Context, node int, key string) <-chan error {
	stream, err := etcdserverpb.NewWatchClient(c.etcdOf(node)).Watch(metadata.AppendToOutgoingContext(ctx, "token", c.Info.APIKey))
	require.NoError(c.t, err)
	require.NoError(c.t, stream.Send(&etcdserverpb.WatchRequest{
		RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: &etcdserverpb.WatchCreateRequest{Key: []byte(key)}},
	}))
	_, err = stream.Recv()
	require.NoError(c.t, err)
	result := make(chan error, 1)
	go func() {
		_, err := stream.Recv()
		result <- err
	}()
	return result
}
