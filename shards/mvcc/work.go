package mvcc

import "github.com/flotillakv/flotilla/shards/work"

// These are the names of the limits on a request's work.
const (
	limitWork           = "request_work_max"
	limitWrittenBytes   = "request_written_bytes_max"
	limitRewrittenBytes = "request_rewritten_bytes_max"
)

// CheckWork returns a *TooLargeError if a request has exceeded the limits on its work.
func CheckWork(m *work.Meter) error {
	switch {
	case !m.Limited:
		return nil
	case m.RewrittenBytes > work.RequestRewrittenBytesMax:
		return &TooLargeError{Limit: limitRewrittenBytes, Value: uint64(m.RewrittenBytes), Max: work.RequestRewrittenBytesMax}
	case m.WrittenBytes > work.RequestWrittenBytesMax:
		return &TooLargeError{Limit: limitWrittenBytes, Value: uint64(m.WrittenBytes), Max: work.RequestWrittenBytesMax}
	case m.Units()-m.ExemptUnits > work.RequestUnitsMax:
		return &TooLargeError{Limit: limitWork, Value: uint64(m.Units() - m.ExemptUnits), Max: work.RequestUnitsMax}
	}
	return nil
}

// meter counts a request's work. The zero value counts nothing, and is used outside the state machine.
type meter struct{ work *work.Meter }

// read counts a lookup, or a key that a scan visits. value is nil if the request does not need it.
func (m meter) read(key, value []byte) {
	if m.work != nil {
		m.work.Read(len(key) + len(value))
	}
}

// unusedValueDiscount divides the size of a value that a lookup does not need. The storage still loads some of them, such as those
// that it keeps next to their keys.
const unusedValueDiscount = 16

// lookup counts the lookup of a key that is compared, replaced or deleted, with or without its value.
func (m meter) lookup(key []byte, cur current) {
	if m.work != nil {
		m.work.Read(len(key) + max(len(cur.Value), cur.valueBytes/unusedValueDiscount))
	}
}

// load counts the value of a key that was already counted without it.
func (m meter) load(bytes int) {
	if m.work != nil {
		m.work.ReadBytes += bytes
	}
}

// write counts the rows of a planned write: the version, the event, and any lease attachments that change.
func (m meter) write(w write) {
	if m.work == nil {
		return
	}
	m.work.Write(len(w.key) + len(w.stored))
	m.work.Write(len(w.key))
	if w.leaseFrom == w.leaseTo {
		return
	}
	if w.leaseFrom != 0 {
		m.work.Write(len(w.key))
	}
	if w.leaseTo != 0 {
		m.work.Write(len(w.key))
	}
}

// put counts a planned put, and checks the limits.
func (m meter) put(w write, prev current, keepsValue bool) error {
	m.write(w)
	if keepsValue && m.work != nil {
		m.work.RewrittenBytes += prev.valueBytes
	}
	return m.check()
}

// check is like CheckWork.
func (m meter) check() error {
	if m.work == nil {
		return nil
	}
	return CheckWork(m.work)
}
