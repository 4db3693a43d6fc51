package machine

import (
	"encoding/binary"
	"errors"

	"github.com/flotillakv/flotilla/tenancy"
)

// A lease is stored in three tables. The leases of all namespaces share one table, so that a replica can load them with a single
// scan at startup:
//
//	TableLeases     shard      namespace id (8 B) | lease id (8 B)
//	                           -> format (1 B) | TTL | deadline | keys   (uvarints)
//	                              followed by held and bytes, without trailing zeros
//	                              The deadline uses the namespace's clock (M2).
//	TableLeaseKeys  namespace  lease id (8 B) | key -> nothing, or its size (see lease_size.go)
//	TableLeaseHeld  namespace  lease id (8 B) | procedure id (1 B) | name -> the same
//
// IDs are positive and big endian, so the rows are sorted by ID.
const (
	leaseFormat = 1
	// sharedLeaseFormat has the same fields, and sets Lease.OfKey.
	sharedLeaseFormat = 2
)

// Lease is the stored state of a lease.
type Lease struct {
	// TTLSeconds is how long the lease lasts without a renewal.
	TTLSeconds uint64
	// DeadlineMS is when the lease expires, in milliseconds. It uses the shard clock in memory, and the namespace's clock in the
	// row.
	DeadlineMS uint64
	// Keys is the number of keys that are attached to the lease.
	Keys uint64
	// Held is the number of procedure objects, such as lock claims, that are attached to the lease.
	Held uint64
	// Bytes is the total size of the large attachments.
	Bytes uint64
	// OfKey is set for a shared key lease, which also has a row in TableKeyLeases.
	OfKey bool
}

func (l Lease) attached() uint64 { return l.Keys + l.Held }

// RemainingMS returns the remaining TTL to report when the shard clock is at clockMS. It is between 0 and the full TTL. The lease
// actually expires slightly later: see leaseGraceMS.
func (l Lease) RemainingMS(clockMS uint64) uint64 {
	end := l.DeadlineMS - min(leaseGraceMS, l.DeadlineMS)
	return min(end-min(clockMS, end), l.TTLSeconds*1000)
}

var errBadLease = errors.New("a lease's row is malformed")

// LeaseKey is the key of a lease's row in TableLeases.
func LeaseKey(ns tenancy.NamespaceID, id int64) []byte {
	return appendLeaseKey(make([]byte, 0, leaseKeyBytes), leaseName{ns, id})
}

const leaseKeyBytes = 16

func appendLeaseKey(dst []byte, name leaseName) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(name.ns))
	return binary.BigEndian.AppendUint64(dst, uint64(name.id))
}

// DecodeLeaseKey decodes the key of a row of TableLeases.
func DecodeLeaseKey(key []byte) (tenancy.NamespaceID, int64, error) {
	if len(key) != leaseKeyBytes {
		return 0, 0, errBadLease
	}
	return tenancy.NamespaceID(binary.BigEndian.Uint64(key)), int64(binary.BigEndian.Uint64(key[8:])), nil
}

func appendLease(dst []byte, l Lease) []byte {
	format := byte(leaseFormat)
	if l.OfKey {
		format = sharedLeaseFormat
	}
	dst = append(dst, format)
	dst = binary.AppendUvarint(dst, l.TTLSeconds)
	dst = binary.AppendUvarint(dst, l.DeadlineMS)
	dst = binary.AppendUvarint(dst, l.Keys)
	if l.Held > 0 || l.Bytes > 0 { // omit a zero count, because older versions can decode only three fields
		dst = binary.AppendUvarint(dst, l.Held)
	}
	if l.Bytes > 0 {
		dst = binary.AppendUvarint(dst, l.Bytes)
	}
	return dst
}

// DecodeLease decodes the value of a row of TableLeases.
func DecodeLease(row []byte) (Lease, error) {
	if len(row) == 0 || row[0] != leaseFormat && row[0] != sharedLeaseFormat {
		return Lease{}, errBadLease
	}
	ofKey, row := row[0] == sharedLeaseFormat, row[1:]
	var fields [5]uint64
	count := 0
	for ; len(row) > 0; count++ {
		value, n := binary.Uvarint(row)
		if n <= 0 || count == len(fields) {
			return Lease{}, errBadLease
		}
		fields[count], row = value, row[n:]
	}
	if count < 3 || count == 4 && fields[3] == 0 || count == 5 && fields[4] == 0 {
		return Lease{}, errBadLease
	}
	return Lease{TTLSeconds: fields[0], DeadlineMS: fields[1], Keys: fields[2], Held: fields[3], Bytes: fields[4], OfKey: ofKey}, nil
}

// LeaseKeysRange returns the key range of a lease's rows in TableLeaseKeys.
func LeaseKeysRange(id int64) (start, end []byte) {
	start = binary.BigEndian.AppendUint64(nil, uint64(id))
	return start, binary.BigEndian.AppendUint64(nil, uint64(id)+1)
}

// AttachedKey extracts the user key from the key of a row of TableLeaseKeys. The result aliases row.
func AttachedKey(row []byte) []byte { return row[leaseIDBytes:] }

const leaseIDBytes = 8

func appendAttachedKey(dst []byte, id int64, key []byte) []byte {
	return append(binary.BigEndian.AppendUint64(dst, uint64(id)), key...)
}
