package machine

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// TableKeyLeases has three kinds of rows. The first byte of the key is the kind, and the last eight are a lease ID:
//
//	lease     lease id                   -> the fields in keyLease.fields (uvarints) | key
//	deadline  time (8 B) | lease id      -> nothing
//	empty     position (8 B) | lease id  -> nothing
//
// Times use the TTL clock. It is the namespace's clock, except that a rewind does not set it back, and a tenant restore or a
// quarantine pauses it.
const (
	keyLeaseRows byte = iota + 1
	keyDeadlineRows
	emptyLeaseRows
)

// keyLease is the state of a key lease. The zero value means that there is no such lease.
type keyLease struct {
	mvcc.Expiry

	// key is the key that owns the lease, or nil once it has been deleted or has left the lease.
	key []byte
	// listedMS is the time in the lease's deadline row (K2). It is 0 for a shared lease, which has no such row.
	listedMS uint64
	// emptied is the position of the lease's empty row, or 0 if something is attached.
	emptied uint64
	// extended is the latest deadline that was set without writing the key, and extendedAt is the namespace's revision at the
	// last such change. Rewinds need them, because the key's history does not show these changes.
	extended   mvcc.Expiry
	extendedAt uint64
	// stored is set if the lease has a row, and shared if it is also an ordinary lease.
	stored, shared bool
}

func (l *keyLease) fields() [7]*uint64 {
	return [...]*uint64{&l.TTLSeconds, &l.DeadlineMS, &l.listedMS, &l.emptied, &l.extended.TTLSeconds, &l.extended.DeadlineMS, &l.extendedAt}
}

// keyLeaseFieldsBytes is the usual size of the encoded fields.
const keyLeaseFieldsBytes = 32

func (l *keyLease) appendTo(row []byte) []byte {
	for _, field := range l.fields() {
		row = binary.AppendUvarint(row, *field)
	}
	return append(row, l.key...)
}

func decodeKeyLease(id int64, row []byte) (keyLease, error) {
	l := keyLease{Lease: id, extended: mvcc.Expiry{Lease: id}, stored: true}
	for _, field := range l.fields() {
		value, n := binary.Uvarint(row)
		if n <= 0 {
			return keyLease{}, errBadLease
		}
		*field, row = value, row[n:]
	}
	if l.shared = l.listedMS == 0; len(row) > 0 {
		l.key = bytes.Clone(row)
	}
	return l, nil
}

func readKeyLease(rows Rows, ns tenancy.NamespaceID, id int64) (keyLease, error) {
	row, ok, err := rows.Row(TableKeyLeases, ns, keyLeaseKey(id))
	if err != nil {
		return keyLease{}, fmt.Errorf("read the lease of a key: %w", err)
	}
	if !ok {
		return keyLease{}, nil
	}
	return decodeKeyLease(id, row)
}

// These are the key sizes of a lease row, and of the two other kinds.
const (
	keyLeaseKeyBytes = 1 + leaseIDBytes
	listedKeyBytes   = 1 + 8 + leaseIDBytes
)

func keyLeaseKey(id int64) []byte {
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, keyLeaseKeyBytes), keyLeaseRows), uint64(id))
}

// listedKey returns the key of a deadline row or an empty row.
func listedKey(kind byte, at uint64, id int64) []byte {
	key := binary.BigEndian.AppendUint64(append(make([]byte, 0, listedKeyBytes), kind), at)
	return binary.BigEndian.AppendUint64(key, uint64(id))
}

// listedAt returns the time or position in the result of listedKey.
func listedAt(key []byte) uint64 { return binary.BigEndian.Uint64(key[1:]) }

// trailingID returns the lease ID at the end of a row's key.
func trailingID(key []byte) int64 { return int64(binary.BigEndian.Uint64(key[len(key)-leaseIDBytes:])) }

// isKeyLeaseRow validates an imported row.
func isKeyLeaseRow(key, value []byte, removed bool) bool {
	if len(key) == keyLeaseKeyBytes && key[0] == keyLeaseRows {
		_, err := decodeKeyLease(0, value)
		return removed || err == nil
	}
	return len(key) == listedKeyBytes && (key[0] == keyDeadlineRows || key[0] == emptyLeaseRows)
}
