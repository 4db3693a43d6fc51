package wire

import (
	"cmp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"
	"pgregory.net/rapid"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// testedTypes returns all message types that have a generated codec. It adds RangeRequest to cover a type without such a codec.
func testedTypes() []protoreflect.MessageType {
	types := []protoreflect.MessageType{(&flotillav1.RangeRequest{}).ProtoReflect().Type()}
	protoregistry.GlobalTypes.RangeMessages(func(kind protoreflect.MessageType) bool {
		if generated(kind.New().Interface()) {
			types = append(types, kind)
		}
		return true
	})
	slices.SortFunc(types, func(a, b protoreflect.MessageType) int {
		return cmp.Compare(a.Descriptor().FullName(), b.Descriptor().FullName())
	})
	return types
}

// drawEncoding generates a random encoded message. Its fields come in any order and may repeat. Some fields are unknown, have the wrong
// wire type, or hold strings that are not UTF-8.
func drawEncoding(t *rapid.T, message protoreflect.MessageDescriptor, depth int) []byte {
	var b []byte
	rarely := func(label string) bool { return rapid.IntRange(0, 40).Draw(t, label) == 23 }
	for range rapid.IntRange(0, max(0, 6-2*depth)).Draw(t, "fields") {
		if message.Fields().Len() == 0 || rarely("unknown") {
			b = protowire.AppendVarint(protowire.AppendTag(b, 999, protowire.VarintType), 7)
			continue
		}
		field := message.Fields().Get(rapid.IntRange(0, message.Fields().Len()-1).Draw(t, "field"))
		kind := field.Kind()
		if rarely("wrong type") {
			kind = rapid.SampledFrom([]protoreflect.Kind{protoreflect.Fixed64Kind, protoreflect.Uint64Kind, protoreflect.BytesKind}).Draw(t, "kind")
		}
		if kind == protoreflect.StringKind && rarely("not UTF-8") {
			kind = protoreflect.BytesKind
		}
		withBody := func(body []byte) []byte {
			return protowire.AppendBytes(protowire.AppendTag(b, field.Number(), protowire.BytesType), body)
		}
		switch kind {
		case protoreflect.MessageKind:
			b = withBody(drawEncoding(t, field.Message(), depth+1))
		case protoreflect.StringKind:
			b = withBody([]byte(rapid.String().Draw(t, "string")))
		case protoreflect.BytesKind:
			b = withBody(slices.Repeat(rapid.SliceOf(rapid.Byte()).Draw(t, "bytes"), rapid.IntRange(0, 40).Draw(t, "times")))
		case protoreflect.Fixed64Kind:
			b = protowire.AppendFixed64(protowire.AppendTag(b, field.Number(), protowire.Fixed64Type), rapid.Uint64().Draw(t, "number"))
		default:
			b = protowire.AppendVarint(protowire.AppendTag(b, field.Number(), protowire.VarintType), rapid.Uint64().Draw(t, "number"))
		}
	}
	return b
}

// requireSameDecoding checks that this package and package proto decode the input identically. If the input is valid, it also
// compares how they encode the result.
func requireSameDecoding(t require.TestingT, kind protoreflect.MessageType, encoded []byte) {
	want, got, input := kind.New().Interface(), kind.New().Interface(), slices.Clone(encoded)
	got.ProtoReflect().SetUnknown([]byte{0xf8, 0x7, 1}) // decoding must replace earlier contents
	wantErr := proto.Unmarshal(encoded, want)
	require.Equal(t, wantErr, Unmarshal(input, got))
	clear(input)
	require.True(t, proto.Equal(want, got), "want %v\ngot  %v", want, got)
	borrowed := kind.New().Interface()
	require.Equal(t, wantErr, UnmarshalBorrowing(encoded, borrowed))
	require.True(t, proto.Equal(want, borrowed), "want %v\ngot  %v", want, borrowed)
	if wantErr == nil {
		require.Equal(t, generated(got), decodeByType(encoded, got, false), "valid input must not be decoded twice")
		requireSameEncoding(t, got)
		require.Len(t, WithUnknownFields(got), len(unknownOther(nil, want.ProtoReflect())))
	}
}

func requireSameEncoding(t require.TestingT, m proto.Message) {
	// Encode with this package first, so that it cannot depend on sizes that package proto has cached.
	got, err := Marshal(m)
	want, wantErr := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	require.Equal(t, wantErr, err)
	require.Equal(t, want, got)
	require.Equal(t, proto.Size(m), Size(m))
	got, err = Append([]byte("prefix"), m)
	require.Equal(t, wantErr, err)
	require.Equal(t, "prefix"+string(want), string(got))

	packed, err := Pack(m)
	wantPacked, wantErr := anypb.New(m)
	require.Equal(t, wantErr != nil, err != nil)
	require.Equal(t, wantPacked.GetTypeUrl(), packed.GetTypeUrl())
	unpacked, err := Unpack(packed)
	wantUnpacked, wantErr := wantPacked.UnmarshalNew()
	require.Equal(t, wantErr != nil, err != nil)
	require.True(t, proto.Equal(wantUnpacked, unpacked), "want %v\ngot  %v", wantUnpacked, unpacked)
}

func TestSameResultsAsPackageProto(t *testing.T) {
	t.Parallel()
	for _, kind := range testedTypes() {
		t.Run(string(kind.Descriptor().Name()), rapid.MakeCheck(func(t *rapid.T) {
			encoded := drawEncoding(t, kind.Descriptor(), 0)
			requireSameDecoding(t, kind, encoded)
			if len(encoded) > 0 {
				at := rapid.IntRange(0, len(encoded)-1).Draw(t, "at")
				requireSameDecoding(t, kind, encoded[:at])
				encoded[at] = rapid.Byte().Draw(t, "damage")
				requireSameDecoding(t, kind, encoded)
			}
		}))
	}
}

func TestMapsAndLists(t *testing.T) {
	t.Parallel()
	for _, m := range []proto.Message{
		&flotillav1.Message{Id: 1, Attributes: map[string]string{"b": "", "": "empty", "é": "x", "a": string(make([]byte, 200))}, Group: "g"},
		&flotillav1.AckMessagesRequest{Receipts: []string{"a", "", "b"}, Results: [][]byte{nil, {1}, {}}},
		&internalv1.QueueLane{Turns: []uint64{0, 1 << 63, 7}, HeadSentMs: new(uint64)},
	} {
		requireSameEncoding(t, m)
		encoded, err := Marshal(m)
		require.NoError(t, err)
		requireSameDecoding(t, m.ProtoReflect().Type(), encoded)
		for i := range encoded {
			damaged := slices.Clone(encoded)
			damaged[i] ^= 0x80
			requireSameDecoding(t, m.ProtoReflect().Type(), damaged)
		}
	}
}

func TestNilAndInvalidMessagesEncodeLikePackageProto(t *testing.T) {
	t.Parallel()
	for _, m := range []proto.Message{
		nil,
		(*flotillav1.PutRequest)(nil),
		&flotillav1.PutRequest{Namespace: "\xff", Key: []byte("key")},
		&flotillav1.PutRequest{Fence: &flotillav1.Fence{Lock: "\xff"}},
		&flotillav1.PipelineRequest{Operations: []*flotillav1.Operation{nil, {Id: 1}}},
		&flotillav1.PipelineResponse{Leaders: []*flotillav1.NamespaceLeader{nil}},
		&internalv1.Command{Operation: &internalv1.Command_Put{}},
		&internalv1.Command{Operation: &internalv1.Command_Delete{}},
		&internalv1.Command{Epoch: 1, Operation: (*internalv1.Command_Put)(nil)},
	} {
		requireSameEncoding(t, m)
	}
}

func TestAppendingToADecodedKeyDoesNotOverwriteTheInputBuffer(t *testing.T) {
	t.Parallel()
	encoded, err := Marshal(&flotillav1.PutRequest{Key: []byte("key"), Value: []byte("value")})
	require.NoError(t, err)
	before, put := slices.Clone(encoded), &flotillav1.PutRequest{}
	require.NoError(t, UnmarshalBorrowing(encoded, put))
	require.Same(t, &encoded[len(encoded)-len("value")], &put.GetValue()[0])
	put.Key = append(put.Key, "more"...)
	require.Equal(t, before, encoded)
}

func TestLargeMessagesAreEncodedInChunks(t *testing.T) {
	t.Parallel()
	for _, keys := range []int{1, 10_000} {
		page := &flotillav1.RangeResponse{Kvs: slices.Repeat([]*flotillav1.KeyValue{{Key: []byte("key"), Value: make([]byte, 100)}}, keys)}
		m := &flotillav1.PipelineResponse{Results: []*flotillav1.OperationResult{{Result: &flotillav1.OperationResult_Range{Range: page}}}}
		pauses := 0
		got, err := AppendInSlices(nil, m, func() { pauses++ })
		require.NoError(t, err)
		want, err := proto.Marshal(m)
		require.NoError(t, err)
		require.True(t, slices.Equal(want, got))
		require.Equal(t, len(want)/SliceBytes, pauses)
	}
}

func TestRecursionLimitMatchesPackageProto(t *testing.T) {
	t.Parallel()
	// nested builds a message of the given depth, by alternating transactions and operations that contain a transaction.
	nested := func(levels int) proto.Message {
		txn := &flotillav1.TxnRequest{}
		for range levels/2 - 1 {
			txn = &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Txn{Txn: txn}}}}
		}
		if levels%2 == 0 {
			return &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Txn{Txn: txn}}
		}
		return &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{{Operation: &flotillav1.TxnOperation_Txn{Txn: txn}}}}
	}
	for _, levels := range []int{protowire.DefaultRecursionLimit, protowire.DefaultRecursionLimit + 1} {
		m := nested(levels)
		encoded, err := Marshal(m)
		require.NoError(t, err)
		err = Unmarshal(encoded, m)
		require.Equal(t, levels > protowire.DefaultRecursionLimit, err != nil)
		require.Equal(t, proto.Unmarshal(encoded, m), err)
	}
}

func FuzzUnmarshal(f *testing.F) {
	types := testedTypes()
	put, err := Marshal(&internalv1.Command{NamespaceId: 1, Operation: &internalv1.Command_Put{
		Put: &flotillav1.PutRequest{RequestId: "id", Key: []byte("key"), Value: []byte("value"), Lease: -1},
	}})
	require.NoError(f, err)
	for i := range types {
		f.Add(uint8(i), put)
	}
	f.Fuzz(func(t *testing.T, kind uint8, encoded []byte) {
		requireSameDecoding(t, types[int(kind)%len(types)], encoded)
	})
}
