package meter

import (
	"errors"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// readUnitBytes is how much of an answer one read unit is good for.
	readUnitBytes = 4 << 10
	// writeUnitBytes is how much of keys and values one write unit is good for.
	writeUnitBytes = 1 << 10
	// readUnitRows is how many visited rows of a procedure one read unit pays for.
	readUnitRows = 100
)

// Cost is what an operation has cost.
type Cost struct {
	// ReadUnits and WriteUnits are those of flotilla.v1.Usage.
	ReadUnits, WriteUnits uint64
	// Messages are those that were sent to queues, or received from them.
	Messages uint64
	// Bytes are the keys and values of the answer.
	Bytes int
}

// Add adds another cost.
func (c *Cost) Add(other Cost) {
	c.ReadUnits += other.ReadUnits
	c.WriteUnits += other.WriteUnits
	c.Messages += other.Messages
	c.Bytes += other.Bytes
}

// Visiting returns the cost of an operation that visited this many rows of a procedure. Its read units are based on the rows or on
// the size of the response, whichever costs more. A free operation stays free.
func (c Cost) Visiting(rows uint64) Cost {
	if rows > readUnitRows && c != (Cost{}) {
		c.ReadUnits = max(c.ReadUnits, units(int(rows), readUnitRows))
	}
	return c
}

// read is the cost of one read.
func read(bytes int) Cost { return Cost{ReadUnits: units(bytes, readUnitBytes), Bytes: bytes} }

// write is the cost of one write, by the bytes of its keys and values.
func write(bytes int) Cost { return Cost{WriteUnits: units(bytes, writeUnitBytes)} }

// units is one, and one for each part that is begun beyond the first.
func units(bytes, part int) uint64 { return uint64(max((bytes+part-1)/part, 1)) }

// CostOf is what an operation has cost that was answered with response, or err. One
// that the state refuses costs a unit; one that failed, or was refused for a limit,
// nothing.
func CostOf(op *procedure.Op, request, response proto.Message, err error) Cost {
	if err != nil {
		switch _, limited := errors.AsType[*tenancy.QuotaError](err); {
		case limited, !mvcc.IsRefusal(err):
			return Cost{}
		case machine.ReadOnly(op, request):
			return read(0)
		default:
			return write(0)
		}
	}
	if txn, ok := request.(*flotillav1.TxnRequest); ok {
		answer, _ := response.(*flotillav1.TxnResponse)
		return costOfTxn(txn, answer)
	}
	use := op.Use(request, response)
	cost := Cost{Messages: uint64(use.Messages)}
	if !op.Reads() {
		cost.WriteUnits = max(units(op.Bytes(request), writeUnitBytes), use.Deleted)
	}
	if use.Returned > readUnitBytes || use.Returned >= 0 && use.Messages == 0 { // a few messages are read at the price of their write
		cost.Add(read(use.Returned))
	}
	return cost
}

// costOfTxn is that of the operations that were carried out, and of a read for the
// comparisons.
func costOfTxn(request *flotillav1.TxnRequest, response *flotillav1.TxnResponse) (cost Cost) {
	operations := request.GetFailure()
	if response.GetSucceeded() {
		operations = request.GetSuccess()
	}
	for i, answer := range response.GetResponses() {
		if i < len(operations) {
			part := mvcc.RequestOf(operations[i])
			cost.Add(CostOf(machine.OpOf(part), part, mvcc.Chosen(answer), nil))
		}
	}
	if len(request.GetCompare()) > 0 || cost == (Cost{}) {
		cost.Add(read(0))
	}
	return cost
}

// RequestBytes are the bytes of a request's keys and values.
func RequestBytes(op *procedure.Op, request proto.Message) (bytes int) {
	for op, part := range machine.Parts(op, request) {
		if op != nil { // else it will be refused
			bytes += op.Bytes(part)
		}
	}
	return bytes
}

// EventCost is the cost of sending an event to a watch, by the bytes of its keys and
// values.
func EventCost(bytes int) Cost { return read(bytes) }
