package procedure

import "iter"

// Reader reads the rows of one procedure in one namespace. Byte slices are valid until the
// next call. None of the methods here returns an error of storage: see Fail.
type Reader interface {
	// Row returns one row; ok is false when there is none.
	Row(key []byte) (value []byte, ok bool)
}

// Caller is what the one may do who has asked for an operation.
type Caller interface {
	// MaySend reports whether that is to send to a queue, which only what is stored tells: see Declaration.Sends.
	// Where nobody has asked, and a procedure was woken, it is every one.
	MaySend(queue string) bool
}

// Rows is a state of them that can be searched.
type Rows interface {
	Reader
	Caller
	// Visit gives the rows whose keys are in [start, end), in byte order. An empty end is no upper bound.
	Visit(start, end []byte) iter.Seq2[[]byte, []byte]
}

// Spender is an optional interface of Rows. See Spend.
type Spender interface{ Spend(steps int) }

// Spend announces computation that the number of rows does not show, so that a long read gets a slot first. A step is
// comparable to one key of a range. It is not billed.
func Spend(rows Rows, steps int) {
	if spender, ok := rows.(Spender); ok {
		spender.Spend(steps)
	}
}

// DecodeStepBytes is how many bytes of a row can be decoded in one step of Spend, if the row has many small fields.
const DecodeStepBytes = 128

// Tx is a command's transaction. Nothing that it does is stored before the operation has
// succeeded, so one that refuses has nothing to undo; its reads see what it has written.
//
// What it stores is stored in the order in which the operation first looks at each row, and a move of the namespace notes
// that order: so replicas of two versions agree only if that stays as it was released.
type Tx interface {
	Reader
	Caller
	// SetRow writes a row, and keeps the value.
	SetRow(key, value []byte)
	// AddRow is SetRow for a row that was never there, such as one under a new token: it reads nothing.
	AddRow(key, value []byte)
	// DeleteRow removes a row; one that is absent is no error.
	DeleteRow(key []byte)
	// Next returns the first row whose key is in [start, end), as it was before the transaction;
	// ok is false when there is none. It is one step however many rows there are, unless very many
	// were removed just after start. The bytes are the caller's.
	Next(start, end []byte) (key, value []byte, ok bool)
	// Of is the same transaction for another procedure.
	Of(procedure byte) Tx
	// Hang has the procedure told, in the commit in which the lease ends, that it has: see
	// Procedure.LeaseEnded. It refuses with mvcc.ErrLeaseNotFound, and, unless the procedure
	// was woken or told that a lease has ended, when the lease is full or the caller may not
	// touch all that it has.
	Hang(lease int64, name []byte) error
	// Unhang takes back what Hang did.
	Unhang(lease int64, name []byte)
	// NextToken is a fencing token that is greater than all before it in the namespace.
	NextToken() uint64
	// Signal has those look again who wait for the name, once the command is committed: see
	// Wait. It may reach them twice, and says nothing by itself.
	Signal(name []byte)
	// SignalSome is Signal for what only some of the waiting callers can have. The others wait on, and look again
	// within about a second if the first ones did nothing.
	SignalSome(name []byte, most int)
	// WakeAt has the procedure woken when the shard's clock has come to a moment, or soon
	// after: see Procedure.Wake. Moments and names together tell timers apart.
	WakeAt(clockMS uint64, name []byte)
	// LetSleep takes back what WakeAt did. What is left undone has to be looked at when it
	// wakes.
	LetSleep(clockMS uint64, name []byte)
	// WakeOn and LetSleepOn are the same for a moment of the calendar, in milliseconds since 1970: no
	// time in which the shard was not served puts it off.
	WakeOn(timeMS uint64, name []byte)
	LetSleepOn(timeMS uint64, name []byte)
	// Applied reports whether a request with this id was carried out. That is known for as long as
	// answers are kept for those who send a request again.
	Applied(requestID string) bool
	// SetApplied has a request count as carried out, with an empty answer.
	SetApplied(requestID string)
	// Whole says that the operation is one of several that happen together: if one member of a
	// batch is refused all of it is.
	Whole() bool
	// Level is the feature level that the shard has come to, or that the command takes. An operation that is to store something else
	// than in a former version does so from a level on, since all replicas have to store the same.
	Level() uint32
	// MessagesMax is how many messages a queue may hold by the tenant's limits; 0 is no bound.
	MessagesMax() uint64
	// Full reports whether the namespace holds as much as it may, so that nothing should be added that
	// nobody asks for. An operation that somebody asks for is refused by itself.
	Full() bool
	// PutOff tells a procedure that is woken, and would begin something that nobody asks for, whether to look again
	// later, and when, in milliseconds since 1970: the tenant is suspended, or has used up its rate. It is asked once for
	// each thing that is begun.
	PutOff() (untilMS uint64, off bool)
	// Sent counts a message that a procedure has sent when it was woken, for the tenant's bill. Messages
	// that callers send are counted by Declaration.Messages.
	Sent(bytes int)
	// ClockMS is the shard's clock, in milliseconds: what lasts is measured by it. It stands
	// still while the shard is not served.
	ClockMS() uint64
	// TimeMS is the command's time, in milliseconds since 1970.
	TimeMS() uint64
}

// levelRemarks is the feature level from which FitsRemark enforces stored_bytes_max.
const levelRemarks = 10

// Limited is an optional interface of a Tx whose namespace has a storage limit.
type Limited interface {
	// Fits reports whether the namespace, as it was before the transaction, can store this many more bytes.
	Fits(bytes uint64) bool
}

// FitsRemark reports whether an operation that is exempt from the storage limits (FreesSpace) may store this many more bytes of
// optional text from its caller, such as the reason for a nack. If not, the operation succeeds without the text.
func FitsRemark(tx Tx, bytes int) bool {
	limited, ok := tx.(Limited)
	return !ok || bytes <= 0 || tx.Level() < levelRemarks || limited.Fits(uint64(bytes))
}
