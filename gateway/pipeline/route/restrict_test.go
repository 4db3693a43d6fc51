package route_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Commands that use a lease carry the key prefixes that the caller may write, because only the shard knows which keys are attached to the
// lease. The prefixes are omitted if the caller may write every key, or if the cluster still has older nodes.
func TestLeaseCommandsCarryWritePermissions(t *testing.T) {
	t.Parallel()
	some := tenancy.Permissions{
		{Actions: tenancy.ActionLease, Namespace: "default"},
		{Actions: tenancy.ActionWrite, Prefix: []byte("b")},
		{Actions: tenancy.ActionRead | tenancy.ActionWrite, Namespace: "default", Prefix: []byte("a")},
		{Actions: tenancy.ActionWrite, Namespace: "other"},
		{Actions: tenancy.ActionRead},
	}
	put := func(lease int64) *flotillav1.PutRequest {
		return &flotillav1.PutRequest{Key: []byte("a"), Lease: lease}
	}
	txn := func(op *flotillav1.TxnOperation) *flotillav1.TxnRequest {
		return &flotillav1.TxnRequest{Failure: []*flotillav1.TxnOperation{op}}
	}
	putIn := func(lease int64) *flotillav1.TxnRequest {
		return txn(&flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: put(lease)}})
	}
	for name, c := range map[string]struct {
		permissions tenancy.Permissions
		request     route.Request
		writable    []string // nil if the command omits the permissions
	}{
		"put on a lease":                  {some, put(7), []string{"a", "b"}},
		"put":                             {some, put(0), nil},
		"transaction":                     {some, putIn(7), []string{"a", "b"}},
		"nested transaction":              {some, txn(&flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Txn{Txn: putIn(7)}}), []string{"a", "b"}},
		"without a lease":                 {some, putIn(0), nil},
		"revoke":                          {some, &flotillav1.RevokeLeaseRequest{Id: 7}, []string{"a", "b"}},
		"revoke without write permission": {some[:1], &flotillav1.RevokeLeaseRequest{Id: 7}, []string{}},
		"delete":                          {some, deleteOf("a"), nil},
		"with full access":                {tenancy.FullAccess(), &flotillav1.RevokeLeaseRequest{Id: 7}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := &oneCommand{}
			kv := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host, Level: func() uint32 { return machine.LevelServing }}), fakeCatalog{}, nil)
			ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{Tenant: "t", Permissions: c.permissions, Limits: tenancy.Limits{}.WithDefaults()})
			_, err := route.Do[proto.Message](ctx, kv, c.request)
			require.Error(t, err)
			require.NotZero(t, host.last.GetNamespaceId(), "the request was admitted")
			var want *internalv1.KeyPrefixes
			if c.writable != nil {
				want = &internalv1.KeyPrefixes{}
				for _, prefix := range c.writable {
					want.Prefixes = append(want.Prefixes, []byte(prefix))
				}
			}
			require.True(t, proto.Equal(want, host.last.GetWritable()), "%v", host.last.GetWritable())
		})
	}
}
