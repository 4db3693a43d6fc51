package route_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// inElse wraps a request in the failure branch of a transaction.
func inElse(req route.Request) route.Request {
	op := &flotillav1.TxnOperation{}
	mvcc.Choose(op, proto.Clone(req))
	return &flotillav1.TxnRequest{Failure: []*flotillav1.TxnOperation{op}}
}

func TestKeyTTLsAreValidatedAndAuthorized(t *testing.T) {
	t.Parallel()
	const invalid, denied = flotillav1.Reason_REASON_INVALID_FIELD, flotillav1.Reason_REASON_PERMISSION_DENIED
	key, ttl := []byte("a"), durationpb.New(time.Second)
	valid := []route.Request{
		&flotillav1.PutRequest{Key: key, Ttl: ttl}, &flotillav1.PutRequest{TtlKey: key, Ttl: ttl},
		&flotillav1.AddRequest{Key: key, Ttl: ttl}, &flotillav1.AddRequest{TtlKey: key, Ttl: ttl},
	}
	allowed := tenancy.Permissions{{Actions: tenancy.ActionRead | tenancy.ActionWrite, Prefix: key}, {Actions: tenancy.ActionLease}}
	for name, c := range map[string]struct {
		requests    []route.Request
		permissions tenancy.Permissions
		reason      flotillav1.Reason
	}{
		"admitted":         {valid, allowed, 0},
		"write permission": {valid, allowed[:1], 0},
		"another prefix":   {[]route.Request{&flotillav1.PutRequest{TtlKey: []byte("b"), Ttl: ttl}}, allowed, denied},
		"malformed": {[]route.Request{
			&flotillav1.PutRequest{Ttl: ttl},
			&flotillav1.PutRequest{TtlKey: key},
			&flotillav1.PutRequest{Key: key, TtlKey: key, Ttl: ttl},
			&flotillav1.PutRequest{Key: key, Ttl: ttl, Lease: 7},
			&flotillav1.PutRequest{Key: key, Ttl: ttl, IgnoreLease: true},
			&flotillav1.PutRequest{Key: key, Ttl: durationpb.New(0)},
			&flotillav1.AddRequest{Key: key, Ttl: durationpb.New(-time.Second)},
			&flotillav1.AddRequest{Key: key, TtlKey: key},
		}, allowed, invalid},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, write := range c.requests {
				for _, req := range []route.Request{proto.CloneOf(write), inElse(inElse(write))} {
					host := &oneCommand{}
					exec := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host, Level: func() uint32 { return machine.LevelServing }}), fakeCatalog{}, nil)
					_, err := route.Do[proto.Message](asTenant(t.Context(), c.permissions), exec, req)
					if c.reason != 0 {
						require.Equal(t, c.reason, apierr.ReasonOf(err), "%v: %v", req, err)
						require.Nil(t, host.last.GetOperation())
						continue
					}
					require.EqualValues(t, machine.LevelServing, host.last.GetLevel(), "%v: %v", req, err)
					require.EqualValues(t, tenancy.Limits{}.WithDefaults().LeasesMax, host.last.GetLeasesMax())
				}
			}
		})
	}
}
