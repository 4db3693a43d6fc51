package machine

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/internal/wire"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// addOperation is the number that identifies the add operation in the log. It is operation 1 of keysProcedure, whose ID is 7.
const addOperation = 7<<8 | 1

// decodeCommand decodes a command from the log. It ignores a malformed ttl field in a command below LevelKeyTTLs. A gateway that
// predates that level does not know the field, and copies it into the log without validating it, so the field can contain
// arbitrary bytes. Replicas of that gateway's version apply such a command and ignore the field. This replica must do the same
// instead of failing (R4).
func decodeCommand(raw []byte, c *internalv1.Command) error {
	err := wire.UnmarshalBorrowing(raw, c)
	if err != nil && LevelOf(raw) < LevelKeyTTLs {
		// hideTTLs modifies the bytes, so work on a copy. The original bytes are still needed for comparing retries.
		raw = bytes.Clone(raw)
		hideTTLs(raw, c.ProtoReflect().Descriptor())
		err = wire.Unmarshal(raw, c)
	}
	// The request of an add is still encoded at this point. Hide its TTL now, so that decoding it later cannot fail.
	if c.GetCall().GetOperation() == addOperation && c.GetLevel() < LevelKeyTTLs {
		hideTTLs(c.GetCall().GetRequest(), (*flotillav1.AddRequest)(nil).ProtoReflect().Descriptor())
	}
	return err //nolint:wrapcheck // the caller wraps it in ErrBadEntry
}

// hideTTLs makes the decoder ignore the ttl field of each put and add in an encoded message. It does so by adding 1 to the field
// number in place. That turns the field into ttl_key, which accepts any bytes and which the machine never reads.
func hideTTLs(encoded []byte, message protoreflect.MessageDescriptor) {
	for len(encoded) > 0 {
		number, kind, size := protowire.ConsumeField(encoded)
		if size < 0 {
			return
		}
		switch field := message.Fields().ByNumber(number); {
		case field == nil || field.Message() == nil || kind != protowire.BytesType:
		case field.FullName() == "flotilla.v1.PutRequest.ttl", field.FullName() == "flotilla.v1.AddRequest.ttl":
			encoded[0] += 1 << 3 // increments the field number, which is above the three bits of the wire type
		default:
			_, _, tagSize := protowire.ConsumeTag(encoded)
			inner, _ := protowire.ConsumeBytes(encoded[tagSize:])
			hideTTLs(inner, field.Message())
		}
		encoded = encoded[size:]
	}
}
