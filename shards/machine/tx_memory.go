package machine

import "slices"

// txMemory is the memory that the transactions of one command use for their rows. A typical command touches only a few rows, and
// would spend more time on allocating them than on reading them. The next command reuses the memory, so responses must not
// refer to it. Whatever does not fit is allocated as usual.
type txMemory struct {
	rows                [512]heldRow // enough for a batch of a few hundred messages
	bytes               [16 << 10]byte
	rowsUsed, bytesUsed int
}

// row returns a copy of a row.
func (m *txMemory) row(row heldRow) *heldRow {
	if m.rowsUsed == len(m.rows) {
		return new(row)
	}
	m.rows[m.rowsUsed] = row
	m.rowsUsed++
	return &m.rows[m.rowsUsed-1]
}

// buffer returns an empty slice with the given capacity.
func (m *txMemory) buffer(size int) []byte {
	free := m.bytes[m.bytesUsed:]
	if size > len(free) {
		return make([]byte, 0, size)
	}
	m.bytesUsed += size
	return slices.Clip(free[:size])[:0]
}

// key returns the stored key of a procedure's row.
func (m *txMemory) key(procedure byte, name []byte) []byte {
	return append(append(m.buffer(1+len(name)), procedure), name...)
}

func (m *txMemory) reset() {
	clear(m.rows[:m.rowsUsed])
	m.rowsUsed, m.bytesUsed = 0, 0
}
