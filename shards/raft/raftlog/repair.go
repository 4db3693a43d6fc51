package raftlog

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"log/slog"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4/raftpb"
)

// A Repair removes damaged entries from a log if the replica has already applied them. It replaces them with a snapshot record
// that refers to the state that the replica has stored on disk. The repair loses nothing, because:
//
//   - The checksums prove that everything but those entries is intact, including the votes (recordsAroundDamage).
//   - The stored state already includes the effects of those entries.
//   - A snapshot also needs the membership and the term, and both can be derived from the rest of the log (advance).
type Repair struct {
	path  string
	batch batch
}

// PlanRepair returns a repair for the store, or nil if it cannot prove that the repair would lose nothing. The callback must
// return the index of the last entry that a replica's stored state includes, or 0. After the repair, the log also no longer
// needs the files of snapshots that were already restored.
func (r *Reader) PlanRepair(applied func(shard, replica uint64) uint64) *Repair {
	if !r.complete {
		return nil
	}
	s := r.logs[0]
	repair := &Repair{path: s.dir.path("")}
	repair.batch.reset()
	for id, log := range s.index.replicas {
		snapshot, err := r.GetSnapshot(id.shard, id.replica)
		if err != nil {
			return nil
		}
		last := applied(id.shard, id.replica)
		if s.checkEntries(id, snapshot.Index) != nil && (s.checkEntries(id, max(last, snapshot.Index)) != nil || !s.advance(&snapshot, id, last)) {
			return nil
		}
		if snapshot.Index == 0 {
			continue
		}
		snapshot.Dummy = snapshot.Dummy || last >= snapshot.OnDiskIndex
		repair.batch.add(kindSnapshot, id, raftpb.MustMarshal(&snapshot), snapshot.Index)
		if snapshot.Index >= log.first {
			// dragonboat never reads the entries up to the snapshot after a restart, so they can be dropped.
			repair.batch.add(kindDropped, id, nil, snapshot.Index)
		}
	}
	return repair
}

// Run performs the repair. The store must not have changed since PlanRepair, and the replicas' stored state must be durable. The
// repair is atomic, because it is written as the checkpoint of a new segment (J1).
func (r *Repair) Run(files vfs.FS) error {
	dir, err := openDirectory(files, r.path)
	if err != nil {
		return err
	}
	return r.run(newStore(dir, usualSizes(), slog.New(slog.DiscardHandler)))
}

func (r *Repair) run(s *store) (err error) {
	defer func() { err = errors.Join(err, s.closeFiles()) }()
	found, err := s.scan()
	if !found.complete {
		return err
	}
	if err := s.resume(found); err != nil {
		return err
	}
	if err := s.index.apply(r.batch.records(), 0, 0); err != nil {
		return err
	}
	if err := s.prepareNext(s.active.number + 1); err != nil {
		return err
	}
	return s.rotate()
}

// recordsAroundDamage returns the records of a corrupt batch if all the damage is inside stored entries. It can prove this
// because a CRC is linear: an entry's own checksum determines what the entry's original bytes contributed to the checksum of the
// batch. The rest of the batch can therefore be verified without those bytes.
func recordsAroundDamage(content []byte, offset int64, salt uint64) (records []byte, ok bool) {
	if records, _ = recordsAt(content, offset, salt); len(records) == 0 {
		return nil, false
	}
	table := crc32.MakeTable(crc32.Castagnoli)
	// These are two candidates for the batch's original checksum. ifEntries is correct if the contents of entries are damaged,
	// and ifChecksums is correct if the entries' own checksums are damaged.
	var ifEntries, ifChecksums uint32
	for d := (decoder{rest: records}); len(d.rest) > 0; {
		record := d.rest
		k, _, body := d.record()
		record = record[:len(record)-len(d.rest)]
		ifEntries = crc32.Update(ifEntries, table, record)
		if body.number(); (k == kindEntry || k == kindMoved) && len(body.rest) > checksumBytes {
			actual := checksum(body.rest[checksumBytes:])
			ifEntries ^= actual ^ binary.LittleEndian.Uint32(body.rest)
			record = slices.Clone(record)
			binary.LittleEndian.PutUint32(record[len(record)-len(body.rest):], actual)
		}
		ifChecksums = crc32.Update(ifChecksums, table, record)
	}
	want := binary.LittleEndian.Uint32(content[offset+12:])
	return records, want == ifEntries || want == ifChecksums
}

// advance replaces a snapshot record with one at the index of the last applied command. It derives the membership and the term at
// that index from the entries in between. It returns false if damage to those entries makes either of them uncertain.
func (s *store) advance(snapshot *raftpb.Snapshot, id replicaID, applied uint64) bool {
	log, term := s.index.of(id), snapshot.Term
	if log.first > snapshot.Index+1 || applied >= log.end() {
		return false
	}
	members := raftpb.Membership{
		ConfigChangeId: snapshot.Membership.ConfigChangeId,
		Addresses:      map[uint64]string{}, NonVotings: map[uint64]string{}, Removed: map[uint64]bool{},
	}

	maps.Copy(members.Addresses, snapshot.Membership.Addresses)
	maps.Copy(members.NonVotings, snapshot.Membership.NonVotings)
	maps.Copy(members.Removed, snapshot.Membership.Removed)
	for index := snapshot.Index + 1; index <= applied; index++ {
		var stored []byte
		var entry raftpb.Entry
		whole := s.checkEntry(&stored, id, index, nil) == nil || correctBit(stored)
		decoded := entry.Unmarshal(stored[checksumBytes:]) == nil && entry.Index == index
		switch {
		case whole && decoded:
			if term = entry.Term; entry.Type == raftpb.ConfigChangeEntry && !changeMembers(&members, &entry) {
				return false
			}
		case index == applied, len(stored) > raftEntryBytesMax, decoded && entry.Type == raftpb.EncodedEntry && entry.ClientID != 0:
			// The damaged entry is an ordinary command, so it cannot change the membership. It also has the same term as the
			// previous entry, because a new term always starts with an empty entry rather than a command.
		default:
			return false
		}
	}
	*snapshot = raftpb.Snapshot{
		ShardID: id.shard, Index: applied, Term: term, OnDiskIndex: applied, Dummy: true, Type: raftpb.OnDiskStateMachine, Membership: members,
	}
	return term > 0 && len(members.Addresses) > 0
}

// raftEntryBytesMax is an upper bound for the stored size of the entries that Raft creates itself. These are empty entries, and
// membership changes, which contain a node's UUID.
const raftEntryBytesMax = 128

// correctBit repairs a small stored entry in which a single bit has flipped, and reports whether it succeeded. For entries this
// small, CRC-32C distinguishes a single flipped bit from all other errors of up to four bits. Random damage is mistaken for a
// single flipped bit in one of four million cases.
func correctBit(stored []byte) bool {
	if len(stored) > raftEntryBytesMax {
		return false
	}
	for bit := range 8 * len(stored) {
		if stored[bit/8] ^= 1 << (bit % 8); isWhole(stored) {
			return true
		}
		stored[bit/8] ^= 1 << (bit % 8)
	}
	return false
}

// changeMembers applies a membership change in the same way as dragonboat. It returns false for an unusual change, because
// dragonboat may have rejected such a change, which leaves the resulting membership uncertain.
func changeMembers(m *raftpb.Membership, entry *raftpb.Entry) bool {
	var change raftpb.ConfigChange
	if change.Unmarshal(entry.Cmd) != nil {
		return false
	}
	if !change.Initialize && change.ConfigChangeId != m.ConfigChangeId {
		return true // dragonboat rejected this change, because another membership change came first
	}

	id := change.ReplicaID
	nodes := slices.AppendSeq(slices.Collect(maps.Values(m.Addresses)), maps.Values(m.NonVotings))
	isNew := !m.Removed[id] && m.Addresses[id] == "" && m.NonVotings[id] == "" && !slices.Contains(nodes, change.Address)
	switch {
	case change.Type == raftpb.AddNonVoting && isNew:
		m.NonVotings[id] = change.Address
	case change.Type == raftpb.AddNode && (isNew || m.NonVotings[id] == change.Address):
		delete(m.NonVotings, id)
		m.Addresses[id] = change.Address
	case change.Type == raftpb.RemoveNode && (len(m.Addresses) > 1 || m.Addresses[id] == ""):
		delete(m.Addresses, id)
		delete(m.NonVotings, id)
		m.Removed[id] = true
	default:
		return false
	}
	m.ConfigChangeId = entry.Index
	return true
}
