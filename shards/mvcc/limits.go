package mvcc

// Limits restricts the size of one request. The gateway checks a tenant's own limits before it proposes the request. The state
// machine checks only HardLimits, because a tenant's limits can change, and a command's result must be the same on every replica
// and on every replay.
type Limits struct {
	// KeyBytesMax is the maximum size of a key. A range bound may be one byte longer, so that it can point just past a key.
	KeyBytesMax int
	// ValueBytesMax is the longest value, in bytes.
	ValueBytesMax int
	// TxnOperationsMax limits the length of each of a transaction's lists: `compare`, `success` and `failure`. As in etcd, the
	// limit for a nested transaction is its parent's limit minus the length of the parent's longest list. TxnOperationsTotalMax
	// limits the total.
	TxnOperationsMax int
}

// HardLimits apply to every namespace, regardless of its tenant's limits. They must never change, because a log entry must have
// the same result when it is replayed.
//
//nolint:gochecknoglobals // a struct cannot be a constant
var HardLimits = Limits{
	KeyBytesMax:      4 << 10,
	ValueBytesMax:    4 << 20,
	TxnOperationsMax: 1024,
}

// RequestIDBytesMax is the longest request id, in bytes.
const RequestIDBytesMax = 64

// These constants limit the cost of one Delete or Txn, including nested transactions. They keep one tenant's command from
// delaying the other tenants of its shard (T1), and limit the memory that a replica needs for it. A request that would exceed a
// limit is rejected with a *TooLargeError, and changes nothing.
const (
	// TxnKeysMax limits the total number of keys that the request's range operations may visit, whether to read, count, compare
	// or delete them.
	TxnKeysMax = 100_000
	// TxnRemovedBytesMax limits the total size of the keys that ranges remove, excluding their values.
	TxnRemovedBytesMax = 16 << 20
	// TxnAnswerBytesMax limits the total size of the keys and values in the response, plus AnswerKeyBytes per key.
	TxnAnswerBytesMax = 4 << 20
	// TxnOperationsTotalMax limits the total number of operations in a transaction, including those in nested transactions.
	TxnOperationsTotalMax = 1024
)

// These constants limit a range that is sorted by something other than the key, because all its matching keys are sorted in
// memory. A larger range is rejected with a *TooLargeError.
const (
	// SortKeysMax limits the number of keys to sort.
	SortKeysMax = 100_000
	// SortBytesMax limits the total size of the keys and values to sort. The size is counted as for ReadLimits.BytesMax.
	SortBytesMax = 64 << 20
)

// AnswerKeyBytes is the overhead that is counted for each key in a response, in addition to the key and value. It is large enough
// that the encoded response never exceeds the counted size.
const AnswerKeyBytes = 64

// ReadLimits limits the size of a Range response. A limit of 0 means unlimited. A truncated response has `more` set, and contains
// at least one key, however large.
type ReadLimits struct {
	// KeysMax limits the number of keys.
	KeysMax int
	// BytesMax limits the total size of the keys and values, plus AnswerKeyBytes per key.
	BytesMax int
	// Interrupted, if set, is called after every visitsBetweenChecks keys visited, whether or not they are returned. An error
	// from it ends the read. Reads outside the state machine use it to stop when their caller has disconnected.
	Interrupted func() error
}

// visitsBetweenChecks is the number of keys that a read visits between checks for cancellation. Visiting this many keys takes
// tens of microseconds.
const visitsBetweenChecks = 128

// interruptCheck periodically checks whether a long read should stop.
type interruptCheck struct {
	interrupted func() error
	visits      int
	collected   int // bytes since the last check for them
}

// newInterruptCheck returns nil if interrupted is nil. A nil check never stops the read.
func newInterruptCheck(interrupted func() error) *interruptCheck {
	if interrupted == nil {
		return nil
	}
	return &interruptCheck{interrupted: interrupted}
}

// visit counts a visited key. It returns an error if the read should stop.
func (a *interruptCheck) visit() error {
	if a == nil {
		return nil
	}
	if a.visits++; a.visits%visitsBetweenChecks != 0 {
		return nil
	}
	return a.interrupted()
}

// collectedBetweenChecks is the size of the values that a read collects for sorting between checks. A read that sorts a few
// large values thus becomes a long read, of which a tenant can run only one at a time.
const collectedBetweenChecks = 512 << 10

// collect is like visit, for a value that is kept for sorting.
func (a *interruptCheck) collect(bytes int) error {
	if a == nil {
		return nil
	}
	for a.collected += bytes; a.collected >= collectedBetweenChecks; a.collected -= collectedBetweenChecks {
		if err := a.interrupted(); err != nil {
			return err
		}
	}
	return nil
}

// budget tracks a transaction's cost against its limits. A nil budget is unlimited. A Get or Range outside a transaction has a
// nil budget, because it does not run in the state machine and therefore delays no other commands.
type budget struct {
	keys         int
	removedBytes int
	answerBytes  int
	passedBytes  uint64
}

// visit counts a key that a range visits.
func (b *budget) visit() error {
	if b == nil {
		return nil
	}
	return spend(&b.keys, 1, "txn_keys_max", TxnKeysMax)
}

// passedBytesFree is the smallest allowance of a request for values that its scans pass without needing them.
const passedBytesFree = 4 << 30

// pass counts a version whose value a scan does not need, and returns the bytes that count as read. The storage usually avoids
// loading such values, but cannot always. They are therefore free only up to twice the namespace's size, which is enough to
// compare any range and then delete it.
func (b *budget) pass(storedBytes int, st *State) int {
	if b == nil {
		return 0
	}
	if b.passedBytes += uint64(storedBytes); b.passedBytes <= max(passedBytesFree, 2*st.LiveBytes) {
		return 0
	}
	return storedBytes
}

// remove counts a key that a range removes.
func (b *budget) remove(key []byte) error {
	return spend(&b.removedBytes, len(key), "txn_removed_bytes_max", TxnRemovedBytesMax)
}

// answer counts bytes that are added to the response.
func (b *budget) answer(bytes int) error {
	if b == nil {
		return nil
	}
	return spend(&b.answerBytes, bytes, "txn_answer_bytes_max", TxnAnswerBytesMax)
}

func spend(spent *int, amount int, limit string, most int) error {
	if *spent += amount; *spent > most {
		return &TooLargeError{Limit: limit, Value: uint64(*spent), Max: uint64(most)}
	}
	return nil
}
