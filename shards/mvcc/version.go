package mvcc

import (
	"encoding/binary"
	"errors"
	"fmt"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A version is stored under its key and mod_revision, in this format:
//
//	a write      | 0x01 | create revision | version | lease          | value    |
//	             | 1 B  | uvarint         | uvarint | zigzag uvarint | the rest |
//
//	with a TTL   | 0x04 | create revision | version | lease          | TTL     | deadline | value    |
//	             | 1 B  | uvarint         | uvarint | zigzag uvarint | uvarint | uvarint  | the rest |
//
//	a tombstone  | 0x02, or 0x03 if the key expired |
//	             | 1 B                              |
//
// Uvarints must use their shortest encoding, so that equal versions have equal bytes (R4). The first byte also identifies the
// format. A new layout needs a new number, and old layouts must stay readable.
const (
	kindPut        byte = 1
	kindTombstone  byte = 2
	kindExpired    byte = 3
	kindPutWithTTL byte = 4
)

// TombstoneBytes is the stored size of a tombstone. All other versions are larger.
const TombstoneBytes = 1

// IsTombstone reports whether a stored version is a tombstone.
func IsTombstone(stored []byte) bool {
	return len(stored) == TombstoneBytes && (stored[0] == kindTombstone || stored[0] == kindExpired)
}

// ErrCorruptVersion means that a stored version cannot be decoded. It is a storage failure, not a refusal.
var ErrCorruptVersion = errors.New("a stored version is corrupt")

// Version is one stored version of a key.
type Version struct {
	// Tombstone is set if the key was deleted. All other fields except Expired are then zero.
	Tombstone bool
	// Expired is set if the key was deleted because its TTL or lease expired.
	Expired bool
	// CreateRevision is the revision at which the key was created, after its
	// last deletion.
	CreateRevision Revision
	// Version is the number of writes since the key was created, from 1.
	Version uint64
	// Lease is the lease that the key is attached to, 0 for none.
	Lease int64
	// TTLSeconds and DeadlineMS record the key's Expiry at the time of the write, so that a rewind can restore it.
	TTLSeconds, DeadlineMS uint64
	// Value is the value that the client wrote to the key.
	Value []byte
}

// Head is the metadata of a key's newest version, without its value.
type Head struct {
	// Exists is set if the key exists. Otherwise all fields are zero.
	Exists bool
	// ModRevision is the version's own revision.
	ModRevision Revision
	// CreateRevision, Version and Lease have the same meaning as in the Version type.
	CreateRevision Revision
	Version        uint64
	Lease          int64
	// ValueBytes is the size of the value.
	ValueBytes int
}

// HeadOf decodes the Head of a stored version with the revision mod. Any error wraps ErrCorruptVersion.
func HeadOf(mod Revision, stored []byte) (Head, error) {
	v, err := DecodeVersion(stored)
	if err != nil || v.Tombstone {
		return Head{}, err
	}
	return Head{
		Exists: true, ModRevision: mod, CreateRevision: v.CreateRevision,
		Version: v.Version, Lease: v.Lease, ValueBytes: len(v.Value),
	}, nil
}

// KeyValue converts the version to an API message, which aliases key and the version's value.
func (v Version) KeyValue(key []byte, mod Revision) *flotillav1.KeyValue {
	kv := new(flotillav1.KeyValue)
	v.fill(kv, key, v.Value, mod)
	return kv
}

// fill sets kv to the version, with the key and value given.
func (v Version) fill(kv *flotillav1.KeyValue, key, value []byte, mod Revision) {
	kv.Key, kv.Value = key, value
	kv.CreateRevision, kv.ModRevision = uint64(v.CreateRevision), uint64(mod)
	kv.Version, kv.Lease = v.Version, v.Lease
}

// encodedBytesMax returns an upper bound for the size of the encoded version.
func (v Version) encodedBytesMax() int { return 1 + 5*binary.MaxVarintLen64 + len(v.Value) }

// appendVersion appends the stored form of v.
func appendVersion(b []byte, v Version) []byte {
	switch {
	case v.Expired:
		return append(b, kindExpired)
	case v.Tombstone:
		return append(b, kindTombstone)
	case v.TTLSeconds > 0:
		b = append(b, kindPutWithTTL)
	default:
		b = append(b, kindPut)
	}
	b = binary.AppendUvarint(b, uint64(v.CreateRevision))
	b = binary.AppendUvarint(b, v.Version)
	b = binary.AppendVarint(b, v.Lease) // AppendVarint uses the zigzag encoding
	if v.TTLSeconds > 0 {
		b = binary.AppendUvarint(binary.AppendUvarint(b, v.TTLSeconds), v.DeadlineMS)
	}
	return append(b, v.Value...)
}

// DecodeVersion decodes a stored version. The result's value aliases stored. Any error wraps ErrCorruptVersion.
func DecodeVersion(stored []byte) (Version, error) {
	if len(stored) == 0 {
		return Version{}, corrupt("it is empty")
	}
	kind, rest := stored[0], stored[1:]
	switch kind {
	case kindTombstone, kindExpired:
		if len(rest) > 0 {
			return Version{}, corrupt("bytes follow a tombstone")
		}
		return Version{Tombstone: true, Expired: kind == kindExpired}, nil
	case kindPut:
		return decodePut(rest)
	case kindPutWithTTL:
		return decodePutWithTTL(rest)
	}
	return Version{}, fmt.Errorf("%w: its format is %d, which this build does not know", ErrCorruptVersion, kind)
}

func decodePut(rest []byte) (Version, error) {
	create, rest, ok := cutUvarint(rest)
	if !ok || create == 0 {
		return Version{}, corrupt("bad create revision")
	}
	version, rest, ok := cutUvarint(rest)
	if !ok || version == 0 {
		return Version{}, corrupt("bad version")
	}
	zigzag, rest, ok := cutUvarint(rest)
	if !ok {
		return Version{}, corrupt("bad lease")
	}
	lease := int64(zigzag>>1) ^ -int64(zigzag&1)
	return Version{CreateRevision: Revision(create), Version: version, Lease: lease, Value: rest}, nil
}

func decodePutWithTTL(rest []byte) (Version, error) {
	v, err := decodePut(rest)
	if err != nil {
		return Version{}, err
	}
	var ok bool
	if v.TTLSeconds, rest, ok = cutUvarint(v.Value); !ok || v.TTLSeconds == 0 {
		return Version{}, corrupt("bad TTL")
	}
	if v.DeadlineMS, v.Value, ok = cutUvarint(rest); !ok {
		return Version{}, corrupt("bad deadline")
	}
	return v, nil
}

// cutUvarint decodes the uvarint at the start of b. It rejects an encoding that is longer than necessary.
func cutUvarint(b []byte) (value uint64, rest []byte, ok bool) {
	value, n := binary.Uvarint(b)
	if n <= 0 || n > 1 && b[n-1] == 0 {
		return 0, nil, false
	}
	return value, b[n:], true
}

func corrupt(what string) error { return fmt.Errorf("%w: %s", ErrCorruptVersion, what) }
