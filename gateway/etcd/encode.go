package etcd

import (
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/wire"
)

// encodeInSlices encodes a response into a buffer from allocate. The keys of a range can take hundreds of milliseconds to
// encode, so it calls pause between slices of them. The buffer is returned even if there is an error.
func encodeInSlices(message proto.Message, allocate func(size int) *[]byte, pause func()) (*[]byte, error) {
	var parts []proto.Message
	size := 0
	for part := range splitResponse(message) {
		if len(parts) > 0 {
			pause()
		}
		parts, size = append(parts, part), size+proto.Size(part)
	}
	buffer := allocate(size)
	encoded := (*buffer)[:0]
	for i, part := range parts {
		if i > 0 {
			pause()
		}
		var err error
		if encoded, err = (proto.MarshalOptions{UseCachedSize: true}).MarshalAppend(encoded, part); err != nil {
			return buffer, err
		}
	}
	*buffer = encoded
	return buffer, nil
}

// splitResponse yields messages whose encodings, when concatenated, are the encoding of the given response.
func splitResponse(message proto.Message) iter.Seq[proto.Message] {
	return func(yield func(proto.Message) bool) {
		whole, ok := message.(*pb.RangeResponse)
		if !ok {
			yield(message)
			return
		}
		header, start, bytes := whole.GetHeader(), 0, 0
		for i, kv := range whole.GetKvs() {
			if bytes >= wire.SliceBytes {
				if !yield(&pb.RangeResponse{Header: header, Kvs: whole.GetKvs()[start:i]}) {
					return
				}
				header, start, bytes = nil, i, 0
			}
			bytes += keyValueBytes(kv)
		}
		yield(&pb.RangeResponse{Header: header, Kvs: whole.GetKvs()[start:], More: whole.GetMore(), Count: whole.GetCount()})
	}
}
