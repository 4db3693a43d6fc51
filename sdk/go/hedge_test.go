package flotilla_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const hangs = time.Hour

// slowNode responds after a delay that depends on the namespace.
type slowNode struct {
	flotillav1connect.UnimplementedKVServiceHandler
	flotillav1connect.UnimplementedLeaseServiceHandler
	flotillav1connect.UnimplementedWatchServiceHandler
	delays  map[string]time.Duration
	rejects bool
	// revision is the revision that the node reports in its responses.
	revision   uint64
	requestIDs *sync.Map
}

func (n *slowNode) wait(ctx context.Context, namespace string) error {
	select {
	case <-time.After(n.delays[namespace]):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (n *slowNode) Batch(ctx context.Context, req *flotillav1.BatchRequest) (*flotillav1.BatchResponse, error) {
	put, result := req.GetOperations()[0].GetPut(), putAnswer(n.revision)
	n.requestIDs.Store(put.GetRequestId(), true)
	if n.rejects {
		result = refusal(connect.CodeAborted, flotillav1.Reason_REASON_REVISION_MISMATCH, nil)
	}
	return &flotillav1.BatchResponse{Results: []*flotillav1.OperationResult{result}}, n.wait(ctx, put.GetNamespace())
}

func (*slowNode) GrantLease(_ context.Context, req *flotillav1.GrantLeaseRequest) (*flotillav1.GrantLeaseResponse, error) {
	return &flotillav1.GrantLeaseResponse{Id: 1, Ttl: req.GetTtl()}, nil
}

func (n *slowNode) KeepAlive(ctx context.Context, req *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error) {
	return &flotillav1.KeepAliveResponse{Leases: []*flotillav1.KeptLease{{Id: 1, Ttl: durationpb.New(15 * time.Second)}}}, n.wait(ctx, req.GetNamespace())
}

func (n *slowNode) WatchOne(ctx context.Context, req *flotillav1.WatchOneRequest, stream *connect.ServerStream[flotillav1.WatchOneResponse]) error {
	err := errors.Join(n.wait(ctx, "watch "+req.GetWatch().GetNamespace()), stream.Send(&flotillav1.WatchOneResponse{Watch: &flotillav1.WatchResponse{Revision: n.revision}}))
	<-ctx.Done()
	return err
}

func slowAt(namespace string, delay time.Duration) *slowNode {
	return &slowNode{delays: map[string]time.Duration{namespace: delay}}
}

func clientOfSlow(t *testing.T, all ...*slowNode) *flotilla.Client {
	t.Helper()
	servers, ids := nodes{}, new(sync.Map)
	var urls []string
	for i, n := range all {
		host := fmt.Sprint("n", i+1)
		urls, n.revision = append(urls, "http://"+host), uint64(i+1)
		mux := http.NewServeMux()
		mux.Handle(flotillav1connect.NewKVServiceHandler(n))
		mux.Handle(flotillav1connect.NewLeaseServiceHandler(n))
		mux.Handle(flotillav1connect.NewWatchServiceHandler(n))
		servers[host], n.requestIDs = &node{handler: mux}, ids
	}
	client, err := flotilla.New(flotilla.Config{URLs: urls, APIKey: "flk_test", HTTPClient: servers, Serverless: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	return client
}

func TestHedgingAvoidsAHangingEndpointOnlyForTheAffectedNamespace(t *testing.T) {
	t.Parallel()
	for _, unary := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			client := clientOfSlow(t, slowAt("a", hangs), slowAt("b", hangs))
			began := time.Now()
			for _, name := range []string{"a", "b", "a", "b"} {
				if unary {
					_, err := client.Namespace(name).Leases.KeepAlive(t.Context(), 1)
					require.NoError(t, err)
				}
				_, err := client.Namespace(name).KV.Put(t.Context(), "k", nil, nil)
				require.NoError(t, err)
			}
			require.Equal(t, 2*time.Second, time.Since(began), "only the first call is delayed")
		})
	}
}

func TestHedgingQuicklySkipsTheEndpointsOfAnUnreachableRegion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := clientOfSlow(t, slowAt("a", hangs), slowAt("a", hangs), slowAt("a", hangs), slowAt("a", 0)).Namespace("a").KV.Put(t.Context(), "k", nil, nil)
		require.NoError(t, err)
		require.Equal(t, 3*time.Second, time.Since(began))
	})
}

func TestHedgedWriteReportsWhetherItMayHaveBeenApplied(t *testing.T) {
	t.Parallel()
	rejecting := func(delay time.Duration) *slowNode {
		n := slowAt("a", delay)
		n.rejects = true
		return n
	}
	for name, it := range map[string]struct {
		first, second     *slowNode
		seconds           int
		rejected, unknown bool
	}{
		"all are slow":                   {first: slowAt("a", 9*time.Second), second: slowAt("a", 9*time.Second), seconds: 9},
		"applied after a rejection":      {first: rejecting(3 * time.Second), second: slowAt("a", 3*time.Second), seconds: 5},
		"rejected twice":                 {first: rejecting(3 * time.Second), second: rejecting(3 * time.Second), seconds: 5, rejected: true},
		"rejected while the first hangs": {first: slowAt("a", hangs), second: rejecting(0), seconds: 2, rejected: true, unknown: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, err := clientOfSlow(t, it.first, it.second).Namespace("a").KV.Put(t.Context(), "k", nil, nil)
			require.Equal(t, it.rejected, err != nil, "%s: %v", name, err)
			require.Equal(t, it.unknown, flotilla.OutcomeUnknown(err), name)
			require.Equal(t, time.Duration(it.seconds)*time.Second, time.Since(began), name)
			ids := 0
			for range it.first.requestIDs.Range {
				ids++
			}
			require.Equal(t, 1, ids, name)
		})
	}
}

func TestHedgedRenewalsKeepALeaseAlive(t *testing.T) {
	t.Parallel()
	for name, pair := range map[string][2]*slowNode{
		"one endpoint hangs":      {slowAt("a", hangs), {}},
		"all are slow":            {slowAt("a", 8*time.Second), slowAt("a", 8*time.Second)},
		"another namespace hangs": {slowAt("b", hangs), slowAt("b", hangs)},
	} {
		synctest.Test(t, func(t *testing.T) {
			client := clientOfSlow(t, pair[0], pair[1])
			lease, err := client.Namespace("a").Leases.Hold(t.Context(), 15*time.Second, nil)
			require.NoError(t, err)
			_, err = client.Namespace("b").Leases.Hold(t.Context(), 15*time.Second, nil)
			require.NoError(t, err)
			<-time.After(5 * time.Minute)
			require.NoError(t, lease.Err(), name)
		})
	}
}

func TestWatchFailsOverFromAHangingEndpoint(t *testing.T) {
	t.Parallel()
	for _, hanging := range []string{"watch a", "a"} {
		synctest.Test(t, func(t *testing.T) {
			kv := clientOfSlow(t, slowAt(hanging, hangs), &slowNode{}).Namespace("a").KV
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			for batch, err := range kv.WatchBatches(ctx, flotilla.Prefix(""), nil) {
				require.NoError(t, err, hanging)
				if batch.Revision == 2 {
					break
				}
				_, err = kv.Put(ctx, "k", nil, nil)
				require.NoError(t, err)
			}
		})
	}
}
