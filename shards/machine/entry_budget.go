package machine

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protowire"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/procedures/workgroup"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// An entry starts no more commands once it has done work.EntryUnits. The remaining commands are deferred:
// they change nothing, and the proposer submits them again.
//
// By then, the proposer may have sent further entries. Their commands must not overtake the deferred commands, and must not add
// more expensive requests to the wait of other tenants. Each entry therefore carries the number of a round. A full entry ends its
// round, and the later entries of that round are deferred too. The proposer then starts a new round, whose first command always
// runs.
//
// Leases must neither expire early nor late because of other work. Renewals therefore have a budget of their own in every entry,
// and expiry is never deferred. A leader has only one expiry command in flight.

// ErrDeferred is the result of a command that did not fit into its log entry. The proposer handles it, so clients do not see it.
var ErrDeferred error = deferredError{}

type deferredError struct{}

func (deferredError) Error() string { return "the command did not fit into its log entry" }

// Refusal marks the error as a rejection.
func (deferredError) Refusal() {}

// ClientError returns the client-facing error.
func (deferredError) ClientError() refusal.Error {
	return refusal.Error{Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.ResourceExhausted, Advice: "nothing was applied, try again"}
}

// entryBudget holds the units that an entry's commands have used.
type entryBudget struct{ commands, renewals int }

// newBudget returns the budget of an entry in the given round.
func (m *Machine) newBudget(round uint64) entryBudget {
	if round != 0 && round == m.shard.GetEndedRound() {
		return entryBudget{commands: work.EntryUnits}
	}
	return entryBudget{}
}

// admits reports whether a command may start.
func (e *entryBudget) admits(c *internalv1.Command) bool {
	if c.GetKeepAlive() != nil {
		return e.renewals < work.EntryUnits
	}
	return e.commands < work.EntryUnits || c.GetExpireLeases() != nil
}

// spend counts the work of a command that has run.
func (e *entryBudget) spend(c *internalv1.Command, units int) {
	if c.GetKeepAlive() != nil {
		e.renewals += units
	} else {
		e.commands += units
	}
}

func (e *entryBudget) full() bool { return max(e.commands, e.renewals) >= work.EntryUnits }

// EndedRound returns the round of the last entry that used its whole budget, or 0.
func (m *Machine) EndedRound() uint64 { return m.shard.GetEndedRound() }

// These are the numbers of fields in internal.v1.Command and internal.v1.Call.
const (
	keepAliveField     = 10
	callField          = 20
	callOperationField = 1
)

// IsRenewal reports whether an encoded command renews leases, visibility timeouts or a worker's progress deadline. Such a command
// may overtake its tenant's other commands.
func IsRenewal(command []byte) bool {
	for len(command) > 0 {
		number, _, size := protowire.ConsumeField(command)
		switch {
		case size < 0:
			return false
		case number == keepAliveField:
			return true
		case number == callField:
			call, _ := protowire.ConsumeBytes(command[protowire.SizeTag(number):])
			operation := firstNumber(call, callOperationField)
			return operation == extendOperation || operation == progressOperation
		}
		command = command[size:]
	}
	return false
}

// These numbers identify operations in the log.
const (
	extendOperation   = queue.ID<<8 | 5
	progressOperation = workgroup.ID<<8 | 4
)
