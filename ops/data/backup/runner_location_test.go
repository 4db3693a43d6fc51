package backup_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// memoryCatalog has the record of one location.
type memoryCatalog struct {
	record *internalv1.BackupLocationRecord
	// held means that the feature level is too low to store it.
	held bool
}

func (m *memoryCatalog) BackupLocation(context.Context, string) (*internalv1.BackupLocationRecord, error) {
	return proto.CloneOf(m.record), nil
}

func (m *memoryCatalog) ChangeBackupLocation(_ context.Context, _ string, edit func(*internalv1.BackupLocationRecord)) (bool, error) {
	if !m.held {
		m.record = cmp.Or(m.record, &internalv1.BackupLocationRecord{})
		edit(m.record)
	}
	return !m.held, nil
}

// runNode runs a node's hourly backups for a while, and returns their state just before the node stops.
func runNode(t *testing.T, c *backup.Copier, catalog *memoryCatalog, leads bool, d time.Duration) backup.RunnerState {
	t.Helper()
	policy := backup.Policy{Every: time.Hour, Keep: backup.Rules{Within: 3 * time.Hour}, Catalog: catalog}
	r := backup.NewRunner(c, policy, func() bool { return leads }, time.Now, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	ctx, stop := context.WithCancel(t.Context())
	defer synctest.Wait()
	defer stop()
	go func() { _ = r.Run(ctx) }()
	<-time.After(d)
	synctest.Wait()
	return r.State()
}

// encryptionOf returns an E for each encrypted backup in a location, and a p for each other one.
func encryptionOf(t *testing.T, place backup.Place) string {
	t.Helper()
	list, err := backup.List(t.Context(), place)
	require.NoError(t, err)
	var letters strings.Builder
	for _, b := range list {
		letters.WriteString(map[bool]string{true: "E", false: "p"}[len(b.EncryptedTo) > 0])
	}
	return letters.String()
}

func TestNodeWithoutKeysUsesThoseOfAnotherNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		place, catalog := newMemoryPlace(), &memoryCatalog{}
		runNode(t, &backup.Copier{Cluster: &deserted{}, Place: place, Keys: newRecordsKeys(t)}, catalog, false, time.Minute)
		state := runNode(t, &backup.Copier{Cluster: &deserted{}, Place: place}, catalog, true, 90*time.Minute)
		require.Equal(t, "EE", encryptionOf(t, place))
		require.True(t, state.Encrypted)
		require.False(t, state.Failing)
	})
}

func TestNodeThatKnowsNoKeysWritesNothingBesideEncryptedBackups(t *testing.T) {
	t.Parallel()
	for _, unmarked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			place, catalog := newMemoryPlace(), &memoryCatalog{held: true}
			runNode(t, &backup.Copier{Cluster: &deserted{}, Place: place, Keys: newRecordsKeys(t)}, catalog, true, time.Minute)
			if unmarked {
				require.NoError(t, backup.Unmark(t.Context(), place))
			}
			state := runNode(t, &backup.Copier{Cluster: &deserted{}, Place: place}, catalog, true, 90*time.Minute)
			require.Equal(t, "E", encryptionOf(t, place))
			require.True(t, state.Encrypted && state.Failing)
		})
	}
}

func TestManualEncryptedBackupDoesNotStopUnencryptedAutomaticOnes(t *testing.T) {
	t.Parallel()
	for _, unmarked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c, catalog := &backup.Copier{Cluster: &deserted{}, Place: newMemoryPlace()}, &memoryCatalog{}
			runNode(t, c, catalog, true, time.Minute)
			saveCluster(t, &backup.Copier{Cluster: c.Cluster, Place: c.Place, Keys: newRecordsKeys(t)})
			if unmarked {
				require.NoError(t, backup.Unmark(t.Context(), c.Place))
			}
			require.False(t, runNode(t, c, catalog, true, 90*time.Minute).Failing)
			require.Equal(t, "pEp", encryptionOf(t, c.Place))
		})
	}
}

// unmounting is a cluster that calls a function during each backup.
type unmounting struct {
	deserted
	meanwhile func()
}

func (u *unmounting) ExportOperators(ctx context.Context, req *adminv1.ExportOperatorsRequest) (*adminv1.ExportOperatorsResponse, error) {
	u.meanwhile()
	return u.deserted.ExportOperators(ctx, req)
}

func TestNothingIsWrittenBelowAnEmptyMountPoint(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		share, away := filepath.Join(t.TempDir(), "share"), filepath.Join(t.TempDir(), "away")
		cluster, catalog := &unmounting{meanwhile: func() {}}, &memoryCatalog{}
		c := &backup.Copier{Cluster: cluster, Place: backup.Dir(filepath.Join(share, "flotilla"))}
		require.False(t, runNode(t, c, catalog, true, time.Minute).Failing)

		var unmounted error
		cluster.meanwhile = func() { unmounted = errors.Join(os.Rename(share, away), os.Mkdir(share, 0o700)) }
		for _, when := range []string{"during a backup", "before a restart"} {
			require.True(t, runNode(t, c, catalog, true, 61*time.Minute).LocationLost, when)
			require.NoError(t, unmounted)
			require.NoDirExists(t, filepath.Join(share, "flotilla"), when)
		}

		cluster.meanwhile = func() {}
		require.NoError(t, errors.Join(os.Remove(share), os.Rename(away, share)))
		state := runNode(t, c, catalog, true, time.Minute)
		require.False(t, state.LocationLost || state.Failing)

		require.NoError(t, os.RemoveAll(share))
		saveCluster(t, c) // the operator starts over
		require.False(t, runNode(t, c, catalog, true, 61*time.Minute).Failing)
		require.Equal(t, "pp", encryptionOf(t, c.Place))
	})
}

// faultyPlace can hang on writes, and reject deletions.
type faultyPlace struct {
	backup.Place
	hangs, readOnly bool
}

func (f *faultyPlace) Write(ctx context.Context, name string, data []byte) error {
	if f.hangs {
		<-ctx.Done()
		return ctx.Err()
	}
	return f.Place.Write(ctx, name, data)
}

func (f *faultyPlace) Remove(ctx context.Context, folder string) error {
	if f.readOnly {
		return os.ErrPermission
	}
	return f.Place.Remove(ctx, folder)
}

func TestRunnerReportsAHangingBackupAndAFailingPrune(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		place, catalog := &faultyPlace{Place: newMemoryPlace(), hangs: true}, &memoryCatalog{}
		c := &backup.Copier{Cluster: &deserted{}, Place: place}
		state := runNode(t, c, catalog, true, time.Minute)
		require.Equal(t, backup.RunnerState{Responsible: true, Waiting: 59 * time.Second, Stalled: 59 * time.Second}, state)

		place.hangs, place.readOnly = false, true
		require.True(t, runNode(t, c, catalog, true, 270*time.Minute).PruneFailing)
		require.True(t, runNode(t, c, catalog, true, time.Minute).PruneFailing, "after a restart")
		place.readOnly = false
		state = runNode(t, c, catalog, true, time.Minute)
		require.Equal(t, backup.RunnerState{Responsible: true, HasBackup: true, Age: state.Age}, state)
	})
}
