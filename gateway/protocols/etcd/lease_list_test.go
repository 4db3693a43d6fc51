package etcd_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestLeasesOfKeysWithATTLAreListedEvenAboveTheLeaseLimit(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	key := s.newTenant("acme")
	must(t)(s.catalog.SetTenantLimits(t.Context(), "acme", tenants.LimitsUpdate{Own: &flotillav1.Limits{LeasesMax: 10}}))

	exec := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: s.host}), s.catalog, s.meter)
	ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{
		Tenant: "acme", Limits: tenancy.Limits{}.WithDefaults(), Permissions: tenancy.FullAccess(),
	})
	const batches, batchKeys = 101, 100 // more than one page of leases
	for batch := range batches {
		txn := &flotillav1.TxnRequest{Namespace: "default"}
		for i := range batchKeys {
			put := &flotillav1.PutRequest{Key: fmt.Appendf(nil, "%d/%d", batch, i), Ttl: durationpb.New(time.Hour)}
			txn.Success = append(txn.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: put}})
		}
		must(t)(route.Do[*flotillav1.TxnResponse](ctx, exec, txn))
	}

	listed, err := pb.NewLeaseClient(dial(t, s.address)).LeaseLeases(as(t.Context(), key), &pb.LeaseLeasesRequest{})
	require.NoError(t, err)
	require.Len(t, listed.GetLeases(), batches*batchKeys)
}
