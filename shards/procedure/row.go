package procedure

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/tenancy"
)

// ErrBadRow means that a procedure's rows are inconsistent, which is an internal error.
var ErrBadRow = errors.New("the rows of a procedure are malformed")

// failure is the value with which Fail panics.
type failure struct{ error }

// Fail aborts the running operation because its rows are inaccessible or corrupt. The Table then returns the error to the state
// machine, which halts. Because storage errors take this path, the only errors that operations return themselves are rejections.
func Fail(err error) {
	panic(failure{err}) //nolint:forbidigo // the function catch recovers this panic
}

// Try runs procedure code, and returns the error that it passed to Fail, if any.
func Try(run func()) (err error) {
	defer catch(&err)
	run()
	return nil
}

// catch recovers from the panic that Fail raises, and stores its error in err. Every function that runs an operation must defer
// it.
func catch(err *error) {
	switch thrown := recover().(type) {
	case nil:
	case failure:
		*err = thrown.error
	default:
		panic(thrown) //nolint:forbidigo // this panic did not come from Fail, so it is passed on
	}
}

// record constrains a type parameter to a pointer to a protobuf message.
type record[T any] interface {
	*T
	proto.Message
}

// DecodeRow decodes a row into a protobuf message. It calls Fail if the row is malformed.
func DecodeRow[T any, M record[T]](row []byte) M {
	message := M(new(T))
	if err := wire.Unmarshal(row, message); err != nil {
		Fail(fmt.Errorf("%w: %w", ErrBadRow, err))
	}
	return message
}

// ReadRow reads and decodes a row. It returns nil if the row does not exist.
func ReadRow[T any, M record[T]](rows Reader, key []byte) M {
	row, ok := rows.Row(key)
	if !ok {
		return nil
	}
	return DecodeRow[T, M](row)
}

// OrNew returns message, or an empty message if it is nil.
func OrNew[T any](message *T) *T {
	if message == nil {
		return new(T)
	}
	return message
}

// WriteRow stores a message in a row. The encoding is deterministic, so all replicas store the same bytes.
func WriteRow(tx Tx, key []byte, message proto.Message) { tx.SetRow(key, EncodeRow(message)) }

// AddRow is like WriteRow, for a row that cannot exist. See Tx.AddRow.
func AddRow(tx Tx, key []byte, message proto.Message) { tx.AddRow(key, EncodeRow(message)) }

// EncodeRow is the inverse of DecodeRow.
func EncodeRow(message proto.Message) []byte {
	row, err := wire.Marshal(message)
	if err != nil {
		Fail(fmt.Errorf("encode a row: %w", err))
	}
	return row
}

// Many row keys consist of a name and a number:
//
//	kind (1 B) | name | 0xff | number (8 B) | ...
//
// Names are UTF-8, which never contains 0xff. Numbers are big-endian, so rows sort by number. Lease attachments and timers are
// named in the same format.

// NameEnd is the byte that terminates a name in a key.
const NameEnd = 0xff

// NumberedKey builds a key from a kind, a name and a number. It reserves the given number of extra bytes of capacity, so that
// the caller can append to the key.
func NumberedKey(kind byte, name string, number uint64, more int) []byte {
	key := make([]byte, 0, 1+len(name)+1+8+more)
	key = append(append(append(key, kind), name...), NameEnd)
	return binary.BigEndian.AppendUint64(key, number)
}

// SplitNumbered parses a key from NumberedKey. The caller must remove the kind byte first.
func SplitNumbered(key []byte) (name string, number uint64, rest []byte) {
	end := bytes.IndexByte(key, NameEnd)
	if end < 0 || len(key) < end+9 {
		Fail(fmt.Errorf("%w: a key without a name and a number", ErrBadRow))
	}
	return string(key[:end]), binary.BigEndian.Uint64(key[end+1:]), key[end+9:]
}

// pageBytesMax limits the size of a page. A page ends once the total size of its rows reaches this limit.
const pageBytesMax = 1 << 20

// A Named is a decoded row with its name.
type Named[M any] struct {
	Name string
	Row  M
}

// ReadPage reads one page of the rows whose keys consist of the given kind and a name, in name order. It returns as many rows
// as the request's limit asks for, or fewer if the rows are large. If the request has no limit, the last argument is used as
// the limit. ReadPage also reports whether further rows remain.
func ReadPage[T any, M record[T]](rows Rows, kind byte, req paged, most int) (page []Named[M], more bool) {
	key := func(name string) []byte { return append([]byte{kind}, name...) }
	span := tenancy.KeysWith(key(req.GetPrefix()))
	if after := req.GetAfter(); after != "" && after >= req.GetPrefix() {
		span.Start = tenancy.OneKey(key(after)).End
	}
	if bytes.Compare(span.Start, span.End) >= 0 {
		return nil, false
	}
	size := 0
	for key, row := range rows.Visit(span.Start, span.End) {
		if len(page) == cmp.Or(int(req.GetLimit()), most) || size >= pageBytesMax {
			return page, true
		}
		size += len(row)
		rows.Spend(len(row) / DecodeStepBytes)
		page = append(page, Named[M]{string(key[1:]), DecodeRow[T, M](row)})
	}
	return page, false
}

// Time converts Unix milliseconds to an API timestamp.
func Time(ms uint64) *timestamppb.Timestamp { return timestamppb.New(time.UnixMilli(int64(ms))) }
