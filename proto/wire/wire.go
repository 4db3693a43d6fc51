// Package wire encodes and decodes protocol buffers, with generated code for the messages of puts, reads, locks and queues.
//
// Its functions can replace those of package proto anywhere, including in the state machine. They produce the same bytes as a
// deterministic proto.Marshal, and the same messages and errors as proto.Unmarshal. The generated code ensures this by handling
// only the usual case. It passes unknown fields, other message types and invalid input to package proto.
//
// vtprotobuf is not used, because it would add methods and a dependency to the messages that the SDK shares. It also accepts
// strings that are not UTF-8 and rejects fields of an unexpected wire type, so replicas of different versions could disagree.
package wire

import (
	"slices"

	"google.golang.org/protobuf/proto"
)

//go:generate go run ./generate messages.gen.go

// Size is like proto.Size.
func Size(m proto.Message) int { return sizeByType(m) }

// generated reports whether a message has generated code and is not nil.
func generated(m proto.Message) bool { return typeURL(m) != "" }

// Marshal is like a deterministic proto.Marshal.
func Marshal(m proto.Message) ([]byte, error) { return Append(nil, m) }

// Append is like Marshal, but appends the result to dst.
func Append(dst []byte, m proto.Message) ([]byte, error) { return AppendInSlices(dst, m, nil) }

// SliceBytes is an amount of data that takes well under a millisecond to encode, even if its keys and values are small.
const SliceBytes = 128 << 10

// AppendInSlices is like Append, but calls pause, unless it is nil, after about every SliceBytes. It does not split a single
// value, or a message that has no generated code.
func AppendInSlices(dst []byte, m proto.Message, pause func()) ([]byte, error) {
	if generated(m) {
		size := sizeByType(m)
		grown := slices.Grow(dst, size)[:len(dst)+size]
		e := encoder{buffer: grown[len(dst):], start: size, pause: pause}
		if pause != nil {
			e.pauseAt = size - SliceBytes
		}
		if encodeByType(&e, m); !e.failed && size > 0 {
			return grown, nil
		}
	}
	options := proto.MarshalOptions{Deterministic: true}
	if dst == nil {
		return options.Marshal(m) // unlike MarshalAppend, it encodes an empty message as a slice that is not nil
	}
	return options.MarshalAppend(dst, m)
}

// Unmarshal is like proto.Unmarshal. The message does not refer to the input afterwards.
func Unmarshal(b []byte, m proto.Message) error { return unmarshal(b, m, false) }

// UnmarshalBorrowing is like Unmarshal, but the keys and values of puts may refer to the input. Neither may be modified while
// the other is in use.
func UnmarshalBorrowing(b []byte, m proto.Message) error { return unmarshal(b, m, true) }

func unmarshal(b []byte, m proto.Message, borrow bool) error {
	if decodeByType(b, m, borrow) {
		return nil
	}
	return proto.Unmarshal(b, m)
}
