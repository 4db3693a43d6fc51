package etcd

import (
	"runtime"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// hold is a response's share of its tenant's response buffer, from assembly until the client has read it. The
// second copy that exists during encoding is not counted. It is not safe for concurrent use.
type hold struct {
	*unread.Hold
	// whole is the size of the completed parts of the response.
	whole int
	// asJSON is true if the response is sent as JSON.
	asJSON bool
}

// tooLarge reports whether the response exceeds the limit. bytes excludes the completed parts.
func (h *hold) tooLarge(bytes int) bool { return h.weigh(h.whole+bytes) > responseBytesMax }

func (h *hold) weigh(bytes int) int {
	if h.asJSON {
		return bytes * intercept.CopiesOfJSON
	}
	return bytes
}

// resize sets the reserved size, or fails with etcd's "too many requests". bytes excludes the completed parts.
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

// reserve counts a complete response. If it does not fit, the error reports whether the request may have been applied.
func (h *hold) reserve(request, response any) error {
	err := h.resize(responseBytes(response))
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

// attach transfers the reservation to the returned message, which releases it once it is written or dropped.
func (h *hold) attach(response any) any {
	message, ok := response.(proto.Message)
	if !ok || h.Bytes() == 0 {
		return response
	}
	held := &heldBuffer{BufferPool: mem.DefaultBufferPool(), release: sync.OnceFunc(h.Pass().Release)}
	return heldMessage{message: message, buffer: held}
}

// heldMessage is a message that counts toward the response buffer until it is written.
type heldMessage struct {
	message proto.Message
	buffer  *heldBuffer
}

// heldBuffer is the pool that receives a message's buffer after it is written. See mem.NewBuffer.
type heldBuffer struct {
	mem.BufferPool
	release func()
}

// pooledBytesMin is a capacity at which grpc-go returns a buffer to its pool.
const pooledBytesMin = 2 << 10

// Get implements mem.BufferPool.
func (b *heldBuffer) Get(length int) *[]byte {
	buffer := b.BufferPool.Get(max(length, pooledBytesMin))
	*buffer = (*buffer)[:length]
	return buffer
}

// Put implements mem.BufferPool.
func (b *heldBuffer) Put(buffer *[]byte) {
	b.BufferPool.Put(buffer)
	b.release()
}

// wrap returns data as a buffer that calls release. grpc-go does not free unsent buffers when a connection closes, so a
// cleanup function releases those during garbage collection.
func (b *heldBuffer) wrap(data *[]byte) mem.Buffer {
	runtime.AddCleanup(b, func(release func()) { release() }, b.release)
	return mem.NewBuffer(data, b)
}

// encode encodes the message into one buffer.
func (m heldMessage) encode() (mem.BufferSlice, error) {
	buffer, err := encodeInSlices(m.message, m.buffer.Get, runtime.Gosched)
	if err != nil {
		m.buffer.Put(buffer)
		return nil, err
	}
	return mem.BufferSlice{m.buffer.wrap(buffer)}, nil
}

// responseBytes estimates the size of a response that may be large.
func responseBytes(answer any) int {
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
		return responseBytes(o.ResponseRange)
	case *pb.ResponseOp_ResponsePut:
		return responseBytes(o.ResponsePut)
	case *pb.ResponseOp_ResponseDeleteRange:
		return responseBytes(o.ResponseDeleteRange)
	case *pb.ResponseOp_ResponseTxn:
		return responseBytes(o.ResponseTxn)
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
