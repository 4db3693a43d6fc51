package machine

import (
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
)

// Level is the highest feature level that this version supports. Each new command, each new stored format and each change to the
// effect of a command requires a new level, so that it is used only once all nodes support it. A replica halts at a command that it
// does not know.
const Level = 13

// levels lists all feature levels, with the release that first had each of them.
//
// A log entry must always have the effect that it had at its level. The code for the behavior that level N replaced is in the
// files named before_levelN*.go, here and in each procedure. The other files describe only the current level. They reach the old
// code through guards whose names start with "predates". Those are true for old log entries, while an upgrade is held, and briefly
// on a new shard.
//
//nolint:gochecknoglobals // a constant table
var levels = [Level + 1]struct {
	// lastField is the highest field number of internal.v1.Command.
	lastField protowire.Number
	// migrate, if set, runs when a shard is raised to this level or past it. It takes the shard's previous level.
	migrate func(m *Machine, b Batch, from uint32) error
}{
	// First snapshot: keys, transactions and leases.
	1: {lastField: 12},
	// First snapshot: quotas, and the accounting of storage.
	2: {lastField: 16, migrate: (*Machine).startAccounting},
	// First snapshot: each namespace gets a fair share of the stored responses.
	3: {lastField: 16},
	// Second snapshot: locks, the history hash, permissions on leases, fences for compactions and leases, the comparison of retries, and
	// a time that can go backwards.
	4: {lastField: 21},
	// Second snapshot: queues and schedules.
	5: {lastField: 22},
	// Second snapshot: services, configuration documents and work groups.
	6: {lastField: 24},
	// Second snapshot: history retention, and the record of purged deletions.
	7: {lastField: 25},
	// Second snapshot: moves between shards.
	8: {lastField: 26},
	// 0.2.0: the add operation, sleep, rewinds, backup marks, and values that are stored apart from keys. Queues get delivery limits,
	// versions, unique keys, failure reasons and delays on the wall clock.
	9: {lastField: 28},
	// 0.3.0: push targets, the SQS rules, row hashes, the record of proposers, the identity of lock holders, and the reconciliation of
	// a rewind.
	10: {lastField: 30, migrate: (*Machine).findSkippedTimers},
	// 0.4.0: TTLs on keys, quarantine, a grace period after an outage, new push rules, and schedules that follow a clock that was set
	// back.
	11: {lastField: 32},
	// 0.5.0: limits on work, key leases, jobs, triggers, rate limits, numeric conditions, the stages of a move, and restores that
	// invalidate tokens and receipts.
	12: {lastField: 33, migrate: (*Machine).startLimitingWork},
	// 0.6.0 (unreleased): tenants' turns and totals, the timer index, evicted request IDs, holders that survive a rewind, the backlogs
	// of triggers, merged settings, time zone updates, the join secret, rows that are stored in the order of their keys, the change
	// logs and health overrides of services, prefetched and parked receives, and versions that include the time. Queues get pauses,
	// limits for single groups, an index of their groups, and snoozes that do not count toward retention.
	13: {lastField: 38, migrate: (*Machine).startIndexingTimers},
}

// LevelServing is the feature level from which a node serves clients and runs background work. Below it, a node only replicates,
// serves operator commands and raises the level. Code outside the state machine can therefore assume this level.
const LevelServing = 12

// Other packages wait for these levels, because a node of the last release does not have the features.
const (
	// LevelTenants is the feature level from which commands identify their tenant.
	LevelTenants = 13
	// LevelTotals is the feature level from which namespaces count their history, and the totals of tenants are enforced.
	LevelTotals = 13
	// LevelHolders is the feature level from which a rewind leaves locks, leaderships and partitions with their holders (B5).
	LevelHolders = 13
	// LevelSkipLost is the feature level from which a shard records that it has skipped lost writes. See skip_lost.go.
	LevelSkipLost = 13
	// LevelJoinSecret is the feature level from which nodes without certificates prove a join secret, and reject plaintext.
	LevelJoinSecret = 13
	// LevelParking is the feature level from which a leader proposes the commands that are parked with waits.
	LevelParking = queue.LevelParking
	// LevelNarrowActions is the feature level that introduced the actions `metrics` and `rate-limit-check`.
	LevelNarrowActions = 13
)

// levelField is the number of the field in which a command declares its required level.
const levelField = 19

// LevelOf returns the feature level that an encoded internal.v1.Command requires. It returns math.MaxUint32 if the command is
// malformed or unknown to this version.
func LevelOf(command []byte) uint32 {
	level := uint32(1)
	for len(command) > 0 {
		number, kind, n := protowire.ConsumeTag(command)
		for level <= Level && number > levels[level].lastField {
			level++
		}
		if n < 0 || level > Level && number > levels[Level].lastField {
			return math.MaxUint32
		}
		command = command[n:]
		if number == levelField {
			said, _ := protowire.ConsumeVarint(command)
			level = max(level, uint32(min(said, math.MaxUint32)))
		}
		if n = protowire.ConsumeFieldValue(number, kind, command); n < 0 {
			return math.MaxUint32
		}
		command = command[n:]
	}
	return level
}

// raiseLevel raises the shard's feature level, and runs the migrations of the levels that it reaches. It never lowers the level.
func (m *Machine) raiseLevel(b Batch, req *internalv1.RaiseLevel) (proto.Message, error) {
	from, to := m.ShardLevel(), req.GetLevel()
	if to > Level {
		return nil, fmt.Errorf("%w: the shard is raised to feature level %d, this version knows %d: a newer version wrote it", ErrBadEntry, to, Level)
	}
	m.shard.Level = max(from, to)
	for level := from + 1; level <= to; level++ {
		if migrate := levels[level].migrate; migrate != nil {
			if err := migrate(m, b, from); err != nil {
				return nil, err
			}
		}
	}
	return &internalv1.RaiseLevelResponse{Level: m.ShardLevel()}, nil
}
