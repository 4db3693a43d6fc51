package etcd

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/proto/wire"
)

// encodeInSlices encodes a response into a buffer from allocate. A long list of keys can take hundreds of milliseconds to
// encode, so it calls pause between slices of the list. The buffer is returned even if there is an error.
func encodeInSlices(message proto.Message, allocate func(size int) *[]byte, pause func()) (*[]byte, error) {
	s := &splitResponse{pause: pause}
	s.split(message)
	buffer := allocate(s.size)
	encoded := (*buffer)[:0]
	for _, part := range s.parts {
		if part.startsSlice {
			pause()
		}
		var err error
		if encoded, err = (proto.MarshalOptions{UseCachedSize: true}).MarshalAppend(append(encoded, part.prefix...), part.message); err != nil {
			return buffer, err
		}
	}
	*buffer = encoded
	return buffer, nil
}

// splitResponse lists parts whose encodings, when concatenated, are the encoding of a response.
type splitResponse struct {
	parts []responsePart
	// size is the encoded size of all parts, and sliceStart is the offset at which the last slice starts.
	size, sliceStart int
	pause            func()
}

type responsePart struct {
	// prefix has the tags and lengths of the nested messages that start with this part.
	prefix      []byte
	message     proto.Message
	startsSlice bool
}

func (s *splitResponse) split(message proto.Message) {
	if responseBytes(message) <= wire.SliceBytes {
		s.add(message)
		return
	}
	switch m := message.(type) {
	case *pb.RangeResponse:
		s.add(&pb.RangeResponse{Header: m.GetHeader()})
		s.splitKeys(m.GetKvs(), func(kvs []*mvccpb.KeyValue) proto.Message { return &pb.RangeResponse{Kvs: kvs} })
		s.add(&pb.RangeResponse{More: m.GetMore(), Count: m.GetCount()})
	case *pb.DeleteRangeResponse:
		s.add(&pb.DeleteRangeResponse{Header: m.GetHeader(), Deleted: m.GetDeleted()})
		s.splitKeys(m.GetPrevKvs(), func(kvs []*mvccpb.KeyValue) proto.Message { return &pb.DeleteRangeResponse{PrevKvs: kvs} })
	case *pb.TxnResponse:
		s.add(&pb.TxnResponse{Header: m.GetHeader(), Succeeded: m.GetSucceeded()})
		for _, op := range m.GetResponses() {
			s.splitOperation(op)
		}
	default:
		s.add(m)
	}
}

func (s *splitResponse) splitKeys(kvs []*mvccpb.KeyValue, wrap func([]*mvccpb.KeyValue) proto.Message) {
	start, bytes := 0, 0
	for i, kv := range kvs {
		if bytes += keyValueBytes(kv); bytes >= wire.SliceBytes/2 || i == len(kvs)-1 {
			s.add(wrap(kvs[start : i+1]))
			start, bytes = i+1, 0
		}
	}
}

// fieldTxnResponses is the number of TxnResponse.responses.
const fieldTxnResponses = 3

func (s *splitResponse) splitOperation(op *pb.ResponseOp) {
	if operationBytes(op) <= wire.SliceBytes {
		s.add(&pb.TxnResponse{Responses: []*pb.ResponseOp{op}})
		return
	}
	first, start := len(s.parts), s.size
	field := op.ProtoReflect().WhichOneof(op.ProtoReflect().Descriptor().Oneofs().Get(0))
	s.split(op.ProtoReflect().Get(field).Message().Interface())
	for _, number := range []protowire.Number{field.Number(), fieldTxnResponses} { // from the innermost message outward
		prefix := protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.BytesType), uint64(s.size-start))
		s.size += len(prefix)
		prefix = append(prefix, s.parts[first].prefix...)
		s.parts[first].prefix = prefix
	}
}

// add appends a part. Computing the sizes takes about as long as encoding, so it pauses between slices too.
func (s *splitResponse) add(message proto.Message) {
	part := responsePart{message: message, startsSlice: s.size-s.sliceStart >= wire.SliceBytes/2}
	if part.startsSlice {
		s.sliceStart = s.size
		s.pause()
	}
	s.parts, s.size = append(s.parts, part), s.size+proto.Size(message)
}
