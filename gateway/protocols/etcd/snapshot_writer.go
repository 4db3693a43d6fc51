package etcd

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// These are the parts of an etcd database that a restore needs:
//
//	bucket  key                                        value
//	key     revision (8 B) '_' number in it (8 B)      mvccpb.KeyValue
//	        the same and 't'                           mvccpb.KeyValue: a deleted key
//	lease   id (8 B)                                   leasepb.Lease: 1 id, 2 TTL in seconds
//	meta    scheduledCompactRev, finishedCompactRev    a revision as in bucket key
//	        consistent_index, term                     8 B
//	        storageVersion                             text
//
// All numbers are big-endian. The other buckets exist but are empty.
//
//nolint:gochecknoglobals // constants in all but their type
var (
	bucketKey   = []byte("key")
	bucketLease = []byte("lease")
	bucketMeta  = []byte("meta")
	buckets     = [][]byte{
		bucketKey, bucketLease, bucketMeta,
		[]byte("alarm"), []byte("auth"), []byte("authRoles"), []byte("authUsers"),
		[]byte("cluster"), []byte("members"), []byte("members_removed"),
	}
)

// snapshotWriter writes a namespace to an etcd database.
type snapshotWriter struct {
	*Server
	db     *bolt.DB
	caller *caller
	// revision is the snapshot's revision. The leases method sets it.
	revision uint64
	// changed is the highest mod revision written so far.
	changed uint64
}

func (w *snapshotWriter) write(ctx context.Context) error {
	err := w.db.Update(func(tx *bolt.Tx) error {
		for _, name := range buckets {
			if _, err := tx.CreateBucket(name); err != nil {
				return fmt.Errorf("write a snapshot: %w", err)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := w.leases(ctx); err != nil {
		return err
	}
	if err := w.keys(ctx); err != nil {
		return err
	}
	if err := w.reachRevision(); err != nil {
		return err
	}
	return w.meta()
}

// keys writes the keys at the revision at which the leases were read, one page at a time.
func (w *snapshotWriter) keys(ctx context.Context) error {
	number := uint64(0)
	return w.exec.Pages(ctx, &flotillav1.RangeRequest{
		Namespace: w.caller.namespace, Revision: w.revision,
	}, func(page *flotillav1.RangeResponse) error {
		if err := w.endedLeases(page.GetKvs()); err != nil {
			return err
		}
		return w.put(bucketKey, func(put func(key, value []byte) error) error {
			for _, kv := range page.GetKvs() {
				encoded, err := proto.Marshal(keyValue(kv))
				if err != nil {
					return err
				}
				// number is unique across all keys, and therefore within each revision.
				if err := put(revisionKey(kv.GetModRevision(), number), encoded); err != nil {
					return err
				}
				number++
				w.changed = max(w.changed, kv.GetModRevision())
			}
			return nil
		})
	})
}

// reachRevision ensures that the last row has the namespace's revision. Tools take a database's revision from
// that row, also when they bump it for a restore, so the revisions of recent deletions would otherwise be reused.
// The added row is a tombstone for the empty key, which no range or watch can see.
func (w *snapshotWriter) reachRevision() error {
	if w.changed >= w.revision {
		return nil
	}
	return w.put(bucketKey, func(put func(key, value []byte) error) error {
		return put(append(revisionKey(w.revision, 0), 't'), nil)
	})
}

// leasesAtOnce is the number of leases per database transaction.
const leasesAtOnce = 10_000

func (w *snapshotWriter) leases(ctx context.Context) error {
	leases, err := w.exec.Leases(ctx, w.caller.namespace)
	if err != nil {
		return err
	}
	w.revision = leases.GetRevision()
	for after := int64(0); ; after = leases.GetIds()[len(leases.GetIds())-1] {
		if err := w.putLeases(leases.GetIds(), leases.GetTtlSeconds()); err != nil {
			return err
		}
		if leases, err = w.exec.KeyLeases(ctx, w.caller.namespace, after); err != nil || len(leases.GetIds()) == 0 {
			return err
		}
	}
}

// endedLeases adds the leases that keys refer to, but that had ended by the time their page of leases was read. Without a lease,
// such a key would never expire after a restore.
func (w *snapshotWriter) endedLeases(kvs []*flotillav1.KeyValue) error {
	var ids []int64
	err := w.db.View(func(tx *bolt.Tx) error {
		for _, kv := range kvs {
			if id := kv.GetLease(); id != 0 && tx.Bucket(bucketLease).Get(uint64Bytes(uint64(id))) == nil {
				ids = append(ids, id)
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("write a snapshot: %w", err)
	}
	return w.putLeases(ids, slices.Repeat([]int64{1}, len(ids)))
}

func (w *snapshotWriter) putLeases(all, ttls []int64) error {
	for ids := range slices.Chunk(all, leasesAtOnce) {
		err := w.put(bucketLease, func(put func(key, value []byte) error) error {
			for i, id := range ids {
				if err := put(uint64Bytes(uint64(id)), encodeLease(id, ttls[i])); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		ttls = ttls[len(ids):]
	}
	return nil
}

func (w *snapshotWriter) meta() error {
	return w.put(bucketMeta, func(put func(key, value []byte) error) error {
		for _, row := range []struct {
			name  string
			value []byte
		}{
			{"scheduledCompactRev", revisionKey(w.revision, 0)},
			{"finishedCompactRev", revisionKey(w.revision, 0)},
			{"consistent_index", uint64Bytes(1)},
			{"term", uint64Bytes(1)},
			{"storageVersion", []byte(storageVersion)},
		} {
			if err := put([]byte(row.name), row.value); err != nil {
				return err
			}
		}
		return nil
	})
}

// put fills a bucket within one transaction of the database.
func (w *snapshotWriter) put(bucket []byte, fill func(put func(key, value []byte) error) error) error {
	err := w.db.Update(func(tx *bolt.Tx) error { return fill(tx.Bucket(bucket).Put) })
	if err != nil {
		return fmt.Errorf("write a snapshot: %w", err)
	}
	return nil
}

func revisionKey(revision, number uint64) []byte {
	b := binary.BigEndian.AppendUint64(nil, revision)
	return binary.BigEndian.AppendUint64(append(b, '_'), number)
}

func uint64Bytes(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func encodeLease(id, ttlSeconds int64) []byte {
	b := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), uint64(id))
	return protowire.AppendVarint(protowire.AppendTag(b, 2, protowire.VarintType), uint64(ttlSeconds))
}
