package machine

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A namespace that is restored from a backup comes to its shard as one that moves does. What it has was exported
// long ago, maybe, and others have seen what came after that, which is lost:
//
// B1: its revisions and fencing tokens go on above all that can have been given out since, also by a namespace
// that was restored before, from whatever backup. So they are never less than a thousand for each millisecond since 1970:
// no namespace that was restored ever comes up with that. Nor are they less than where a new namespace of its number begins (B2).

const (
	// restoreRaise is by how much they are raised at least,
	restoreRaise = 1_000_000_000
	// restoreRaiseMS and by how much more for each millisecond since the backup: no namespace has as many writes.
	restoreRaiseMS = 1000
)

// IsHistory reports whether a row says what was written to keys: such rows are added, and never change.
func IsHistory(row *internalv1.MovedRow) bool {
	table := Table(row.GetTable())
	return table == TableVersions || table == TableEvents
}

// Restored turns rows of a backup into those that a shard takes. It refuses what no backup has. rested is for how many age buckets the
// history was only in the backup: it stays readable for that much longer.
func Restored(rows []*internalv1.MovedRow, rested uint64) ([]*internalv1.MovedRow, error) {
	taken := rows[:0]
	for _, row := range rows {
		switch Table(row.GetTable()) {
		case TableStoredHours: // the new namespace has not stored anything yet
			continue
		case TableVersions:
			if _, err := mvcc.DecodeVersion(row.GetValue()); err != nil {
				return nil, notOfBackup("rows", "a version")
			}
		case TableLeases:
			if _, err := DecodeLease(row.GetValue()); err != nil && !row.GetRemoved() {
				return nil, notOfBackup("rows", "a lease")
			}
		default:
		}
		taken = append(taken, row)
	}
	if err := checkRows(&internalv1.MoveNamespace{Rows: taken}); err != nil {
		return nil, err
	}
	for i, row := range taken {
		if Table(row.GetTable()) == TableAges {
			key := binary.BigEndian.AppendUint64(nil, binary.BigEndian.Uint64(row.GetKey())+rested)
			taken[i] = &internalv1.MovedRow{Table: row.GetTable(), Key: key, Value: row.GetValue(), Removed: row.GetRemoved()}
		}
	}
	return taken, nil
}

// Rested is for how many age buckets a backup has rested that was made at some time.
func Rested(made, now time.Time) uint64 {
	return uint64(max(now.Sub(made).Milliseconds(), 0)) / AgeBucketMS
}

func notOfBackup(field, what string) error {
	return &mvcc.InvalidError{Field: field, Message: fmt.Sprintf("contains %s that is not valid in a backup", what)}
}

// RestoredState makes of the counters of a backup, which was made at a moment, those that the namespace of a number goes on
// with. Its history begins where that of the first backup does which it goes on with, and whose counters base are; of one that
// has all itself they are its own.
func RestoredState(id tenancy.NamespaceID, backup, base *internalv1.NamespaceState, made, now time.Time, rested uint64) (*internalv1.NamespaceState, error) {
	begins, _ := BeginsAt(id)
	lowest := max(restoreRaiseMS*uint64(max(now.UnixMilli(), 0)), uint64(begins))
	raise := restoreRaise + restoreRaiseMS*uint64(max(now.Sub(made).Milliseconds(), 0))
	if most := math.MaxInt64 - raise; backup.GetRevision() == 0 || backup.GetRevision() > most || backup.GetFencingToken() > most {
		return nil, notOfBackup("state", "a revision")
	}
	if base.GetPurgedRevision() > base.GetCompactRevision() || base.GetCompactRevision() > backup.GetRevision() {
		return nil, notOfBackup("base", "a revision")
	}
	state := proto.CloneOf(backup)
	// Of what was lost before an earlier restore nothing is known any more.
	state.PurgedRevision, state.CompactRevision = base.GetPurgedRevision(), max(base.GetCompactRevision(), backup.GetRestoredRevision())
	state.BackupRevision, state.RestoredRevision = backup.GetRevision(), max(backup.GetRevision()+raise, lowest)
	state.Revision = state.GetRestoredRevision()
	state.FencingToken = max(backup.GetFencingToken()+raise, lowest)
	state.Backups, state.Asleep, state.Sleeps = nil, false, 0
	state.ByteMs, state.AccountedMs = 0, uint64(now.UnixMilli())
	if state.GetAgeBucket() > 0 {
		state.AgeBucket += rested
	}
	state.WroteMs, state.MarkedMs = uint64(now.UnixMilli()), 0
	return state, nil
}

// ArrivedState makes of the counters with which a namespace has left another cluster those that it goes on with. Nothing was lost, so
// its revisions, fencing tokens and leases go on where they were.
func ArrivedState(left *internalv1.NamespaceState, now time.Time) (*internalv1.NamespaceState, error) {
	if left.GetMove().GetStage() != stageLeft || left.GetRevision() == 0 || left.GetRevision() > math.MaxInt64 ||
		left.GetPurgedRevision() > left.GetCompactRevision() || left.GetCompactRevision() > left.GetRevision() {
		return nil, &mvcc.InvalidError{Field: "state", Message: "does not belong to a namespace that has left its cluster"}
	}
	state := proto.CloneOf(left)
	if state.GetAsleep() { // it arrives awake, and so with whole TTLs, as from a backup
		state.Move.Stage = internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_UNSPECIFIED
	}
	state.Backups, state.Asleep, state.Sleeps = nil, false, 0
	state.ByteMs, state.AccountedMs = 0, uint64(now.UnixMilli())
	return state, nil
}
