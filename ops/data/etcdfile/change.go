package etcdfile

import (
	"encoding/binary"
	"math"

	"google.golang.org/protobuf/encoding/protowire"
)

//nolint:gochecknoglobals // constants in all but their type
var (
	bucketKey   = []byte("key")
	bucketLease = []byte("lease")
	bucketMeta  = []byte("meta")
	bucketAuth  = []byte("auth")

	metaScheduled   = []byte("scheduledCompactRev")
	metaFinished    = []byte("finishedCompactRev")
	authEnabled     = []byte("authEnabled")
	revisionBytes   = 8 + 1 + 8
	tombstoneMark   = byte('t')
	revisionDivider = byte('_')
)

// change is what happened to a key. Its bytes are the database's.
type change struct {
	revision uint64
	// sub is its place among the changes of the revision.
	sub     uint32
	deleted bool
	key     []byte
	// The rest is not there if it was deleted.
	created, version uint64
	lease            int64
	value            []byte
}

// decodeRevision reads what a row of the bucket of keys is called.
func decodeRevision(name []byte) (revision, sub uint64, ok bool) {
	if len(name) < revisionBytes || name[8] != revisionDivider {
		return 0, 0, false
	}
	revision, sub = binary.BigEndian.Uint64(name), binary.BigEndian.Uint64(name[9:])
	return revision, sub, revision > 0 && revision <= math.MaxInt64 && sub <= math.MaxUint32
}

// decodeChange reads a row of the bucket of keys.
func decodeChange(name, stored []byte) (c change, ok bool) {
	revision, sub, ok := decodeRevision(name)
	if !ok {
		return c, false
	}
	c.revision, c.sub = revision, uint32(sub)
	switch mark := name[revisionBytes:]; {
	case len(mark) == 1 && mark[0] == tombstoneMark:
		c.deleted = true
	case len(mark) > 0:
		return c, false
	}
	ok = eachField(stored, func(number protowire.Number, n uint64) {
		switch number {
		case 2:
			c.created = n
		case 4:
			c.version = n
		case 6:
			c.lease = int64(n)
		default: // 3 is the revision again
		}
	}, func(number protowire.Number, text []byte) {
		switch number {
		case 1:
			c.key = text
		case 5:
			c.value = text
		default: // of a later version
		}
	})
	written := len(c.key) > 0 && !c.deleted
	return c, ok && (!written || c.created > 0 && c.created <= c.revision && c.version > 0)
}

// decodeLease reads a row of the bucket of leases.
func decodeLease(name, stored []byte) (id, ttlSeconds int64, ok bool) {
	ok = eachField(stored, func(number protowire.Number, n uint64) {
		switch number {
		case 1:
			id = int64(n)
		case 2:
			ttlSeconds = int64(n)
		default: // how much was left of it, and what later versions add
		}
	}, func(protowire.Number, []byte) {})
	return id, ttlSeconds, ok && len(name) == 8 && binary.BigEndian.Uint64(name) == uint64(id)
}

// eachField takes the numbers and the texts of a message.
func eachField(message []byte, number func(protowire.Number, uint64), text func(protowire.Number, []byte)) (ok bool) {
	for len(message) > 0 {
		field, kind, size := protowire.ConsumeTag(message)
		if size < 0 {
			return false
		}
		message = message[size:]
		switch kind {
		case protowire.VarintType:
			var n uint64
			if n, size = protowire.ConsumeVarint(message); size >= 0 {
				number(field, n)
			}
		case protowire.BytesType:
			var b []byte
			if b, size = protowire.ConsumeBytes(message); size >= 0 {
				text(field, b)
			}
		default:
			size = protowire.ConsumeFieldValue(field, kind, message)
		}
		if size < 0 {
			return false
		}
		message = message[size:]
	}
	return true
}
