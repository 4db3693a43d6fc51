package route_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const unknownValue = "from a newer client"

func withUnknownField[M proto.Message](m M) M {
	m.ProtoReflect().SetUnknown(protowire.AppendString(protowire.AppendTag(nil, 99, protowire.BytesType), unknownValue))
	return m
}

func TestUnknownFieldsAreKeptOnlyForComparingARetryWithTheOriginal(t *testing.T) {
	t.Parallel()
	key := []byte("a")
	encode := func(m proto.Message) string {
		encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
		require.NoError(t, err)
		return string(encoded)
	}
	put := withUnknownField(&flotillav1.PutRequest{Key: key, RequestId: "id"})
	add := withUnknownField(&flotillav1.AddRequest{Key: key, RequestId: "id"})
	call, err := machine.OpOf(add).Call(add)
	require.NoError(t, err)
	nested := &flotillav1.PutRequest{Key: key, Precondition: withUnknownField(&flotillav1.Precondition{MustExist: true})}
	for req, compared := range map[route.Request]string{put: encode(put), add: encode(call), nested: "", inElse(inElse(nested)): ""} {
		host := &oneCommand{}
		exec := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: host, Level: func() uint32 { return machine.LevelServing }}), fakeCatalog{}, nil)
		_, err := route.Do[proto.Message](asTenant(t.Context(), tenancy.Permissions{{Actions: tenancy.ActionRead | tenancy.ActionWrite}}), exec, req)
		require.NotNil(t, host.last.GetOperation(), "%v", err)
		require.NotContains(t, encode(host.last.GetPut())+encode(host.last.GetTxn())+encode(host.last.GetCall()), unknownValue)
		require.Equal(t, compared, string(host.last.GetAsked()))
	}
}
