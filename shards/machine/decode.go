package machine

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// addOperation is the stored number of an add: operation 1 of keysProcedure.
const addOperation = 7<<8 | 1

// decodeCommand decodes a command from the log. Gateways before LevelKeyTTLs logged unknown fields, so their commands
// can have arbitrary bytes in a ttl field. Older replicas applied such commands, so this one must too (R4).
func decodeCommand(raw []byte, c *internalv1.Command) error {
	err := proto.Unmarshal(raw, c)
	if err != nil && LevelOf(raw) < LevelKeyTTLs {
		raw = bytes.Clone(raw) // retries are compared with the original
		hideTTLs(raw, c.ProtoReflect().Descriptor())
		err = proto.Unmarshal(raw, c)
	}
	if c.GetCall().GetOperation() == addOperation && c.GetLevel() < LevelKeyTTLs { // its request is decoded later
		hideTTLs(c.GetCall().GetRequest(), (*flotillav1.AddRequest)(nil).ProtoReflect().Descriptor())
	}
	return err //nolint:wrapcheck // the caller wraps it in ErrBadEntry
}

// hideTTLs renumbers the ttl field of each put and add in place. The next number is ttl_key, which accepts any bytes
// and which the machine never reads.
func hideTTLs(encoded []byte, message protoreflect.MessageDescriptor) {
	for len(encoded) > 0 {
		number, kind, size := protowire.ConsumeField(encoded)
		if size < 0 {
			return
		}
		switch field := message.Fields().ByNumber(number); {
		case field == nil || field.Message() == nil || kind != protowire.BytesType:
		case field.FullName() == "flotilla.v1.PutRequest.ttl", field.FullName() == "flotilla.v1.AddRequest.ttl":
			encoded[0] += 1 << 3 // the low three bits of a tag are its wire type
		default:
			_, _, tagSize := protowire.ConsumeTag(encoded)
			inner, _ := protowire.ConsumeBytes(encoded[tagSize:])
			hideTTLs(inner, field.Message())
		}
		encoded = encoded[size:]
	}
}
