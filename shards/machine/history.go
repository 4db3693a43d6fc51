package machine

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/flotillakv/flotilla/tenancy"
)

// History returns a running hash of the log entries that the machine has applied, and of each command's effect on its namespace.
// If two replicas have different hashes at the same log index, they have diverged. The hash does not depend on how the data is
// laid out on disk. It is 0 until the shard reaches the feature level at which hashing begins.
func (m *Machine) History() uint64 { return m.shard.GetHistory() }

// hashEntry adds an entry to the history hash, after its commands have been applied.
func (m *Machine) hashEntry(index uint64, entry []byte) {
	if m.predatesHistoryHash() {
		return
	}
	m.extendHistory(index, xxhash.Sum64(entry))
}

// hashCommandEffect adds the counters of the current command's namespace to the history hash.
func (m *Machine) hashCommandEffect(b Batch) error {
	id := tenancy.NamespaceID(m.command.GetNamespaceId())
	if m.predatesHistoryHash() || id == 0 {
		return nil
	}
	ns, err := m.namespaces.get(b, id)
	if err != nil {
		return err
	}
	m.extendHistory(uint64(id), uint64(ns.state.Revision), ns.state.Keys, ns.state.LiveBytes)
	return nil
}

// hashRow adds a row that a procedure has written to the history hash. The value is nil if the procedure deleted the row.
func (m *Machine) hashRow(ns tenancy.NamespaceID, key, value []byte) {
	if !m.predatesHistoryHash() {
		m.extendHistory(uint64(ns), xxhash.Sum64(key), xxhash.Sum64(value))
	}
}

func (m *Machine) extendHistory(values ...uint64) {
	var buffer [40]byte
	text := binary.LittleEndian.AppendUint64(buffer[:0], m.shard.GetHistory())
	for _, value := range values {
		text = binary.LittleEndian.AppendUint64(text, value)
	}
	m.shard.History = max(xxhash.Sum64(text), 1) // 0 means that the history is not tracked
}
