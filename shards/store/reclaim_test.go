package store

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// writeHistory writes versions of one key in a namespace, starting at revision 2. Each version has a value of 64 KiB.
func writeHistory(t *testing.T, sh *Shard, ns tenancy.NamespaceID, versions int) {
	t.Helper()
	value := make([]byte, 64<<10)
	for i := range versions {
		_, _ = rand.Read(value)
		commit(t, sh, func(b *Batch) {
			require.NoError(t, b.Namespace(ns).PutVersion([]byte("key"), mvcc.Revision(i+2), value))
		})
	}
}

func deleteHistory(t *testing.T, sh *Shard, ns tenancy.NamespaceID, versions int) {
	t.Helper()
	commit(t, sh, func(b *Batch) {
		for i := range versions {
			require.NoError(t, b.Namespace(ns).DeleteVersion([]byte("key"), mvcc.Revision(i+2), 64<<10))
		}
	})
}

// reclaimAll calls Reclaim until it has nothing to do, and returns the number of calls that did work.
func reclaimAll(t *testing.T, s *Store, urgent bool) (worked int) {
	t.Helper()
	for {
		again, err := s.Reclaim(t.Context(), urgent)
		require.NoError(t, err)
		if !again {
			return worked
		}
		worked++
	}
}

// later is a helper that simulates the passing of time, so that Reclaim no longer waits for more deletions or for a retry delay.
func later(s *Store) {
	s.garbage.mu.Lock()
	defer s.garbage.mu.Unlock()
	for _, h := range s.garbage.ranges {
		h.last, h.notBefore = h.last.Add(-reclaimQuiet), time.Time{}
	}
}

// tablesSize is the size of all tables and values once everything is flushed.
func tablesSize(t *testing.T, s *Store) int64 {
	t.Helper()
	require.NoError(t, s.Flush(t.Context()))
	m := s.db.Metrics()
	total := m.Total()
	return total.TablesSize + int64(m.BlobFiles.LiveSize)
}

func TestSpaceReclamationSkipsCompactionsThatWouldFreeLittle(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	sh := s.Shard(1)
	writeHistory(t, sh, 1, 400)
	require.Zero(t, reclaimAll(t, s, true), "nothing was deleted")
	deleteHistory(t, sh, 1, 80)
	require.Zero(t, reclaimAll(t, s, false), "reclaiming waits, because more deletions may follow")
	later(s)
	require.Zero(t, reclaimAll(t, s, false), "5 of 25 MB is too little to reclaim")
	require.Equal(t, 1, reclaimAll(t, s, true), "5 MB is worth reclaiming when disk space is low")
	require.Less(t, tablesSize(t, s), int64(21<<20))
	require.Zero(t, reclaimAll(t, s, true))
}

// If several namespaces each have too little deleted data to be worth a compaction, their disk space is reclaimed together.
func TestDiskSpaceOfSmallNamespacesIsReclaimedTogether(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	sh, neighbour := s.Shard(1), s.Shard(2)
	writeHistory(t, neighbour, 1, 100)
	for ns := range tenancy.NamespaceID(20) {
		writeHistory(t, sh, ns+1, 16)
	}
	require.NoError(t, sh.Flush())
	for ns := range tenancy.NamespaceID(20) {
		if ns%2 == 0 {
			deleteHistory(t, sh, ns+1, 16)
			continue
		}
		commit(t, sh, func(b *Batch) { require.NoError(t, b.DropNamespace(ns+1)) })
	}
	later(s)
	require.NotZero(t, reclaimAll(t, s, false))
	later(s)
	reclaimAll(t, s, false)
	require.InDelta(t, 100*64<<10, tablesSize(t, s), 1<<20, "only the neighboring shard's data remains")
}

// Space is reclaimed after a restart, even though the in-memory record of deletions is lost.
func TestDiskSpaceIsReclaimedAfterARestart(t *testing.T) {
	t.Parallel()
	files := vfs.NewMem()
	s := openStore(t, testConfig(files))
	writeHistory(t, s.Shard(1), 1, 200)
	require.NoError(t, s.Shard(1).Flush())
	deleteHistory(t, s.Shard(1), 1, 199)
	require.NoError(t, s.Close())
	s = openStore(t, testConfig(files))
	require.Eventually(t, func() bool {
		reclaimAll(t, s, true)
		return tablesSize(t, s) < 1<<20
	}, waitMax, waitTick)
}

// An open snapshot pins deleted data. Reclaim tries again later, and frees the space once the snapshot is closed.
func TestDiskSpacePinnedByASnapshotIsReclaimedLater(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	sh := s.Shard(1)
	writeHistory(t, sh, 1, 200)
	snapshot := sh.Snapshot()
	deleteHistory(t, sh, 1, 199)
	later(s)
	reclaimAll(t, s, false)
	require.NoError(t, snapshot.Close())
	later(s)
	reclaimAll(t, s, false)
	require.Less(t, tablesSize(t, s), int64(1<<20))
}

// If a compaction frees nothing, because Pebble has already removed the deleted data, the next compaction waits for twice as
// much deleted data.
func TestSpaceReclamationBacksOffAfterFreeingNothing(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	sh := s.Shard(1)
	writeHistory(t, sh, 1, 100)
	hide := func(bytes int64) int {
		s.garbage.note(1, []garbageNote{{ns: 1, bytes: bytes}}, time.Now())
		later(s)
		return reclaimAll(t, s, false)
	}
	require.NotZero(t, hide(6<<20), "the estimate alone triggers a compaction")
	require.Zero(t, hide(6<<20))
	require.NotZero(t, hide(7<<20), "the estimate has reached 13 MB")
	deleteHistory(t, sh, 1, 99)
	require.NotZero(t, hide(20<<20))
	require.Less(t, tablesSize(t, s), int64(1<<20))
}

// The store tracks deleted data for a limited number of namespaces. At that limit, namespaces with little deleted data are
// evicted in favor of a namespace with much more.
func TestGarbageTrackingPrefersNamespacesWithMoreDeletedData(t *testing.T) {
	t.Parallel()
	var g garbage
	now := time.Now()
	for ns := range tenancy.NamespaceID(2 * garbageRangesMax) {
		g.note(1, []garbageNote{{ns: ns, bytes: 1 << 10}}, now)
	}
	g.note(1, []garbageNote{{ns: 1 << 40, bytes: 1 << 30}}, now.Add(sweepEvery))
	require.Equal(t, int64(1<<30), g.ranges[garbageRange{shard: 1, ns: 1 << 40}].bytes)
}

func TestNumberOfTrackedGarbageRangesIsLimited(t *testing.T) {
	t.Parallel()
	var g garbage
	now := time.Now()
	for ns := range tenancy.NamespaceID(2 * garbageRangesMax) {
		g.note(1, []garbageNote{{ns: ns, bytes: 1 << 20}}, now)
	}
	require.LessOrEqual(t, len(g.ranges), garbageRangesMax+1)
	whole := garbageRange{shard: 1, whole: true}
	require.Equal(t, int64(2*garbageRangesMax)<<20, g.ranges[whole].bytes, "garbage without its own range is attributed to the whole shard")
	g.forget(whole, g.ranges[whole].bytes)
	require.Empty(t, g.ranges)
}

func TestDiskSpaceOfDeletedUnversionedRowsIsReclaimed(t *testing.T) {
	t.Parallel()
	const rows = 100
	s := openStore(t, testConfig(vfs.NewMem()))
	value := make([]byte, 64<<10)
	commit(t, s.Shard(1), func(b *Batch) {
		for i := range rows {
			_, _ = rand.Read(value)
			require.NoError(t, b.SetRow(machine.TableProcedures, 1, job(i), value))
		}
	})
	before := tablesSize(t, s)
	require.Zero(t, reclaimAll(t, s, false))
	commit(t, s.Shard(1), func(b *Batch) {
		for i := range rows {
			require.NoError(t, b.DeleteRow(machine.TableProcedures, 1, job(i)))
			b.Namespace(1).NoteGarbage(len(value))
		}
	})
	later(s)
	require.Positive(t, reclaimAll(t, s, false))
	require.Less(t, tablesSize(t, s), before/10)
}
