package machine

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/flotillakv/flotilla/tenancy"
)

// levelHistory is from which level on a shard keeps its history.
const levelHistory = 4

// History is a hash of all entries applied since tracking began, and of each command's effect on its
// namespace. Replicas with different hashes at the same index have diverged, regardless of storage layout.
// It is 0 before tracking begins.
func (m *Machine) History() uint64 { return m.shard.GetHistory() }

// lived adds an entry to the history, after its commands.
func (m *Machine) lived(index uint64, entry []byte) {
	if m.shard.GetLevel() < levelHistory {
		return
	}
	m.remember(index, xxhash.Sum64(entry))
}

// made adds what a command made of its namespace.
func (m *Machine) made(b Batch) error {
	id := tenancy.NamespaceID(m.command.GetNamespaceId())
	if m.shard.GetLevel() < levelHistory || id == 0 {
		return nil
	}
	ns, err := m.namespaces.get(b, id)
	if err != nil {
		return err
	}
	m.remember(uint64(id), uint64(ns.state.Revision), ns.state.Keys, ns.state.LiveBytes)
	return nil
}

// wrote adds a row of a procedure, nil for one that was removed.
func (m *Machine) wrote(ns tenancy.NamespaceID, key, value []byte) {
	if m.shard.GetLevel() >= levelHistory {
		m.remember(uint64(ns), xxhash.Sum64(key), xxhash.Sum64(value))
	}
}

func (m *Machine) remember(facts ...uint64) {
	var buffer [40]byte
	text := binary.LittleEndian.AppendUint64(buffer[:0], m.shard.GetHistory())
	for _, fact := range facts {
		text = binary.LittleEndian.AppendUint64(text, fact)
	}
	m.shard.History = max(xxhash.Sum64(text), 1) // 0 is none
}
