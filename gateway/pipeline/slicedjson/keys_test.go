package slicedjson

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
)

// The messages are filled from their descriptors, so a new field fails this test until marshalKeys encodes it.
func TestKeysAreEncodedAsByProtojson(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		for _, m := range []proto.Message{new(flotillav1.GetResponse), new(flotillav1.RangeResponse)} {
			fill(t, m.ProtoReflect())
			spaced, err := protojson.Marshal(m)
			require.NoError(t, err)
			var want bytes.Buffer
			require.NoError(t, json.Compact(&want, spaced))
			got, ok := marshalKeys(m, func() {})
			require.True(t, ok)
			require.Equal(t, want.String(), string(got))
		}
	})
}

func fill(t *rapid.T, m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		switch kind := field.Kind(); {
		case rapid.Bool().Draw(t, "unset"):
		case kind == protoreflect.MessageKind && field.IsList():
			for range rapid.IntRange(1, 3).Draw(t, "length") {
				fill(t, m.Mutable(field).List().AppendMutable().Message())
			}
		case kind == protoreflect.MessageKind:
			fill(t, m.Mutable(field).Message())
		case kind == protoreflect.BoolKind:
			m.Set(field, protoreflect.ValueOfBool(true))
		case kind == protoreflect.BytesKind:
			m.Set(field, protoreflect.ValueOfBytes(rapid.SliceOf(rapid.Byte()).Draw(t, "bytes")))
		case kind == protoreflect.Uint64Kind:
			m.Set(field, protoreflect.ValueOfUint64(rapid.Uint64().Draw(t, "uint64")))
		case kind == protoreflect.Int64Kind:
			m.Set(field, protoreflect.ValueOfInt64(rapid.Int64().Draw(t, "int64")))
		default:
			t.Fatalf("marshalKeys and this test must handle %s", field.FullName())
		}
	}
}

func TestLargeRangeIsEncodedInSlices(t *testing.T) {
	t.Parallel()
	keys := &flotillav1.RangeResponse{Kvs: slices.Repeat([]*flotillav1.KeyValue{{Value: make([]byte, 1000)}, nil}, 1000)}
	pauses := 0
	got, err := Marshal(protojson.MarshalOptions{}, keys, func() { pauses++ })
	require.NoError(t, err)
	require.True(t, json.Valid(got))
	require.InDelta(t, len(got)/wire.SliceBytes, pauses, 1)
}
