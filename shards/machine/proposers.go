package machine

import (
	"encoding/binary"
	"errors"
	"fmt"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A shard records who proposed its entries, with one row for each change of leader. A proposer ID is a random number that a
// replica chooses when it starts, and a proposer has at most one entry at any index. Two replicas that have the same proposer at
// an index therefore have the same entry there. This lets a replica that was offline for a long time check whether the others
// have its last entry, even if their logs were compacted long ago.
//
//	TableProposers  shard  last index before the next proposer (8 B) -> proposer (8 B)

// formerProposersMax is how many changes of leader a shard remembers.
const formerProposersMax = 4096

// recordProposer records the proposer of the entry that is being applied. It also takes the index of the preceding entry.
func (m *Machine) recordProposer(b Batch, previous, proposer uint64) error {
	former := m.shard.GetProposer()
	switch {
	case m.predatesProposers():
		return nil
	case m.shard.GetProposersAfter() == 0:
		m.shard.Proposer, m.shard.ProposersAfter = proposer, previous
		return nil
	case proposer == former:
		return nil
	}

	m.shard.Proposer = proposer
	if err := b.SetRow(TableProposers, shardRows, binary.BigEndian.AppendUint64(nil, previous), binary.BigEndian.AppendUint64(nil, former)); err != nil {
		return err
	}
	if m.shard.GetFormerProposers() < formerProposersMax {
		m.shard.FormerProposers++
		return nil
	}

	oldest, err := keysIn(b, TableProposers, shardRows, binary.BigEndian.AppendUint64(nil, m.shard.GetProposersAfter()), nil, 1)
	if err != nil || len(oldest) == 0 {
		return err
	}
	m.shard.ProposersAfter = binary.BigEndian.Uint64(oldest[0])
	return b.DeleteRow(TableProposers, shardRows, oldest[0])
}

// ProposerAt returns the proposer of the entry at an index, or of the next command if Raft wrote that entry itself. It returns 0
// if the entry is not applied yet, or is older than the shard's record of proposers.
func ProposerAt(rows Rows, index uint64) (proposer uint64, err error) {
	var shard internalv1.ShardState
	if err := readState(rows, shardRows, &shard); err != nil {
		return 0, err
	}
	if after := shard.GetProposersAfter(); after == 0 || index <= after || index > shard.GetAppliedIndex() {
		return 0, nil
	}
	it := rows.Rows(TableProposers, shardRows, binary.BigEndian.AppendUint64(nil, index), nil)
	defer func() { err = errors.Join(err, it.Close()) }()
	if !it.Next() {
		return shard.GetProposer(), nil
	}
	value, err := it.Value()
	if err != nil {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("the record of a proposer has %d bytes instead of 8", len(value))
	}
	return binary.BigEndian.Uint64(value), nil
}
