package etcd

import (
	"bytes"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/proto/wire"
)

func TestLargeResponsesAreEncodedInChunks(t *testing.T) {
	t.Parallel()
	header := &pb.ResponseHeader{Revision: 9}
	for _, keys := range []int{0, 1, 5000} {
		var kvs []*mvccpb.KeyValue
		for i := range keys {
			kvs = append(kvs, &mvccpb.KeyValue{Key: []byte(strconv.Itoa(i)), Value: make([]byte, 500)})
		}
		ranged := &pb.RangeResponse{Header: header, Kvs: kvs, More: true, Count: 123}
		deleted := &pb.DeleteRangeResponse{Header: header, Deleted: 7, PrevKvs: kvs}
		inner := &pb.TxnResponse{Responses: []*pb.ResponseOp{{Response: &pb.ResponseOp_ResponseRange{ResponseRange: ranged}}}}
		txn := &pb.TxnResponse{Header: header, Succeeded: true, Responses: []*pb.ResponseOp{
			{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: deleted}},
			{},
			{Response: &pb.ResponseOp_ResponsePut{ResponsePut: &pb.PutResponse{PrevKv: &mvccpb.KeyValue{Value: make([]byte, 30*keys)}}}},
			{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: inner}},
		}}
		for response, fields := range map[proto.Message]int{ranged: 4, deleted: 3, txn: 3} {
			require.Equal(t, fields, response.ProtoReflect().Descriptor().Fields().Len(), "split must copy every field")
			pauses := 0
			got, err := encodeInSlices(proto.Clone(response), func(size int) *[]byte { return new(make([]byte, size)) }, func() { pauses++ })
			require.NoError(t, err)
			want, err := proto.Marshal(response)
			require.NoError(t, err)
			require.True(t, bytes.Equal(want, *got), "%T with %d keys", response, keys)
			require.Len(t, want, cap(*got), "the buffer must have the exact size")
			require.GreaterOrEqual(t, pauses, 2*(len(want)/wire.SliceBytes))
			require.Equal(t, keys > 1, pauses > 0)
		}
	}
}
