package machine

import (
	"encoding/binary"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Replacing or deleting a key needs its metadata, which is stored in front of its value. With cold caches, the end of one lease
// could therefore read gigabytes. Each large version has a second row with only its metadata:
//
//	TableHeads  namespace  key | revision (8 B) -> the stored version without its value
//
// The row is written and purged together with its version. It is not exported, because an import writes it again. No result
// depends on it: the store loads the value of a version that has no such row. See also before_level12_heads.go.

// LargeVersionBytes is the stored size from which a version has a row in TableHeads.
const LargeVersionBytes = 4 << 10

// AppendHeadKey appends the key of a version's row in TableHeads.
func AppendHeadKey(dst, key []byte, rev mvcc.Revision) []byte {
	return binary.BigEndian.AppendUint64(append(dst, key...), uint64(rev))
}

// headRow returns the value of a version's row, or nil if the version needs no row.
func headRow(stored []byte) []byte {
	if len(stored) < LargeVersionBytes {
		return nil
	}
	v, err := mvcc.DecodeVersion(stored)
	if err != nil { // an imported version is not validated until it is read
		return nil
	}
	return stored[:len(stored)-len(v.Value)]
}

// storeHead writes the row of a version, if the version is large.
func storeHead(b Batch, ns tenancy.NamespaceID, key []byte, rev mvcc.Revision, stored []byte) error {
	if head := headRow(stored); head != nil {
		return b.SetRow(TableHeads, ns, AppendHeadKey(nil, key, rev), head)
	}
	return nil
}

// headWriter is a namespace's key space that also maintains TableHeads.
type headWriter struct {
	mvcc.Writer

	batch Batch
	ns    tenancy.NamespaceID
}

// keySpace returns the writer for the scope's keys.
func (s *scope) keySpace() mvcc.Writer {
	if s.m.predatesWorkLimits() {
		return s.withTriggers(s.batch.Namespace(s.id))
	}
	s.writer = headWriter{s.batch.Namespace(s.id), s.batch, s.id}
	return s.withTriggers(&s.writer)
}

// PutVersion implements mvcc.Writer.
func (w *headWriter) PutVersion(key []byte, rev mvcc.Revision, stored []byte) error {
	if err := storeHead(w.batch, w.ns, key, rev, stored); err != nil {
		return err
	}
	return w.Writer.PutVersion(key, rev, stored)
}

// DeleteVersion implements mvcc.Writer.
func (w *headWriter) DeleteVersion(key []byte, rev mvcc.Revision, storedBytes int) error {
	if storedBytes >= LargeVersionBytes {
		if err := w.batch.DeleteRow(TableHeads, w.ns, AppendHeadKey(nil, key, rev)); err != nil {
			return err
		}
	}
	return w.Writer.DeleteVersion(key, rev, storedBytes)
}
