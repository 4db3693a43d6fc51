package machine

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
)

// addOperation is the number that identifies the add operation in the log. It is operation 1 of keysProcedure, whose ID is 7.
const addOperation = 7<<8 | 1

// decodeCommand decodes a command from the log. It ignores a malformed ttl field in a command below ttlLevel. A gateway that
// predates that level does not know the field, and copies it into the log without validating it, so the field can contain
// arbitrary bytes. Replicas of that gateway's version apply such a command and ignore the field. This replica must do the same
// instead of failing (R4). For the same reason, it ignores numbers and rate limits in conditions below levelConditions.
func decodeCommand(raw []byte, c *internalv1.Command) error {
	err := wire.UnmarshalBorrowing(raw, c)
	if (err != nil || conditionsLevel(c.GetTxn()) > c.GetLevel()) && LevelOf(raw) < levelConditions {
		// hideNewFields modifies the bytes, so work on a copy. The original bytes are still needed for comparing retries.
		raw = bytes.Clone(raw)
		hideNewFields(raw, c.ProtoReflect().Descriptor(), LevelOf(raw))
		err = wire.Unmarshal(raw, c)
	}
	// The request of an add is still encoded at this point. Hide its TTL now, so that decoding it later cannot fail.
	if c.GetCall().GetOperation() == addOperation && predatesTTLs(c) {
		hideNewFields(c.GetCall().GetRequest(), (*flotillav1.AddRequest)(nil).ProtoReflect().Descriptor(), c.GetLevel())
	}
	return err //nolint:wrapcheck // the caller wraps it in ErrBadEntry
}

// hideNewFields makes the decoder ignore the fields that a command of the given level, which is below levelConditions, cannot use.
// It changes their numbers in place. A ttl becomes ttl_key, which accepts any bytes and which the machine never reads. The field of
// a condition gets the number of a field with another wire type, so it is decoded as unknown.
func hideNewFields(encoded []byte, message protoreflect.MessageDescriptor, level uint32) {
	for len(encoded) > 0 {
		number, kind, size := protowire.ConsumeField(encoded)
		if size < 0 {
			return
		}
		switch field := message.Fields().ByNumber(number); {
		case field == nil:
		case field.FullName() == "flotilla.v1.Compare.number" && kind == protowire.VarintType:
			renumber(encoded, message.Fields().ByName("key"))
		case field.Message() == nil || kind != protowire.BytesType:
		case field.FullName() == "flotilla.v1.Compare.rate_limit":
			renumber(encoded, message.Fields().ByName("relation"))
		case level < ttlLevel && (field.FullName() == "flotilla.v1.PutRequest.ttl" || field.FullName() == "flotilla.v1.AddRequest.ttl"):
			renumber(encoded, message.Fields().ByName("ttl_key"))
		default:
			_, _, tagSize := protowire.ConsumeTag(encoded)
			inner, _ := protowire.ConsumeBytes(encoded[tagSize:])
			hideNewFields(inner, field.Message(), level)
		}
		encoded = encoded[size:]
	}
}

// renumber changes the field number in a tag. Both numbers must be below 16, so that they fit into the four bits above the wire type.
func renumber(tag []byte, to protoreflect.FieldDescriptor) {
	tag[0] = tag[0]&^(15<<3) | byte(to.Number())<<3
}

// levelConditions is the level that a transaction must declare for its conditions to compare numbers and check rate limits.
const levelConditions = 12

// conditionsLevel returns the feature level that the conditions of a transaction and its nested transactions require, or 0.
func conditionsLevel(txn *flotillav1.TxnRequest) uint32 {
	isNew := func(c *flotillav1.Compare) bool {
		_, isNumber := c.GetTarget().(*flotillav1.Compare_Number)
		return isNumber || c.GetRateLimit() != nil
	}
	hasNew := func(op *flotillav1.TxnOperation) bool { return op.GetTxn() != nil && conditionsLevel(op.GetTxn()) != 0 }
	if slices.ContainsFunc(txn.GetCompare(), isNew) || slices.ContainsFunc(txn.GetSuccess(), hasNew) || slices.ContainsFunc(txn.GetFailure(), hasNew) {
		return levelConditions
	}
	return 0
}
