package machine

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// predatesReversibleTime reports whether the machine's time never goes backwards, and stored responses expire by it. A leader
// whose clock is a year ahead then freezes the shard's time for a year.
func (m *Machine) predatesReversibleTime() bool { return m.ShardLevel() < 4 }

// predatesHistoryHash reports whether the shard maintains no history hash.
func (m *Machine) predatesHistoryHash() bool { return m.ShardLevel() < 4 }

// fenceLevel is the level that a compaction, grant or revocation must declare to have its fence checked.
const fenceLevel = 4

// predatesFenceCheck reports whether a command's fence is ignored. An older gateway logged the fence as an unknown field, and older
// replicas applied such a command without a check (R4).
func predatesFenceCheck(c *internalv1.Command) bool { return c.GetLevel() < fenceLevel }
