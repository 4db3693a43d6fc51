package etcd

import (
	"runtime"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/unread"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// hold is what one answer has of what its tenant's callers may leave unread: while it
// is gathered, and until it was taken. While an answer is encoded it is in memory
// twice, and counted once. Not safe for concurrent use.
type hold struct {
	*unread.Hold
	// whole is the bytes of those parts of the answer that are gathered already.
	whole int
	// asJSON says that the answer is told as JSON.
	asJSON bool
}

// tooLarge reports whether an answer is larger than allowed. bytes is its size without the
// parts that are complete.
func (h *hold) tooLarge(bytes int) bool { return h.weigh(h.whole+bytes) > answerBytesMax }

func (h *hold) weigh(bytes int) int {
	if h.asJSON {
		return bytes * intercept.CopiesOfJSON
	}
	return bytes
}

// resize sets the size of the answer that is held, or refuses with etcd's "too many requests".
// bytes does not include the parts that are complete.
func (h *hold) resize(bytes int) error {
	bytes = h.weigh(h.whole + bytes)
	if bytes <= intercept.SmallAnswerBytes {
		h.Release()
		return nil
	}
	if h.Resize(bytes) != nil {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	return nil
}

// reserve counts a complete response. If it does not fit, the error says whether the request may have been applied.
func (h *hold) reserve(request, response any) error {
	err := h.resize(answerBytes(response))
	if err == nil {
		return nil
	}
	switch r := request.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest:
		return intercept.ErrResponseDropped
	case *pb.TxnRequest:
		if !onlyReads(r) {
			return intercept.ErrResponseDropped
		}
	}
	return err
}

// attach returns the message such that the hold lasts until the message was
// written to the connection, or dropped with it. The hold is empty then.
func (h *hold) attach(response any) any {
	message, ok := response.(proto.Message)
	if !ok || h.Bytes() == 0 {
		return response
	}
	held := &heldBuffer{BufferPool: mem.DefaultBufferPool(), release: sync.OnceFunc(h.Pass().Release)}
	return heldMessage{message: message, buffer: held}
}

// heldMessage is a message that counts until it was written.
type heldMessage struct {
	message proto.Message
	buffer  *heldBuffer
}

// heldBuffer is where the only buffer of an encoded message goes when it was
// written, see mem.NewBuffer.
type heldBuffer struct {
	mem.BufferPool
	release func()
}

// Put implements mem.BufferPool.
func (b *heldBuffer) Put(buffer *[]byte) {
	b.BufferPool.Put(buffer)
	b.release()
}

// encode encodes the message into one buffer. grpc does not let go of what it
// had not begun to write when a connection ended, but forgets it: then the
// collector gives the bytes back.
func (m heldMessage) encode() (mem.BufferSlice, error) {
	buffer := m.buffer.Get(proto.Size(m.message))
	encoded, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend((*buffer)[:0], m.message)
	if err != nil {
		m.buffer.Put(buffer)
		return nil, err
	}
	*buffer = encoded
	runtime.AddCleanup(m.buffer, func(release func()) { release() }, m.buffer.release)
	return mem.BufferSlice{mem.NewBuffer(buffer, m.buffer)}, nil
}

// answerBytes is about how much an answer takes that may be large.
func answerBytes(answer any) int {
	switch a := answer.(type) {
	case *pb.RangeResponse:
		return keyValuesBytes(a.GetKvs())
	case *pb.PutResponse:
		return keyValueBytes(a.GetPrevKv())
	case *pb.DeleteRangeResponse:
		return keyValuesBytes(a.GetPrevKvs())
	case *pb.TxnResponse:
		bytes := 0
		for _, op := range a.GetResponses() {
			bytes += operationBytes(op)
		}
		return bytes
	case *pb.LeaseTimeToLiveResponse:
		return proto.Size(a)
	case *pb.LeaseLeasesResponse:
		return proto.Size(a)
	case *v3electionpb.LeaderResponse:
		return keyValueBytes(a.GetKv())
	}
	return 0
}

func operationBytes(op *pb.ResponseOp) int {
	switch o := op.GetResponse().(type) {
	case *pb.ResponseOp_ResponseRange:
		return answerBytes(o.ResponseRange)
	case *pb.ResponseOp_ResponsePut:
		return answerBytes(o.ResponsePut)
	case *pb.ResponseOp_ResponseDeleteRange:
		return answerBytes(o.ResponseDeleteRange)
	case *pb.ResponseOp_ResponseTxn:
		return answerBytes(o.ResponseTxn)
	}
	return 0
}

func keyValuesBytes(kvs []*mvccpb.KeyValue) int {
	bytes := 0
	for _, kv := range kvs {
		bytes += keyValueBytes(kv)
	}
	return bytes
}

func keyValueBytes(kv *mvccpb.KeyValue) int {
	if kv == nil {
		return 0
	}
	return len(kv.GetKey()) + len(kv.GetValue()) + mvcc.AnswerKeyBytes
}
