package machine

import "encoding/binary"

// A lease's attachments are removed in one commit, which cannot be rejected or split. LeaseKeysMax alone would let that commit
// rewrite hundreds of megabytes, so their total size is limited too. A large attachment stores its size as the
// value of its row, so that detaching it subtracts exactly what was added.
const (
	// leaseBytesMax limits the total size of a lease's large attachments, in the same way as LeaseKeysMax limits their number.
	leaseBytesMax = 8 << 20
	// largeAttachmentBytes is the size from which an attachment is counted.
	largeAttachmentBytes = 512
)

// attach stores the row of an attachment, and adds its size to the lease, which may be nil. The caller stores the lease.
func (s *scope) attach(table Table, key []byte, held *heldLease, size int) error {
	var value []byte
	if size >= largeAttachmentBytes && held != nil && !s.m.predatesWorkLimits() {
		value = binary.AppendUvarint(nil, uint64(size))
		held.Bytes += uint64(size)
	}
	return s.batch.SetRow(table, s.id, key, value)
}

// detach reverses attach.
func (s *scope) detach(table Table, key []byte, held *heldLease) error {
	if held != nil && held.Bytes > 0 {
		value, _, err := s.batch.Row(table, s.id, key)
		if err != nil {
			return err
		}
		size, _ := binary.Uvarint(value)
		held.Bytes -= min(size, held.Bytes)
	}
	return s.batch.DeleteRow(table, s.id, key)
}
