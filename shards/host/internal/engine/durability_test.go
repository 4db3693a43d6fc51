package engine

import (
	"errors"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

type logWithSnapshot struct {
	raftio.ILogDB
	snapshot raftpb.Snapshot
	err      error
}

func (l logWithSnapshot) GetSnapshot(uint64, uint64) (raftpb.Snapshot, error) {
	return l.snapshot, l.err
}

func TestSyncIsSkippedOnlyIfTheNewestSnapshotIsDurable(t *testing.T) {
	t.Parallel()
	const durable = 100
	for name, c := range map[string]struct {
		log     raftio.ILogDB
		covered bool
	}{
		"no snapshot":                {logWithSnapshot{}, true},
		"a flushed snapshot":         {logWithSnapshot{snapshot: raftpb.Snapshot{Index: 102, OnDiskIndex: durable}}, true},
		"a newer, received snapshot": {logWithSnapshot{snapshot: raftpb.Snapshot{Index: 102, OnDiskIndex: durable + 1}}, false},
		"an unreadable log":          {logWithSnapshot{err: errors.New("closed")}, false},
		"the built-in log store":     {nil, false},
	} {
		log := newSafeLog()
		log.ILogDB = c.log
		require.Equal(t, c.covered, log.isCovered(replicaKey{1, 1}, durable), name)
	}
}
