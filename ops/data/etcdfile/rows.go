package etcdfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Found is what a file has.
type Found struct {
	// Revision is the newest one, and CompactRevision the oldest one that can be read; 0 if that is the first.
	Revision, CompactRevision uint64
	// Keys and LiveBytes are the keys at the newest revision, and the bytes of them and their values.
	Keys, LiveBytes uint64
	// Leases counts all leases. Loose counts keys whose lease is gone, which never expire.
	Leases, Loose uint64
	// Users says that etcd asked its callers who they are.
	Users bool
}

// askedEvery is the number of rows between cancellation checks.
const askedEvery = 10_000

// Rows makes a namespace of the file: it adds its rows, each after its length, as backups have them, and returns the state that
// belongs to them. It adds nil while it looks for some. The file is looked through before the first row is added, so that
// an *UnusableError comes early.
func (f *File) Rows(now time.Time, add func(rows []byte) error) (found Found, state []byte, err error) {
	if err := f.verify(func() error { return add(nil) }); err != nil {
		return found, nil, err
	}
	r := &reader{File: f, add: add, leaseKeys: make(map[int64]uint64)}
	err = f.read(func(tx *bolt.Tx) error {
		if err := r.survey(tx); err != nil {
			return err
		}
		if err := r.history(tx); err != nil {
			return err
		}
		return r.leases(tx)
	})
	if err != nil {
		return found, nil, err
	}
	// Nobody may ever write to it again: then its history becomes old from now on.
	bucket := uint64(now.UnixMilli()) / machine.AgeBucketMS
	if err := r.row(machine.AgeRow(bucket, mvcc.Revision(max(r.CompactRevision, 1)))); err != nil {
		return found, nil, err
	}
	state, err = proto.Marshal(&internalv1.BackupState{
		TimeMs: uint64(max(f.taken.UnixMilli(), 1)), Level: rowsLevel,
		State: &internalv1.NamespaceState{
			Revision: r.Revision, CompactRevision: r.CompactRevision, PurgedRevision: r.CompactRevision,
			Keys: r.Keys, LiveBytes: r.LiveBytes, Leases: r.Leases, AgeBucket: bucket,
		},
	})
	if err != nil {
		return found, nil, fmt.Errorf("encode the state of a namespace: %w", err)
	}
	return r.Found, state, nil
}

// reader makes rows of a file.
type reader struct {
	*File
	Found
	add     func(rows []byte) error
	encoded bytes.Buffer
	// changes is how many there are.
	changes uint64
	// leaseKeys are how many keys leases have.
	leaseKeys map[int64]uint64
}

func (r *reader) row(row *internalv1.MovedRow) error {
	r.encoded.Reset()
	if _, err := protodelim.MarshalTo(&r.encoded, row); err != nil {
		return fmt.Errorf("encode a row: %w", err)
	}
	return r.add(r.encoded.Bytes())
}

// survey sees that a namespace can be made of the file, and finds which history it has.
func (r *reader) survey(tx *bolt.Tx) error {
	for _, name := range [][]byte{metaScheduled, metaFinished} {
		if text := tx.Bucket(bucketMeta).Get(name); text != nil {
			revision, _, ok := decodeRevision(text)
			if !ok {
				return r.damaged("a compact revision cannot be read")
			}
			r.CompactRevision = max(r.CompactRevision, revision)
		}
	}
	if auth := tx.Bucket(bucketAuth); auth != nil {
		r.Users = bytes.Equal(auth.Get(authEnabled), []byte{1})
	}
	var last []byte
	var revision, together uint64
	order := sequence{compacted: r.CompactRevision, revision: max(r.CompactRevision, 1)}
	err := tx.Bucket(bucketKey).ForEach(func(name, stored []byte) error {
		c, ok := decodeChange(name, stored)
		if !ok || bytes.Compare(name, last) <= 0 {
			return r.damaged(fmt.Sprintf("row %x cannot be read", name))
		}
		if !r.summed && !order.follows(&c) {
			return r.torn(c.revision)
		}
		if err := r.fits(&c); err != nil {
			return err
		}
		last = name
		if revision != c.revision {
			revision, together = c.revision, 0
		}
		if together++; together > mvcc.TxnKeysMax {
			r.CompactRevision = max(r.CompactRevision, revision+1) // a shard cannot compact this many changes at once
		}
		if r.changes++; r.changes%askedEvery == 0 {
			return r.add(nil)
		}
		return nil
	})
	r.Revision = max(revision, r.CompactRevision, 1)
	if err == nil && !r.summed {
		var newest uint64
		if newest, err = r.newest(tx.DB().Info().PageSize, func() error { return r.add(nil) }); newest > revision {
			return r.torn(newest)
		}
	}
	if err == nil && r.changes == 0 && r.Revision == 1 {
		return r.unusable("has no keys; if they were written with the etcd v2 API, migrate them to v3 first")
	}
	return err
}

// fits enforces a namespace's hard limits.
func (r *reader) fits(c *change) error {
	const todo = "delete it, compact, and take a new snapshot"
	if n, most := len(c.key), mvcc.HardLimits.KeyBytesMax; n > most {
		return r.unusable("has a key of %d bytes that starts with %.40q, but the limit is %d: %s", n, c.key, most, todo)
	}
	if n, most := len(c.value), mvcc.HardLimits.ValueBytesMax; n > most {
		return r.unusable("has a value of %d bytes in key %.200q, but the limit is %d: %s", n, c.key, most, todo)
	}
	return nil
}

// fingerprint stands for a key. Two that are alike have a chance of one in 10^20 among a billion keys.
type fingerprint [2]uint64

// history makes rows of the changes, from the last one to the first: so the first one that it meets of a key is how that is now.
// It remembers some of the keys at a time, and looks through the file as often as it takes.
func (r *reader) history(tx *bolt.Tx) error {
	seeds := [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}
	turns, done := r.changes/r.keysAtOnce+1, uint64(0)
	for turn := range turns {
		// Of each key, the revision of the last change that was met.
		met := make(map[fingerprint]uint64)
		order := make(lineage)
		visited := 0
		rows := tx.Bucket(bucketKey).Cursor()
		for name, stored := rows.Last(); name != nil; name, stored = rows.Prev() {
			if visited++; visited%askedEvery == 0 {
				if err := r.add(nil); err != nil {
					return err
				}
			}
			c, ok := decodeChange(name, stored)
			if !ok {
				return r.damaged(fmt.Sprintf("row %x cannot be read", name))
			}
			is := fingerprint{maphash.Bytes(seeds[0], c.key), maphash.Bytes(seeds[1], c.key)}
			if is[0]%turns != turn {
				continue
			}
			done++
			r.progress(done, r.changes, "changes")
			if len(c.key) == 0 {
				continue
			}
			if !r.summed && !order.precedes(is, &c, r.CompactRevision) {
				return r.torn(c.revision)
			}
			later := met[is]
			if later == c.revision {
				continue // the same transaction changed the key once more
			}
			met[is] = c.revision
			if err := r.change(tx, &c, later); err != nil {
				return err
			}
		}
		for _, missing := range order {
			return r.torn(missing.revision)
		}
	}
	return nil
}

// change makes rows of a change, whose key was changed again at a later revision, or not: then that is 0.
func (r *reader) change(tx *bolt.Tx, c *change, later uint64) error {
	readable := c.revision >= r.CompactRevision
	if !readable && (c.deleted || later != 0 && later <= r.CompactRevision) {
		return nil
	}
	if later == 0 && !c.deleted {
		r.Keys++
		r.LiveBytes += uint64(len(c.key) + len(c.value))
		if err := r.attach(tx, c); err != nil {
			return err
		}
	}
	version := mvcc.Version{Tombstone: true}
	if !c.deleted {
		version = mvcc.Version{CreateRevision: mvcc.Revision(c.created), Version: c.version, Lease: c.lease, Value: c.value}
	}
	if err := r.row(machine.VersionRow(c.key, mvcc.Revision(c.revision), version)); err != nil || !readable {
		return err
	}
	return r.row(machine.EventRow(c.key, mvcc.Revision(c.revision), c.sub))
}

// attach attaches a key to its lease. If that is not there, the key has none: etcd does not end it either.
func (r *reader) attach(tx *bolt.Tx, c *change) error {
	if c.lease == 0 {
		return nil
	}
	leases := tx.Bucket(bucketLease)
	if leases == nil || leases.Get(binary.BigEndian.AppendUint64(nil, uint64(c.lease))) == nil {
		r.Loose++
		c.lease = 0
		return nil
	}
	if r.leaseKeys[c.lease]++; r.leaseKeys[c.lease] > machine.LeaseKeysMax {
		return r.unusable("has a lease with more than %d keys (%x): attach some of them to other leases, and take a new snapshot", machine.LeaseKeysMax, c.lease)
	}
	return r.row(machine.LeaseKeyRow(c.lease, c.key))
}

func (r *reader) leases(tx *bolt.Tx) error {
	leases := tx.Bucket(bucketLease)
	if leases == nil {
		return nil
	}
	return leases.ForEach(func(name, stored []byte) error {
		id, ttl, ok := decodeLease(name, stored)
		if !ok {
			return r.damaged(fmt.Sprintf("lease %x cannot be read", name))
		}
		if id <= 0 || ttl < 1 || ttl > machine.LeaseTTLSecondsMax {
			return r.unusable("has a lease with an unsupported ID or TTL (ID %d, %d s): revoke it, and take a new snapshot", id, ttl)
		}
		r.Leases++
		return r.row(machine.LeaseRow(id, uint64(ttl), r.leaseKeys[id]))
	})
}

// rowsLevel is the feature level whose format the rows have.
const rowsLevel = 8
