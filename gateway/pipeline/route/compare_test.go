package route_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// The gateway sets the Compared flag on each command that has a request ID. The shard then checks that
// a retry equals the original request. The gateway must therefore leave the request as the client sent it, even when the gateway chooses
// a lease ID.
func TestRetriesAreComparedWithTheOriginalRequest(t *testing.T) {
	t.Parallel()
	put := &flotillav1.PutRequest{Key: []byte("k"), Value: []byte("v"), RequestId: "r"}
	grant := &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Minute), RequestId: "r"}
	named := &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Minute), RequestId: "r", Id: 7}
	without := &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Minute)}
	for name, c := range map[string]struct {
		request  route.Request
		compared bool
	}{
		"put":                         {put, true},
		"put without an id":           {&flotillav1.PutRequest{Key: []byte("k")}, false},
		"transaction that reads":      {&flotillav1.TxnRequest{RequestId: "r"}, true},
		"lease":                       {grant, true},
		"lease with an id of its own": {named, true},
		"lease without a request id":  {without, false},
		"renewal":                     {&flotillav1.KeepAliveRequest{Ids: []int64{7}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := &oneCommand{}
			kv := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host, Level: func() uint32 { return machine.LevelServing }}), fakeCatalog{}, nil)
			ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{Tenant: "t", Permissions: tenancy.FullAccess(), Limits: tenancy.Limits{}.WithDefaults()})
			sent, ok := proto.Clone(c.request).(route.Request)
			require.True(t, ok)
			_, err := route.Do[proto.Message](ctx, kv, sent)
			require.Error(t, err)
			require.Equal(t, c.compared, host.last.GetCompared())
			chosen := host.last.GetGrantLease()
			if !c.compared {
				require.Zero(t, chosen.GetId())
				require.Equal(t, chosen != nil, chosen.GetRequest().GetId() != 0)
				return
			}
			if chosen != nil {
				require.True(t, proto.Equal(c.request, chosen.GetRequest()), "%v", chosen)
				require.NotEqual(t, chosen.GetId() != 0, chosen.GetRequest().GetId() != 0, "either the gateway or the client chooses the lease ID")
			}
		})
	}
}

// Pipelined operations that reuse a request ID are compared with the original in the same way as single calls.
func TestPipelinedRetriesAreComparedWithTheOriginalRequest(t *testing.T) {
	t.Parallel()
	host := &oneCommand{}
	kv := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host}), fakeCatalog{}, nil)
	ctx := tenancy.NewContext(t.Context(), &tenancy.Principal{Tenant: "t", Permissions: tenancy.FullAccess(), Limits: tenancy.Limits{}.WithDefaults()})
	op := put(1, "a")
	op.GetPut().RequestId, op.GetPut().Namespace = "r", tenancy.DefaultNamespace
	p := kv.NewPipeline(time.Second, func(*flotillav1.Operation, proto.Message, error) {}, func(context.Context) error { return nil })
	p.Start(ctx, []*flotillav1.Operation{op})
	p.Wait()
	piped := proto.CloneOf(&host.last)
	require.True(t, piped.GetCompared())

	alone := put(1, "a").GetPut()
	alone.RequestId = "r"
	_, err := route.Do[proto.Message](ctx, kv, alone)
	require.Error(t, err)
	require.True(t, proto.Equal(piped, &host.last), "%v", &host.last)
}

// Shards compare encoded requests, and a retry may reach a node of another version. If a library changed the encoding, retries
// would be rejected during an upgrade.
func TestRequestEncodingIsStable(t *testing.T) {
	t.Parallel()
	revision := uint64(3)
	for want, operation := range map[string]*internalv1.Command{
		"\x08\x05\x90\x01\x01\x1a\x0f\x12\x01r\x1a\x01k\"\x01vJ\x04\x08\x03\x10\x01": {Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{
			RequestId: "r", Key: []byte("k"), Value: []byte("v"), Precondition: &flotillav1.Precondition{ModRevision: &revision, MustExist: true},
		}}},
		"\x08\x05\x90\x01\x01\"\x08\x12\x01r(\x01\x1a\x01d": {Operation: &internalv1.Command_Delete{Delete: &flotillav1.DeleteRequest{
			RequestId: "r", Target: &flotillav1.DeleteRequest_Key{Key: []byte("d")}, PrevKv: true,
		}}},
	} {
		command := &internalv1.Command{NamespaceId: 5, Compared: true, Operation: operation.GetOperation()}
		encoded, err := shards.Encode(command)
		require.NoError(t, err)
		require.Equal(t, want, string(encoded), "%q", encoded)
	}
}

// The encoding must not depend on map iteration order.
func TestRequestsWithMapsEncodeDeterministically(t *testing.T) {
	t.Parallel()
	encoded := make(map[string]bool)
	for range 100 {
		message := &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{Attributes: map[string]string{"a": "1", "b": "2", "c": "3", "d": "4"}}}}
		call, err := machine.OpOf(message).Call(message)
		require.NoError(t, err)
		txn := &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_SendMessages{SendMessages: message}}}}
		command, err := shards.Encode(&internalv1.Command{Operation: &internalv1.Command_Txn{Txn: txn}})
		require.NoError(t, err)
		encoded[string(call.GetRequest())+string(command)] = true
	}
	require.Len(t, encoded, 1)
}
