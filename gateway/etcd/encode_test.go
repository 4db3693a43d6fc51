package etcd

import (
	"bytes"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/wire"
)

func TestLargeRangesAreEncodedInSlices(t *testing.T) {
	t.Parallel()
	response := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 9}, More: true, Count: 123}
	require.Equal(t, 4, response.ProtoReflect().Descriptor().Fields().Len(), "splitResponse must copy every field")
	for _, keys := range []int{0, 1, 5000} {
		for len(response.GetKvs()) < keys {
			response.Kvs = append(response.Kvs, &mvccpb.KeyValue{Key: []byte(strconv.Itoa(len(response.GetKvs()))), Value: make([]byte, 500)})
		}
		pauses := 0
		got, err := encodeInSlices(response, func(size int) *[]byte { return new(make([]byte, size)) }, func() { pauses++ })
		require.NoError(t, err)
		want, err := proto.Marshal(response)
		require.NoError(t, err)
		require.True(t, bytes.Equal(want, *got), "%d keys", keys)
		require.Len(t, want, cap(*got), "the buffer must have the exact size")
		require.GreaterOrEqual(t, pauses, 2*(len(want)/wire.SliceBytes))
		require.Equal(t, keys > 1, pauses > 0)
	}
}
