package backup_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// inBothFormats runs a test on a fake clock, once with plain backups and once with packed backups (many namespaces per file). The test's
// clusters have the namespaces acme/a and acme/b. In both formats, these namespaces are backed up to their own folders, and they change
// all the time.
func inBothFormats(t *testing.T, test func(t *testing.T, newCluster func(id string) (*fakeCluster, backup.Cluster))) {
	t.Helper()
	for _, format := range []string{"plain", "packed"} {
		t.Run(format, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(t, func(id string) (*fakeCluster, backup.Cluster) {
					p := &packedCluster{records: make(map[string]*adminv1.Packed)}
					p.id, p.tenants = id, map[string][]string{"acme": {"a", "b"}}
					if format == "plain" {
						return &p.fakeCluster, &p.fakeCluster
					}
					p.set(&adminv1.Packed{Name: "acme"})
					p.set(&adminv1.Packed{Name: "acme/a", Alone: true, Source: id + "/1"})
					p.set(&adminv1.Packed{Name: "acme/b", Alone: true, Source: id + "/1"})
					return &p.fakeCluster, p
				})
			})
		})
	}
}

func TestBackupAgeMetricTracksTheOldestChangeThatIsNotBackedUp(t *testing.T) {
	t.Parallel()
	inBothFormats(t, func(t *testing.T, newCluster func(string) (*fakeCluster, backup.Cluster)) {
		t.Helper()
		fake, cluster := newCluster("one")
		place := newMemoryPlace()
		// Each call starts a new backup runner, as happens after a change of leader.
		run := func(d time.Duration, failing string) (ageMinutes, failures float64) {
			fake.refuses = map[string][]error{failing: {connect.NewError(connect.CodeInternal, errors.New("broken"))}}
			ctx, stop := context.WithTimeout(t.Context(), d)
			defer stop()
			metrics, policy := prometheus.NewRegistry(), backup.Policy{Every: time.Hour, Keep: backup.Rules{Last: 1}}
			r := backup.NewRunner(&backup.Copier{Cluster: cluster, Place: place}, policy, func() bool { return true }, time.Now, metrics, slog.New(slog.DiscardHandler))
			require.NoError(t, r.Run(ctx))
			found := figures(t, metrics)
			return found["flotilla_backup_age_seconds"] / 60, found["flotilla_backup_failures_total"]
		}
		for i, step := range []struct {
			lasts                time.Duration
			failing              string
			ageMinutes, failures float64
		}{
			{30 * time.Minute, "", 30, 0},
			{time.Hour, "acme/a", 90, 1},
			{3 * time.Hour, "acme/a", 270, 3},
			{10 * time.Minute, "", 280, 0},
			{time.Hour, "acme/b", 100, 1},
			{time.Hour, "", 40, 0},
		} {
			age, failures := run(step.lasts, step.failing)
			require.InDelta(t, step.ageMinutes, age, 1, "step %d", i)
			require.InDelta(t, step.failures, failures, 0, "step %d", i)
		}
	})
}

func TestRestoreDoesNotPreferAFutureDatedBackup(t *testing.T) {
	t.Parallel()
	inBothFormats(t, func(t *testing.T, newCluster func(string) (*fakeCluster, backup.Cluster)) {
		t.Helper()
		_, cluster := newCluster("one")
		c := &backup.Copier{Cluster: cluster, Place: newMemoryPlace()}
		save := func(ahead time.Duration) time.Time {
			<-time.After(time.Minute)
			c.SetClock(func() time.Time { return time.Now().Add(ahead) })
			set, _, err := c.SaveCluster(t.Context(), true)
			require.NoError(t, err)
			return set.Time
		}
		requireNewest := func(want time.Time, skipped int) {
			for _, tenant := range []string{"", "acme"} {
				set, err := c.NewestSet(t.Context(), tenant)
				require.NoError(t, err)
				require.Equal(t, want, set.Time)
				require.Len(t, set.FutureDated, skipped)
			}
		}
		requireNewest(save(1000*time.Hour), 0)
		requireNewest(save(0), 1)
		save(1000 * time.Hour)
		_, err := c.NewestSet(t.Context(), "acme")
		require.ErrorContains(t, err, "is dated in the future, so it may be older or newer")
	})
}

func TestFutureDatedBackupIsComparedOnlyWithBackupsOfTheSameNamespace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, c := newPackedCarrier(t)
		c.Place = newMemoryPlace()
		save := func(ahead time.Duration, changed *adminv1.Packed) {
			<-time.After(time.Minute)
			c.SetClock(func() time.Time { return time.Now().Add(ahead) })
			p.set(changed)
			_, _, err := c.SaveCluster(t.Context(), false)
			require.NoError(t, err)
		}
		check := func(cluster, namespace string) error {
			list, err := backup.List(t.Context(), c.Place)
			require.NoError(t, err)
			_, skipped, err := c.SkipFutureDated(t.Context(), list, cluster, "acme", namespace)
			require.Empty(t, skipped)
			return err
		}
		save(time.Hour, &adminv1.Packed{Name: "acme/a"})
		save(0, &adminv1.Packed{Name: "acme/a", Gone: true})
		require.NoError(t, check("", "a"), "only the future-dated set has it")
		save(0, &adminv1.Packed{Name: "acme/b"})
		save(time.Hour, &adminv1.Packed{Name: "acme/b", Gone: true})
		require.NoError(t, check("", "b"), "no future-dated set has it")
		save(time.Hour, &adminv1.Packed{Name: "acme/b"})
		require.ErrorContains(t, check("one", "b"), "may be older or newer")
		require.NoError(t, check("other", "b"))
	})
}
