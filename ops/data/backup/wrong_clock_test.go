package backup_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/ops/data/backup"
)

// The clock temporarily jumps a year ahead, so one backup is dated in the future. This must neither cause the other backups to be pruned
// nor delay later backups.
func TestFutureDatedBackupDoesNotDisruptSchedulingOrPruning(t *testing.T) {
	t.Parallel()
	dir := backup.Dir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var years atomic.Int64
		clock := clustertime.New(func() time.Time { return time.Now().AddDate(int(years.Load()), 0, 0) })
		policy := backup.Policy{Every: time.Hour, Keep: backup.Rules{Within: 270 * time.Minute}, Time: clock}
		metrics := prometheus.NewRegistry()
		r := backup.NewRunner(&backup.Copier{Cluster: &deserted{}, Place: dir}, policy, func() bool { return true }, clock.Now, metrics, slog.New(slog.DiscardHandler))
		go func() { _ = r.Run(ctx) }()
		backupsAfter := func(d time.Duration) []string {
			<-time.After(d)
			synctest.Wait()
			folders, err := dir.Folders(ctx)
			require.NoError(t, err)
			return folders
		}
		require.Len(t, backupsAfter(130*time.Minute), 3)
		years.Store(1)
		require.Len(t, backupsAfter(20*time.Minute), 4)
		years.Store(0)
		require.Len(t, backupsAfter(2*time.Hour), 6)
		require.InDelta(t, 1800, figures(t, metrics)["flotilla_backup_age_seconds"], 10)
		require.Len(t, backupsAfter(3*time.Hour), 6, "pruning continues")
	})
}

// If a node's clock is behind, the newest backup appears to be in the future. The node must not fall back to an older backup as the base
// of an incremental backup, because pruning may already be deleting that older backup.
func TestNodeWithASlowClockStartsANewBackupChain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, c := newPackedCarrier(t)
		c.Place = newMemoryPlace()
		for range 2 {
			_, _, err := c.SaveCluster(t.Context(), false)
			require.NoError(t, err)
			<-time.After(time.Hour)
		}
		c.SetClock(func() time.Time { return time.Now().Add(-90 * time.Minute) })
		first := p.save(t, c)
		require.Empty(t, first.Base)
		<-time.After(time.Minute)
		pruneToLast(t, c.Place)()
		require.Equal(t, first.Folder, p.save(t, c).Base)
	})
}
