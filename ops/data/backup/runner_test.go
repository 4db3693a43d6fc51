package backup_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// deserted is a fake cluster without tenants. Backups of it fail while its refuses field is set.
type deserted struct {
	backup.Cluster
	id      string
	refuses atomic.Bool
	asked   atomic.Int64
}

// MarkCluster responds as a cluster does that is too small for packing.
func (*deserted) MarkCluster(context.Context, *adminv1.MarkClusterRequest) (*adminv1.MarkClusterResponse, error) {
	return &adminv1.MarkClusterResponse{}, nil
}

// ReadRecords exports no records. See recordsCluster.
func (*deserted) ReadRecords(context.Context, *adminv1.ReadRecordsRequest) (*adminv1.ReadRecordsResponse, error) {
	return &adminv1.ReadRecordsResponse{}, nil
}

func (d *deserted) ListTenants(context.Context, *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error) {
	d.asked.Add(1)
	if d.refuses.Load() {
		return nil, connect.NewError(connect.CodeInternal, errors.New("refused"))
	}
	return &adminv1.ListTenantsResponse{ClusterId: d.id}, nil
}

func (*deserted) ExportOperators(context.Context, *adminv1.ExportOperatorsRequest) (*adminv1.ExportOperatorsResponse, error) {
	return &adminv1.ExportOperatorsResponse{State: []byte("operators")}, nil
}

// figures returns the unlabeled metrics by name.
func figures(t *testing.T, metrics prometheus.Gatherer) map[string]float64 {
	t.Helper()
	families, err := metrics.Gather()
	require.NoError(t, err)
	found := make(map[string]float64)
	for _, f := range families {
		found[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue() + f.GetMetric()[0].GetCounter().GetValue()
	}
	return found
}

// Only the leader takes backups. A new backup scheduler (a Runner) continues the schedule from the last existing backup, and retries
// failures with backoff.
func TestRunnerBacksUpOnSchedule(t *testing.T) {
	t.Parallel()
	dir := backup.Dir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster, mine := &deserted{}, &atomic.Bool{}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		keep := func() prometheus.Gatherer {
			metrics := prometheus.NewRegistry()
			k := backup.NewRunner(&backup.Copier{Cluster: cluster, Place: dir}, backup.Policy{Every: time.Hour, Keep: backup.Rules{Within: 6 * time.Hour}}, mine.Load, time.Now, metrics, slog.New(slog.DiscardHandler))
			go func() { _ = k.Run(ctx) }()
			return metrics
		}
		pass := func(d time.Duration) {
			time.Sleep(d) //nolint:forbidigo // the bubble's time
			synctest.Wait()
		}
		sets := func() int {
			list, err := dir.Folders(ctx)
			if err != nil {
				return 0
			}
			return len(list)
		}
		metrics := keep()
		pass(10 * time.Minute)
		require.Zero(t, sets(), "this node is not the leader")
		require.NotContains(t, figures(t, metrics), "flotilla_backup_age_seconds")

		mine.Store(true)
		pass(2 * time.Second)
		require.Equal(t, 1, sets())
		pass(59 * time.Minute)
		require.Equal(t, 1, sets())
		require.InDelta(t, 3540, figures(t, metrics)["flotilla_backup_age_seconds"], 3)
		pass(2 * time.Minute)
		require.Equal(t, 2, sets())

		again := keep() // simulate a restart
		pass(30 * time.Minute)
		require.Equal(t, 2, sets(), "it knows when the last one was made")
		require.InDelta(t, 1860, figures(t, again)["flotilla_backup_age_seconds"], 62)

		cluster.refuses.Store(true)
		asked := cluster.asked.Load()
		pass(3 * time.Hour)
		require.Equal(t, 2, sets())
		tries := cluster.asked.Load() - asked
		require.Positive(t, tries)
		require.Less(t, tries, int64(60), "retries back off")
		require.Greater(t, figures(t, metrics)["flotilla_backup_age_seconds"], 3*3600.0)
		require.Positive(t, figures(t, metrics)["flotilla_backup_failures_total"])
		cluster.refuses.Store(false)
		pass(16 * time.Minute)
		require.Greater(t, sets(), 2)
		pass(24 * time.Hour)
		require.LessOrEqual(t, sets(), 2*7, "the old backups of both runners are pruned")
	})
}

// Backups from other clusters do not affect the backup schedule, and are never pruned.
func TestRunnerIgnoresBackupsOfOtherClusters(t *testing.T) {
	t.Parallel()
	dir := backup.Dir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		old := &backup.Copier{Cluster: &deserted{id: "old"}, Place: dir}
		for range 2 {
			_, _, err := old.SaveCluster(t.Context(), true)
			require.NoError(t, err)
			time.Sleep(24 * time.Hour) //nolint:forbidigo // the bubble's time
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		policy := backup.Policy{Every: 48 * time.Hour, Keep: backup.Rules{Within: time.Hour}}
		k := backup.NewRunner(&backup.Copier{Cluster: &deserted{id: "new"}, Place: dir}, policy, func() bool { return true }, time.Now, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		go func() { _ = k.Run(ctx) }()
		time.Sleep(time.Minute) //nolint:forbidigo // the bubble's time
		synctest.Wait()
		list, err := backup.List(ctx, dir)
		require.NoError(t, err)
		require.Len(t, list, 3)
		require.Equal(t, "new", list[2].Cluster())
	})
}

// An unreadable backup does not block the next backup, and the pruning failure is logged.
func TestRunnerSkipsUnreadableBackups(t *testing.T) {
	t.Parallel()
	dir := backup.Dir(t.TempDir())
	for folder, manifest := range map[string][]byte{
		"_cluster.20260101T000000Z": []byte("damaged"), "_cluster.20260102T000000Z": backup.Seal([]byte(`{"format":99}`)),
	} {
		require.NoError(t, dir.Write(t.Context(), folder+"/manifest.json", manifest))
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var log bytes.Buffer
		passed := 0
		copier := &backup.Copier{Cluster: &deserted{}, Place: dir, Trouble: func(error) { passed++ }}
		policy := backup.Policy{Every: time.Hour, Keep: backup.Rules{Within: time.Hour}}
		k := backup.NewRunner(copier, policy, func() bool { return true }, time.Now, prometheus.NewRegistry(), slog.New(slog.NewTextHandler(&log, nil)))
		go func() { _ = k.Run(ctx) }()
		time.Sleep(90 * time.Minute) //nolint:forbidigo // the bubble's time
		synctest.Wait()
		folders, err := dir.Folders(ctx)
		require.NoError(t, err)
		require.Len(t, folders, 4)
		require.Equal(t, 6, passed)
		require.Contains(t, log.String(), "pruning old backups failed")
		require.NotContains(t, log.String(), "cluster backup failed")
	})
}

// The backup location may become available after the node starts.
func TestRunnerWaitsForTheBackupLocation(t *testing.T) {
	t.Parallel()
	dir := backup.Dir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		tries := 0
		policy := backup.Policy{Every: time.Hour, Open: func(context.Context) (backup.Place, error) {
			if tries++; tries < 3 {
				return nil, errors.New("there are no credentials")
			}
			return dir, nil
		}}
		k := backup.NewRunner(&backup.Copier{Cluster: &deserted{}}, policy, func() bool { return true }, time.Now, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		go func() { _ = k.Run(ctx) }()
		time.Sleep(time.Minute) //nolint:forbidigo // the bubble's time
		synctest.Wait()
		require.Equal(t, 3, tries)
		folders, err := dir.Folders(ctx)
		require.NoError(t, err)
		require.Len(t, folders, 1)
	})
}
