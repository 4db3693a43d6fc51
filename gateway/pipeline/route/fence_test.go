package route_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Replicas check the fencing token of a lease grant, lease revocation or compaction only if the command declares level 4. They always
// check that of a put.
func TestFencedLeaseCallsAndCompactionsNameTheirFeatureLevel(t *testing.T) {
	t.Parallel()
	fence := &flotillav1.Fence{Lock: "a", Token: 1}
	for name, c := range map[string]struct {
		request route.Request
		level   uint32
	}{
		"grant":             {&flotillav1.GrantLeaseRequest{Id: 7, Ttl: durationpb.New(1e9), Fence: fence}, 4},
		"grant, unfenced":   {&flotillav1.GrantLeaseRequest{Id: 7, Ttl: durationpb.New(1e9)}, 0},
		"revoke":            {&flotillav1.RevokeLeaseRequest{Id: 7, Fence: fence}, 4},
		"revoke, unfenced":  {&flotillav1.RevokeLeaseRequest{Id: 7}, 0},
		"compact":           {&flotillav1.CompactRequest{Revision: 7, Fence: fence}, 4},
		"compact, unfenced": {&flotillav1.CompactRequest{Revision: 7}, 0},
		"put":               {&flotillav1.PutRequest{Key: []byte("k"), Fence: fence}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := &oneCommand{}
			kv := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host, Level: func() uint32 { return machine.LevelServing }}), fakeCatalog{}, nil)
			_, err := route.Do[proto.Message](asTenant(t.Context(), tenancy.FullAccess()), kv, c.request)
			require.Error(t, err)
			require.Equal(t, c.level, host.last.GetLevel())
		})
	}
}
