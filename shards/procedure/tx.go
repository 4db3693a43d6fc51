package procedure

import (
	"iter"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Reader reads one procedure's rows in one namespace. The byte slices that it returns are valid only until the next call. Its
// methods do not return storage errors, but abort the operation by calling Fail.
type Reader interface {
	// Row returns the value of one row. It returns false if the row does not exist.
	Row(key []byte) (value []byte, ok bool)
	// HasRow reports whether a row exists. Unlike Row, it does not add the row to a transaction's access order (see Tx).
	HasRow(key []byte) bool
	// Charge counts CPU work that the number and size of the rows do not reflect, such as decoding a row with many small fields. It
	// does nothing outside a transaction. Results depend on the amounts, so changing them requires a new feature level.
	Charge(units int)
}

// Env is what both reads and writes know about their namespace and their caller.
type Env interface {
	Reader
	// ClockMS is the namespace's clock in milliseconds, which measures durations. It pauses while the shard is unavailable.
	ClockMS() uint64
	// KeyState returns the namespace's counters, without the changes of the current transaction.
	KeyState() mvcc.State
	// StoredBytesMax returns the namespace's last known storage limit, even in an operation that is exempt from it.
	StoredBytesMax() uint64
	// MaySend reports whether the caller may send to a queue whose name comes from stored data rather than from the request (see
	// Declaration.Sends). It always returns true while a timer is being handled.
	MaySend(queue string) bool
}

// Rows is a read-only view of a procedure's rows that also supports range scans.
type Rows interface {
	Env
	// Visit iterates over the rows with keys in [start, end), in byte order. An empty end means no upper bound.
	Visit(start, end []byte) iter.Seq2[[]byte, []byte]
	// Spend reports extra CPU work that is not reflected in the number of rows read. Reporting the work makes an expensive read
	// acquire one of the node's slots for long reads (see package turns). The work is measured in steps, and one step costs about
	// as much as reading one key of a range. Steps are not billed.
	Spend(steps int)
}

// DecodeStepBytes is how many bytes of a row can be decoded in one step of Rows.Spend, if the row has many small fields.
const DecodeStepBytes = 128

// Tx is a command's transaction. Its writes are stored only if the operation succeeds, so a rejected operation has nothing to
// undo. Its reads see the earlier writes of the same transaction.
//
// The rows are stored in the order of their keys, so the order in which an operation accesses them affects nothing. The number of
// accesses does, because it counts as work. Below feature level 13, the rows are stored in the order of their first access, and
// the shard's history hash depends on it. An operation must keep that order wherever it replays those levels.
type Tx interface {
	Env
	// SetRow writes a row. It retains the value, so the caller must not modify it afterwards.
	SetRow(key, value []byte)
	// AddRow is like SetRow, but does not read the old row first. Use it only for a row that cannot exist, such as a row
	// whose key contains a new token.
	AddRow(key, value []byte)
	// DeleteRow removes a row if it exists.
	DeleteRow(key []byte)
	// DropRow is like DeleteRow, but does not read the row first. Use it only for a row that exists and is exempt from quotas. The
	// size of its value can be an estimate.
	DropRow(key []byte, size int)
	// Next returns the first row in [start, end), or false if there is none. It does not see the writes of the current
	// transaction. It takes constant time, unless many rows just after start were deleted. The caller owns the key, but must not
	// modify the value.
	Next(start, end []byte) (key, value []byte, ok bool)
	// Of returns the same transaction, scoped to another procedure's rows.
	Of(procedure byte) Tx
	// AttachToLease attaches a name to a lease, so that Procedure.LeaseEnded is called in the commit that ends the lease. It returns
	// mvcc.ErrLeaseNotFound if the lease does not exist. Unless it is called from Wake or LeaseEnded, it also fails if the lease
	// has too many attachments, or if the caller lacks permission for the lease's existing attachments.
	AttachToLease(lease int64, name []byte) error
	// AttachSizedToLease is like AttachToLease, for an object whose removal reads and writes a number of bytes that the caller
	// controls. The size counts toward the lease's limit.
	AttachSizedToLease(lease int64, name []byte, size int) error
	// DetachFromLease detaches a name from a lease.
	DetachFromLease(lease int64, name []byte)
	// NextToken returns a fencing token that is greater than all earlier tokens in the namespace.
	NextToken() uint64
	// LostUpTo returns an upper bound for the version and run numbers that the namespace issued before it was last restored,
	// including those that the backup does not have. It returns 0 if the namespace was never restored.
	LostUpTo() uint64
	// Signal wakes the callers that wait for this name (see Wait), once the transaction is committed. A signal carries no data,
	// and may be delivered twice.
	Signal(name []byte)
	// SignalSome is like Signal, but wakes at most the given number of waiters. If the woken waiters do not act, the remaining
	// waiters check again within about a second.
	SignalSome(name []byte, most int)
	// WakeAt sets a timer that calls Procedure.Wake at or soon after a shard clock time. The time and name
	// together identify the timer.
	WakeAt(clockMS uint64, name []byte)
	// CancelWakeAt cancels a timer that was set with WakeAt. Procedure.Wake must cope with every timer that was not canceled, even if
	// the timer is obsolete.
	CancelWakeAt(clockMS uint64, name []byte)
	// WakeOn and CancelWakeOn are like WakeAt and CancelWakeAt, but use wall clock time in Unix milliseconds. An outage of the shard
	// does not postpone these timers.
	WakeOn(timeMS uint64, name []byte)
	CancelWakeOn(timeMS uint64, name []byte)
	// Applied reports whether a request with this ID was applied. It remembers a request only for as long as the state machine
	// stores the request's response for retries, and returns false after that.
	Applied(requestID string) bool
	// SetApplied marks a request as applied, with an empty response.
	SetApplied(requestID string)
	// Forget keeps the response of the running request from being stored, so that a retry with the same request ID runs again.
	Forget()
	// InTransaction reports whether the operation is part of a larger transaction. If it is, and the operation handles a batch of
	// items, then rejecting one item must fail the whole batch.
	InTransaction() bool
	// Level returns the feature level that the shard has reached, or the level that the command requires. A new version may
	// change what an operation stores only from a new level on, so that replicas of different versions store the same data.
	// Call it only in the files named before_levelN.go.
	Level() uint32
	// MayWrite reports whether the caller has the write permission on a name. It returns true unless the gateway has attached the
	// caller's permissions to the command: see internal.v1.Command.writable.
	MayWrite(name string) bool
	// Actor returns the name of the caller, in the form that the audit log uses. It is available to operations that set
	// Declaration.RecordsActor. The result is empty if the command does not name its caller.
	Actor() string
	// StorageQuota returns the limits that apply to the operation. It is empty if the operation is exempt from quotas.
	StorageQuota() mvcc.Quota
	// Fits reports whether the namespace, as it was before the transaction, can store this many more bytes.
	Fits(bytes uint64) bool
	// MessagesMax is the tenant's limit on messages per queue, or 0 for none.
	MessagesMax() uint64
	// Full reports whether the namespace has reached its storage quota. If so, work that a timer starts should store nothing new.
	// Operations that clients request need not check this, because they are rejected automatically.
	Full() bool
	// PostponedUntil reports whether background work should be postponed because the tenant is suspended or throttled. If so, untilMS is
	// the Unix time in milliseconds at which to try again. Call it once for each item of work that is about to start.
	PostponedUntil() (untilMS uint64, off bool)
	// Sent bills the tenant for a message that a procedure sent from a timer. Messages from clients are
	// counted by Declaration.Messages.
	Sent(bytes int)
	// Spent returns the units of work that the transaction has used so far. Each access to a row, timer or lease attachment counts.
	Spent() int
	// Rewrote reports that the transaction has written a stored value of the given size again, such as the body of a returned
	// message. If a request caused this, the bytes count toward its tenant's byte rate.
	Rewrote(bytes int)
	// History returns the namespace's keys. Reading them is not counted as work.
	History() mvcc.Reader
	// SetTriggerCount stores the number of triggers in the namespace's state when the transaction commits.
	SetTriggerCount(count int)
	// TimeMS is the command's time, in milliseconds since 1970.
	TimeMS() uint64
}

// NewVersion returns a number that identifies a state of which clients keep a copy. A token alone does not, because a cluster that
// replaces a lost one counts its tokens from the start. Compare versions only for equality, since the time can be set back.
func NewVersion(tx Tx) uint64 {
	if predatesTimedVersions(tx) {
		return tx.NextToken()
	}
	return tx.TimeMS()*1000 + tx.NextToken()
}

// FitsOptionalText reports whether the namespace has space for the given number of bytes of optional text from the caller, such as the
// reason for a nack. It is meant for operations that are exempt from the storage limits (see Declaration.FreesSpace). If the text
// does not fit, such an operation should succeed without storing the text.
func FitsOptionalText(tx Tx, bytes int) bool {
	return bytes <= 0 || predatesTextQuota(tx) || tx.Fits(uint64(bytes))
}
