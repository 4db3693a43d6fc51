package flotilla

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// A laggingNode takes some time for each write, and renews leases at once.
type laggingNode struct {
	flotillav1connect.UnimplementedKVServiceHandler
	flotillav1connect.UnimplementedLeaseServiceHandler
	network *pipeNetwork
	lag     atomic.Int64
	// renewals counts those on a stream.
	renewals atomic.Int64
}

func (n *laggingNode) Pipeline(_ context.Context, stream *connect.BidiStream[flotillav1.PipelineRequest, flotillav1.PipelineResponse]) error {
	for {
		request, err := stream.Receive()
		if err != nil {
			return nil //nolint:nilerr // the client has closed the stream
		}
		response := &flotillav1.PipelineResponse{}
		for _, op := range request.GetOperations() {
			response.Results = append(response.Results, &flotillav1.OperationResult{Id: op.GetId()})
		}
		if err := stream.Send(response); err != nil {
			return err
		}
	}
}

func (n *laggingNode) GrantLease(ctx context.Context, req *flotillav1.GrantLeaseRequest) (*flotillav1.GrantLeaseResponse, error) {
	select {
	case <-time.After(time.Duration(n.lag.Load())):
	case <-ctx.Done():
	}
	return &flotillav1.GrantLeaseResponse{Id: 1, Ttl: req.GetTtl()}, nil
}

func (*laggingNode) KeepAlive(context.Context, *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error) {
	return &flotillav1.KeepAliveResponse{Leases: []*flotillav1.KeptLease{{Id: 1, Ttl: durationpb.New(15 * time.Second)}}}, nil
}

func (n *laggingNode) KeepAliveStream(ctx context.Context, stream *connect.BidiStream[flotillav1.KeepAliveStreamRequest, flotillav1.KeepAliveStreamResponse]) error {
	for {
		_, err := stream.Receive()
		if err == nil {
			n.renewals.Add(1)
			kept, _ := n.KeepAlive(ctx, nil)
			err = stream.Send(&flotillav1.KeepAliveStreamResponse{KeepAlive: kept})
		}
		if err != nil {
			return err
		}
	}
}

func TestHedgingLeavesABusyClientWithOneConnection(t *testing.T) {
	for name, c := range map[string]struct {
		lags   [3]time.Duration
		settle time.Duration
		home   int
	}{
		"all nodes are slow": {lags: [3]time.Duration{4 * time.Second, 4 * time.Second, 4 * time.Second}, settle: 2 * time.Second},
		// Other namespaces would still use the first node, so its connection stays until it has been idle for long.
		"the last node responds": {lags: [3]time.Duration{time.Hour, time.Hour, 0}, settle: 2*idleMax + time.Minute, home: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			var all [3]laggingNode
			for i := range all {
				mux := http.NewServeMux()
				mux.Handle(flotillav1connect.NewKVServiceHandler(&all[i]))
				mux.Handle(flotillav1connect.NewLeaseServiceHandler(&all[i]))
				all[i].network, _ = newPipeNetwork(t, mux.ServeHTTP, nil, nil)
			}
			client, err := New(Config{
				URLs: []string{"http://a.localhost", "http://b.localhost", "http://c.localhost"}, APIKey: "flk_test", KeepURLOrder: true,
				DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
					return all[strings.IndexByte("abc", address[0])].network.dial(ctx, network, address)
				},
			})
			require.NoError(t, err)
			defer client.Close()
			leases := client.Namespace("default").Leases
			lease, err := leases.Hold(t.Context(), 15*time.Second, nil)
			require.NoError(t, err)
			pass(time.Minute)
			require.Positive(t, all[0].renewals.Load())

			for i, lag := range c.lags {
				all[i].lag.Store(int64(lag))
			}
			_, err = leases.Grant(t.Context(), time.Minute, nil)
			require.NoError(t, err, name)
			pass(c.settle)
			synctest.Wait()
			for i := range all {
				dialed, _ := all[i].network.dialed()
				require.Positive(t, dialed, "%s: node %d got no hedged request", name, i)
				require.Equal(t, i == c.home, all[i].network.open.Load() > 0, "%s: node %d", name, i)
			}
			require.Positive(t, all[c.home].renewals.Load(), name)
			require.NoError(t, lease.Err())
		})
	}
}
