package wire

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// depthMax is the nesting depth from which package proto decodes a message, so that it enforces its recursion limit.
const depthMax = 16

// nextField parses the field at the start of b. The field's value is returned as number or as body,
// depending on its wire type. size is the length of the whole field, and is negative if the field is missing or malformed.
func nextField(b []byte) (tag, number uint64, body []byte, size int) {
	// Most fields have a one-byte tag, followed by a one-byte value or length.
	if len(b) >= 2 && b[0]|b[1] < 0x80 {
		switch end := 2 + int(b[1]); protowire.Type(b[0] & 7) {
		case protowire.VarintType:
			return uint64(b[0]), uint64(b[1]), nil, 2
		case protowire.BytesType:
			if end <= len(b) {
				return uint64(b[0]), 0, b[2:end], end
			}
		default:
		}
	}
	tag, tagSize := protowire.ConsumeVarint(b)
	if tagSize < 0 {
		return 0, 0, nil, -1
	}
	switch field, kind := protowire.DecodeTag(tag); kind {
	case protowire.VarintType:
		number, size = protowire.ConsumeVarint(b[tagSize:])
	case protowire.BytesType:
		body, size = protowire.ConsumeBytes(b[tagSize:])
	case protowire.Fixed64Type:
		number, size = protowire.ConsumeFixed64(b[tagSize:])
	default:
		size = protowire.ConsumeFieldValue(field, kind, b[tagSize:])
	}
	if size < 0 {
		return 0, 0, nil, -1
	}
	return tag, number, body, tagSize + size
}

// merge decodes fields with package proto, and reports whether that succeeded. Decoding a message field by field gives the same
// result as decoding it at once. depth is the number of messages that contain m.
func merge(fields []byte, m proto.Message, depth int) bool {
	return proto.UnmarshalOptions{Merge: true, RecursionLimit: protowire.DefaultRecursionLimit - depth}.Unmarshal(fields, m) == nil
}

// zero is like the Reset method of a message, but omits its atomic store of the type information, which is also set on first use.
func zero[M any](m *M) { *m = *new(M) } //nolint:gocritic // a type parameter has no literal

func borrowOrClone(b []byte, borrow bool) []byte {
	if borrow && len(b) > 0 {
		return slices.Clip(b)
	}
	return clone(b)
}

// clone copies the value of a bytes field. An empty value becomes nil.
func clone(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	copied := make([]byte, len(b))
	copy(copied, b)
	return copied
}
