package machine_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// A Call in the Raft log must encode its request without the namespace, request ID and fence, which have fields of their own. The
// exact bytes matter, because replicas hash them to recognize retries.
func TestEncodedRequestOmitsTheNamespaceRequestIDAndFence(t *testing.T) {
	t.Parallel()
	for _, op := range machine.Requests() {
		if !op.IsCall {
			continue
		}
		req := op.Request()
		fill(req.ProtoReflect())
		before := proto.Clone(req)
		call, err := op.Call(req)
		require.NoError(t, err)
		require.True(t, proto.Equal(before, req), "the %T request was modified", req)

		m := req.ProtoReflect()
		for _, name := range []protoreflect.Name{"namespace", "request_id", "fence"} {
			if field := m.Descriptor().Fields().ByName(name); field != nil {
				m.Clear(field)
			}
		}
		want, err := proto.MarshalOptions{Deterministic: true}.Marshal(req)
		require.NoError(t, err)
		require.Equal(t, want, call.GetRequest(), "%T", req)
		if named, ok := before.(interface{ GetRequestId() string }); ok {
			require.Equal(t, "text", named.GetRequestId())
			require.Equal(t, "text", call.GetRequestId(), "%T", req)
		}
		if fenced, ok := before.(interface{ GetFence() *flotillav1.Fence }); ok {
			require.NotNil(t, fenced.GetFence())
			require.True(t, proto.Equal(fenced.GetFence(), call.GetFence()), "%T", req)
		}
	}
}

// fill sets every singular field of a message whose type is string, bytes, a 64-bit integer or a message.
func fill(m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		switch {
		case field.IsList() || field.IsMap():
		case field.Kind() == protoreflect.StringKind:
			m.Set(field, protoreflect.ValueOfString("text"))
		case field.Kind() == protoreflect.BytesKind:
			m.Set(field, protoreflect.ValueOfBytes([]byte("bytes")))
		case field.Kind() == protoreflect.Uint64Kind:
			m.Set(field, protoreflect.ValueOfUint64(300))
		case field.Kind() == protoreflect.Int64Kind:
			m.Set(field, protoreflect.ValueOfInt64(300))
		case field.Message() != nil:
			m.Mutable(field)
		}
	}
}

// A client's batch can contain a request of any type. The machine must therefore not recognize internal operations as requests
// that tenants can send.
func TestTenantsCannotSendInternalOperations(t *testing.T) {
	t.Parallel()
	for _, req := range []proto.Message{&internalv1.ChangePushRequest{}, &internalv1.ReadPushRequest{}, &internalv1.ListPushRequest{}, &internalv1.SyncPushRequest{}} {
		require.Nil(t, machine.OpOf(req))
		require.EqualValues(t, 12, machine.InternalOp(req).Level)
	}
}
