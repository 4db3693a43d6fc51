package peer

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
)

func TestForwardedResponsesAreEncodedInChunks(t *testing.T) {
	t.Parallel()
	for _, keys := range []int{0, 10, 5000} {
		kvs := slices.Repeat([]*flotillav1.KeyValue{{Key: []byte("k"), Value: make([]byte, 200)}}, keys)
		rows := slices.Repeat([]*internalv1.MovedRow{{Key: []byte("k"), Value: make([]byte, 200)}}, keys)
		response := &internalv1.ExchangeResponse{Answers: []*internalv1.PeerAnswer{
			{Id: 1, Answer: &internalv1.PeerAnswer_Range{Range: &flotillav1.RangeResponse{Kvs: kvs}}},
			{Id: 2, Answer: &internalv1.PeerAnswer_ExportNamespace{ExportNamespace: &internalv1.ExportNamespaceResponse{Rows: rows}}},
		}}
		codec, pauses := newResponseCodec(), 0
		codec.pause = func() { pauses++ }
		encoded, err := codec.Marshal(response)
		require.NoError(t, err)
		require.Equal(t, encoded.Len()/wire.SliceBytes, pauses)

		var decoded internalv1.ExchangeResponse
		require.NoError(t, codec.Unmarshal(encoded, &decoded))
		require.True(t, proto.Equal(response, &decoded))
		encoded.Free()
	}
}
