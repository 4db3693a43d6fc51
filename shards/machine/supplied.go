package machine

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tenancy"
)

// These are the numbers of fields in internal.v1.Command and internal.v1.Call.
const (
	namespaceField   = 1
	callRequestField = 2
)

const sendOperation = queue.ID<<8 | queue.SendNumber

// Supplied returns the signal that an encoded command is expected to raise, if it supplies items that parked commands consume.
// Its Most field is the number of items, which is 0 for any other command.
func Supplied(command []byte) Signal {
	call, _ := fieldOf(command, callField)
	if firstNumber(call, callOperationField) != sendOperation {
		return Signal{}
	}
	request, _ := fieldOf(call, callRequestField)
	name, items := queue.Supplied(request)
	return Signal{Namespace: tenancy.NamespaceID(firstNumber(command, namespaceField)), Name: string(append([]byte{queue.ID}, name...)), Most: items}
}

// firstNumber returns the value of a message's first field, or 0 if it has another number. Fields are encoded in the order of
// their numbers.
func firstNumber(message []byte, field protowire.Number) uint64 {
	number, _, size := protowire.ConsumeTag(message)
	if number != field {
		return 0
	}
	value, _ := protowire.ConsumeVarint(message[size:])
	return value
}
