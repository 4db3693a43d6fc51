package registry

import (
	"google.golang.org/protobuf/encoding/protowire"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// readOpaque is like readInstance, but keeps the metadata encoded, as unknown fields that are stored again unchanged. Decoding,
// measuring and sorting that map would be most of the cost of ending a lease with many instances. The fields are then stored in
// another order, so older log entries cannot use it.
func readOpaque(tx procedure.Tx, service, id string) *internalv1.RegisteredInstance {
	if procedure.PredatesWorkLimits(tx) {
		return readInstance(tx, service, id)
	}
	row, ok := tx.Row(instanceKey(service, id))
	if !ok {
		return nil
	}
	const instanceField, metadataField = 1, 8 // RegisteredInstance.instance and Instance.metadata
	field, rest := splitField(row, instanceField)
	if len(field) == 0 {
		procedure.Fail(procedure.ErrBadRow)
	}
	instance, _ := protowire.ConsumeBytes(field[protowire.SizeTag(instanceField):])
	metadata, instance := splitField(instance, metadataField)
	rest = protowire.AppendBytes(protowire.AppendTag(rest, instanceField, protowire.BytesType), instance)
	i := procedure.DecodeRow[internalv1.RegisteredInstance](rest)
	message := i.GetInstance().ProtoReflect()
	message.SetUnknown(append(metadata, message.GetUnknown()...))
	return i
}

// splitField separates the occurrences of one field from the rest of an encoded message.
func splitField(encoded []byte, wanted protowire.Number) (field, rest []byte) {
	field = make([]byte, 0, len(encoded))
	for len(encoded) > 0 {
		number, _, n := protowire.ConsumeField(encoded)
		switch {
		case n < 0:
			procedure.Fail(procedure.ErrBadRow)
		case number == wanted:
			field = append(field, encoded[:n]...)
		default:
			rest = append(rest, encoded[:n]...)
		}
		encoded = encoded[n:]
	}
	return field, rest
}
