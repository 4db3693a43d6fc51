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
	// readUnitBytes is the response size that one read unit pays for.
	readUnitBytes = 4 << 10
	// writeUnitBytes is the size of keys and values that one write unit pays for.
	writeUnitBytes = 1 << 10
	// readUnitRows is the number of stored rows that a procedure can visit for one read unit.
	readUnitRows = 100
)

// Cost is the billable cost of an operation.
type Cost struct {
	// ReadUnits and WriteUnits are defined in flotilla.v1.Usage.
	ReadUnits, WriteUnits uint64
	// Messages is the number of queue messages sent or received.
	Messages uint64
	// Bytes is the size of the keys and values in the response.
	Bytes int
}

// Add adds another cost.
func (c *Cost) Add(other Cost) {
	c.ReadUnits += other.ReadUnits
	c.WriteUnits += other.WriteUnits
	c.Messages += other.Messages
	c.Bytes += other.Bytes
}

// Visiting adjusts the cost for the number of stored rows that a procedure visited. The read units are based on either that
// number or the size of the response, whichever costs more. A free operation stays free.
func (c Cost) Visiting(rows uint64) Cost {
	if rows > readUnitRows && c != (Cost{}) {
		c.ReadUnits = max(c.ReadUnits, units(int(rows), readUnitRows))
	}
	return c
}

// read returns the cost of one read with a response of the given size.
func read(bytes int) Cost { return Cost{ReadUnits: units(bytes, readUnitBytes), Bytes: bytes} }

// write returns the cost of one write, given the size of its keys and values.
func write(bytes int) Cost { return Cost{WriteUnits: units(bytes, writeUnitBytes)} }

// units returns the number of billing units for a size in bytes, where the second argument is the size of one unit. It rounds up,
// and returns at least 1.
func units(bytes, part int) uint64 { return uint64(max((bytes+part-1)/part, 1)) }

// CostOf returns the cost of an operation, given its response or its error. An operation that the state machine rejects costs one
// unit. An operation is free if it is rejected because of a limit, or if it fails for any other reason.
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

	// Charge read units for the returned data. The exception is a small response that delivers queue messages, which the write
	// units already cover. Returned is negative if the operation returns no data.
	if use.Returned > readUnitBytes || use.Returned >= 0 && use.Messages == 0 {
		cost.Add(read(use.Returned))
	}
	return cost
}

// costOfTxn returns the cost of the operations that a transaction executed, plus one write for each rate limit and one read
// for all other comparisons.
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
	limits := len(response.GetRateLimits())
	cost.WriteUnits += uint64(limits)
	if len(request.GetCompare()) > limits || cost == (Cost{}) {
		cost.Add(read(0))
	}
	return cost
}

// RequestBytes returns the size of a request's keys and values.
func RequestBytes(op *procedure.Op, request proto.Message) (bytes int) {
	for op, part := range machine.Parts(op, request) {
		if op != nil { // an unknown operation is rejected later
			bytes += op.Bytes(part)
		}
	}
	return bytes
}

// EventCost returns the cost of delivering a watch event, given the size of its keys and values.
func EventCost(bytes int) Cost { return read(bytes) }
