package host

import (
	"github.com/flotillakv/flotilla/shards/work"
)

// A node serves no clients below machine.LevelServing, but it can lead a shard whose other replicas run an older version. Those nodes
// still serve clients, so the leader proposes their commands, expires leases and compacts history. An older replica halts or diverges
// at a field that it does not know. The leader therefore uses the following features only from the shard's feature level on.

// These are the feature levels that introduced those features.
const (
	levelTerms       = 9
	levelPurgeTurns  = 9
	levelOutageGrace = 11
)

// hasTerms reports whether expiry commands may carry the limits of namespaces.
func hasTerms(level uint32) bool { return level >= levelTerms }

// hasPurgeCursor reports whether a purge command may name the namespace after which it starts.
func hasPurgeCursor(level uint32) bool { return level >= levelPurgeTurns }

// hasOutageGrace reports whether the shard clock stops without a quorum, and leases get a grace period afterward.
func hasOutageGrace(level uint32) bool { return level >= levelOutageGrace }

// hasRounds reports whether a log entry may carry a round.
func hasRounds(level uint32) bool { return level >= work.Level }
