package replica

import (
	"errors"

	"github.com/cespare/xxhash/v2"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

var errHeld = errors.New("the entry is held until an attempt to quarantine its namespace ends")

// QuarantineRecord returns the replica's current quarantine record. The record is loaded when the replica opens, and replaced by
// SetQuarantineRecord.
func (r *Replica) QuarantineRecord() *internalv1.QuarantineRecord { return r.record.Load() }

// SetQuarantineRecord stores a record durably. The replica must not be applying entries.
func (r *Replica) SetQuarantineRecord(record *internalv1.QuarantineRecord) error {
	if err := r.shard.SetQuarantineRecord(record); err != nil {
		return err
	}
	r.record.Store(record)
	return nil
}

// Quarantines lists the quarantined namespaces as of the last entry applied.
func (r *Replica) Quarantines() []*internalv1.Quarantine {
	if list := r.quarantines.Load(); list != nil {
		return *list
	}
	return nil
}

// IsEntry reports whether a record of a failed entry refers to the given log entry. It compares the index and the hash.
func IsEntry(failed *internalv1.FailedEntry, index uint64, entry []byte) bool {
	return failed != nil && failed.GetIndex() == index && failed.GetHash() == xxhash.Sum64(entry)
}

// applyQuarantines runs before each log entry is applied. If the replica's quarantine record lists the entry as failed,
// applyQuarantines quarantines the affected namespace. If the record marks the entry as held, because an attempt to quarantine
// its namespace is still in progress, applyQuarantines returns an error that halts the replica. The record is followed even if
// this binary could apply the entry without failing, because all replicas must treat the entry in the same way.
func (r *Replica) applyQuarantines(b machine.Batch, index uint64, entry []byte) error {
	record := r.record.Load()
	if held := record.GetHeld(); IsEntry(held, index, entry) {
		return &shards.ApplyError{
			Index: index, Hash: held.GetHash(), Namespace: tenancy.NamespaceID(held.GetNamespaceId()), Operation: held.GetOperation(), Cause: errHeld,
		}
	}
	for _, failed := range record.GetEntries() {
		if !IsEntry(failed, index, entry) {
			continue
		}
		if err := r.guard(index, entry, func() error { return r.machine.Quarantine(b, failed, entry) }); err != nil {
			return err
		}
	}
	return nil
}
