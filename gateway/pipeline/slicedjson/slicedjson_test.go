package slicedjson

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
)

func TestChunkedJSONEncodingMatchesProtojson(t *testing.T) {
	t.Parallel()
	keys := &flotillav1.RangeResponse{Kvs: slices.Repeat([]*flotillav1.KeyValue{{Key: []byte("k"), Value: make([]byte, 100)}, nil}, 1000), More: true}
	packed, err := anypb.New(keys)
	require.NoError(t, err)
	document, err := structpb.NewValue(map[string]any{"list": slices.Repeat([]any{"text", nil}, 5000)})
	require.NoError(t, err)
	for name, tt := range map[string]struct {
		message proto.Message
		sliced  bool
	}{
		"small": {message: &flotillav1.RangeResponse{Kvs: keys.GetKvs()[:10]}},
		"nil":   {message: (*flotillav1.RangeResponse)(nil)},
		"list":  {message: keys, sliced: true},
		"nested list": {sliced: true, message: &flotillav1.TxnResponse{Responses: []*flotillav1.TxnOperationResponse{
			{Response: &flotillav1.TxnOperationResponse_Range{Range: keys}},
		}}},
		"Any":    {message: packed},
		"Struct": {message: document},
	} {
		for _, options := range []protojson.MarshalOptions{{UseEnumNumbers: true}, {UseProtoNames: true, EmitUnpopulated: true}} {
			want, err := options.Marshal(tt.message)
			require.NoError(t, err, name)
			pauses := 0
			got, err := Marshal(options, tt.message, func() { pauses++ })
			require.NoError(t, err, name)
			require.Equal(t, want, got, name)
			if tt.sliced {
				require.InDelta(t, wire.Size(tt.message)/sliceBytes, pauses, 4, name)
			} else {
				require.Zero(t, pauses, name)
			}
		}
	}
}
