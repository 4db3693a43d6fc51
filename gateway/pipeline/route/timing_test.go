package route_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// The slow request log shows how long a forwarded request waited for a leader or replica, and which node finally served the request.
func TestSlowRequestLogShowsForwardingDetails(t *testing.T) {
	t.Parallel()
	for _, pipelined := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f, log := newFleet(), &shardstest.Log{}
			f.leader, f.named, f.slow = "", "", 2*time.Second
			time.AfterFunc(time.Second, func() { f.set(func() { f.leader, f.named = "n2", "n2" }) })
			kv := route.NewExecutor(route.NewRouter(route.RouterConfig{
				NodeID: "n1", Local: localNode{f}, Remote: otherNodes{f}, Directory: f,
				Slow: shards.NewSlowLog(500*time.Millisecond, log.Logger(), prometheus.NewRegistry()),
			}), fakeCatalog{}, nil)
			ctx := asTenant(t.Context(), tenancy.FullAccess())
			if pipelined {
				p := kv.NewPipeline(10*time.Second, func(_ *flotillav1.Operation, _ proto.Message, err error) { require.NoError(t, err) },
					func(context.Context) error { return nil })
				p.Start(ctx, []*flotillav1.Operation{put(1, "a")})
				p.Wait()
			} else {
				_, err := route.Do[*flotillav1.PutResponse](ctx, kv, &flotillav1.PutRequest{Key: []byte("a")})
				require.NoError(t, err)
			}
			told := log.Find(t, "operation", "Put")
			require.Len(t, told, 1)
			require.Greater(t, told[0]["attempts"], 1.0)
			require.GreaterOrEqual(t, told[0]["earlier_attempts"], float64(time.Second))
			require.Equal(t, "n2", told[0]["node_id"])
			require.Zero(t, told[0]["elsewhere"])
			require.Zero(t, told[0]["admitted"])

			_, err := route.Do[*flotillav1.GetResponse](ctx, kv, &flotillav1.GetRequest{Key: []byte("a")})
			require.NoError(t, err)
			told = log.Find(t, "operation", "Get")
			require.Len(t, told, 1)
			require.EqualValues(t, 2*time.Second, told[0]["current"])
			require.Zero(t, told[0]["elsewhere"], "the other node answered at once")
			require.NotEmpty(t, told[0]["node_id"])
		})
	}
}
