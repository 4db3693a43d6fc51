package mvcc

import "github.com/flotillakv/flotilla/internal/work"

// MeterHooks is an optional interface for Hooks. It makes writes count their work.
type MeterHooks interface {
	// Meter returns the meter of the running command.
	Meter() *work.Meter
}

// CheckWork returns a *TooLargeError if a request has exceeded the limits on its work.
func CheckWork(m *work.Meter) error {
	switch {
	case !m.Limited:
		return nil
	case m.WrittenBytes > work.RequestWrittenBytesMax:
		return &TooLargeError{Limit: "request_written_bytes_max", Value: uint64(m.WrittenBytes), Max: work.RequestWrittenBytesMax}
	case m.Units() > work.RequestUnitsMax:
		return &TooLargeError{Limit: "request_work_max", Value: uint64(m.Units()), Max: work.RequestUnitsMax}
	}
	return nil
}
