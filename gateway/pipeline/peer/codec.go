package peer

import (
	"runtime"

	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
)

// responseCodec is gRPC's protobuf codec, except that it encodes the responses to forwarded requests in slices.
type responseCodec struct {
	encoding.CodecV2
	pause func()
}

func newResponseCodec() responseCodec {
	return responseCodec{encoding.GetCodecV2(grpcproto.Name), runtime.Gosched}
}

// Marshal implements encoding.CodecV2.
func (c responseCodec) Marshal(message any) (mem.BufferSlice, error) {
	response, ok := message.(*internalv1.ExchangeResponse)
	if !ok {
		return c.CodecV2.Marshal(message)
	}
	size := wire.Size(response)
	if mem.IsBelowBufferPoolingThreshold(size) {
		encoded, err := wire.Marshal(response)
		return mem.BufferSlice{mem.SliceBuffer(encoded)}, err
	}
	pool := mem.DefaultBufferPool()
	buffer := pool.Get(size)
	encoded, err := wire.AppendInSlices((*buffer)[:0], response, c.pause)
	if err != nil {
		pool.Put(buffer)
		return nil, err
	}
	*buffer = encoded
	return mem.BufferSlice{mem.NewBuffer(buffer, pool)}, nil
}
