package rowcache

// Rows remembers the plain rows that were written last, so that applying a command
// reads no memtable for them: a lock that is taken and given back, or a lease that is kept
// alive, is the same few rows again and again. Each lookup would walk a skip list, and
// step over the whole pile that a row leaves there which comes and goes.
//
// It shows the state of each shard's open batch, as heads does. What it does not know is
// looked up.
type Rows struct{ *packed }

// rowsBytes is enough for some ten thousand rows.
const rowsBytes = 4 << 20

// NewRows returns an empty cache.
func NewRows() Rows { return Rows{newPacked(rowsBytes)} }

// What is remembered of a row is whether it is there, and its value then.
const (
	rowAbsent byte = iota
	rowPresent
)

// Put remembers a row, unless it is too large.
func (r Rows) Put(k Key, value []byte) {
	if len(value) >= ValueBytesMax {
		r.Remove(k)
		return
	}
	var b [ValueBytesMax]byte
	b[0] = rowPresent
	r.set(k, b[:1+copy(b[1:], value)])
}

// PutAbsent remembers that there is no such row.
func (r Rows) PutAbsent(k Key) { r.set(k, []byte{rowAbsent}) }

// Find returns a row's value and whether the row exists, if the row is cached. The value is stored in buffer.
func (r Rows) Find(buffer *[]byte, k Key) (value []byte, exists, cached bool) {
	if *buffer, cached = r.get((*buffer)[:0], k); !cached {
		return nil, false, false
	}
	return (*buffer)[1:], (*buffer)[0] == rowPresent, true
}
