package etcd

import (
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // registers the wrapped codec
	"google.golang.org/grpc/mem"
)

// encodedMessage is a pre-encoded message in several buffers. Watches that deliver the same events share their encoding without
// copying it.
type encodedMessage [][]byte

// codec sends pre-encoded messages unchanged, and releases a message's share of the response buffer once it is written.
// Otherwise it behaves like the default gRPC codec.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{encoding.GetCodecV2("proto")} }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(message any) (mem.BufferSlice, error) {
	switch m := message.(type) {
	case encodedMessage:
		parts := make(mem.BufferSlice, len(m))
		for i, part := range m {
			parts[i] = mem.SliceBuffer(part)
		}
		return parts, nil
	case trackedMessage:
		return m.encode(), nil
	case heldMessage:
		return m.encode()
	}
	return c.CodecV2.Marshal(message)
}
