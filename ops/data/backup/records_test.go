package backup_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect"
	"filippo.io/age"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// recordsCluster is a fakeCluster with an audit log and master keys.
type recordsCluster struct {
	*fakeCluster
	// old simulates an older cluster that cannot back up its audit log and master keys.
	old bool
	// log holds the audit records, in parts. An incremental backup uses the number of parts as the position from which to continue.
	log          [][]byte
	askedSecrets bool

	state, written []byte
	done           bool
	// writesLeft is the number of writes that succeed.
	writesLeft int
}

func newRecordsCluster(id string) *recordsCluster {
	return &recordsCluster{fakeCluster: &fakeCluster{id: id, tenants: map[string][]string{"acme": {"default"}}}}
}

func (f *recordsCluster) grow(records int) {
	var part []byte
	for i := range records {
		part = protowire.AppendBytes(part, slices.Repeat([]byte{byte(len(f.log)), byte(i)}, 500))
	}
	f.log = append(f.log, part)
}

func (*recordsCluster) ExportOperators(context.Context, *adminv1.ExportOperatorsRequest) (*adminv1.ExportOperatorsResponse, error) {
	return &adminv1.ExportOperatorsResponse{}, nil
}

func (f *recordsCluster) ReadRecords(_ context.Context, req *adminv1.ReadRecordsRequest) (*adminv1.ReadRecordsResponse, error) {
	f.askedSecrets = f.askedSecrets || req.GetSessions()
	switch token := req.GetPageToken(); {
	case f.old:
		return &adminv1.ReadRecordsResponse{}, nil
	case len(token) == 0:
		return &adminv1.ReadRecordsResponse{Mark: []byte{byte(len(f.log))}, Incremental: len(req.GetSince()) > 0, NextPageToken: append(req.GetSince(), 0)[:1]}, nil
	case int(token[0]) == len(f.log):
		return &adminv1.ReadRecordsResponse{}, nil
	default:
		return &adminv1.ReadRecordsResponse{History: f.log[token[0]], NextPageToken: []byte{token[0] + 1}}, nil
	}
}

func (f *recordsCluster) ExportCluster(_ context.Context, req *adminv1.ExportClusterRequest) (*adminv1.ExportClusterResponse, error) {
	f.askedSecrets = f.askedSecrets || req.GetSecrets()
	return &adminv1.ExportClusterResponse{State: []byte("state"), HasAwsAccessKeys: true}, nil
}

func (f *recordsCluster) BeginClusterRestore(_ context.Context, req *adminv1.BeginClusterRestoreRequest) (*adminv1.BeginClusterRestoreResponse, error) {
	if !req.GetDryRun() {
		f.state = req.GetState()
	}
	return &adminv1.BeginClusterRestoreResponse{Offset: uint64(len(f.written)), Done: f.done}, nil
}

func (f *recordsCluster) WriteRecords(_ context.Context, req *adminv1.WriteRecordsRequest) (*adminv1.WriteRecordsResponse, error) {
	if f.writesLeft--; f.writesLeft < 0 || req.GetOffset() != uint64(len(f.written)) || len(req.GetRows()) > 300<<10 {
		return nil, connect.NewError(connect.CodeAborted, errors.New("interrupted"))
	}
	f.written, f.done = append(f.written, req.GetRows()...), req.GetLast()
	return &adminv1.WriteRecordsResponse{}, nil
}

func saveCluster(t *testing.T, c *backup.Copier) *backup.Found {
	t.Helper()
	set, _, err := c.SaveCluster(t.Context(), true)
	require.NoError(t, err)
	return set
}

func TestAuditLogIsBackedUpIncrementallyAndRestored(t *testing.T) {
	t.Parallel()
	ctx, place, from := t.Context(), backup.Dir(t.TempDir()), newRecordsCluster("old")
	saving := &backup.Copier{Cluster: from, Place: place}
	from.grow(700)
	full := saveCluster(t, saving)
	from.grow(300)
	set := saveCluster(t, saving)
	increment, err := backup.Open(ctx, place, set.Records)
	require.NoError(t, err)
	require.Equal(t, full.Records, increment.Base)
	require.Equal(t, len(from.log[1]), increment.History[0].RowsBytes)

	// Create a newer backup of the audit records, and delete the backup set that it belongs to. Pruning must still keep the older records,
	// because the last remaining set needs them.
	from.grow(1)
	require.NoError(t, place.Remove(ctx, saveCluster(t, &backup.Copier{Cluster: from, Place: place, Keys: newRecordsKeys(t)}).Folder))
	plan, err := backup.PlanPrune(ctx, place, backup.Rules{Last: 1}, time.Now())
	require.NoError(t, err)
	require.NoError(t, backup.Prune(ctx, place, plan, func(uint64, uint64, string) {}))
	require.NoDirExists(t, filepath.Join(string(place), full.Folder))

	to := newRecordsCluster("new")
	restoring := &backup.Copier{Cluster: to, Place: place}
	for runs := 0; !to.done; runs++ {
		require.Less(t, runs, 10)
		records, err := restoring.PlanRecords(ctx, set, false)
		require.NoError(t, err)
		require.NoError(t, restoring.BeginRecords(ctx, records))
		to.writesLeft = 2
		err = restoring.RestoreRecords(ctx, records)
		require.Equal(t, to.done, err == nil, "%v", err)
	}
	require.Equal(t, "state", string(to.state))
	require.True(t, slices.Equal(slices.Concat(from.log[:2]...), to.written))

	require.NoError(t, os.Truncate(filepath.Join(string(place), full.Records, "history-000001.zst"), 10))
	var errs []error
	for _, b := range backup.WithMembers(ctx, place, []backup.Found{*set}) {
		errs = append(errs, restoring.Verify(ctx, &b))
	}
	require.ErrorContains(t, errors.Join(errs...), "is truncated")
}

func newRecordsKeys(t *testing.T) backup.Keys {
	t.Helper()
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	return backup.Keys{To: []age.Recipient{identity.Recipient()}}
}

func TestSecretsAreRequestedOnlyForAnEncryptedBackup(t *testing.T) {
	t.Parallel()
	from, place := newRecordsCluster("old"), backup.Dir(t.TempDir())
	from.grow(700)
	require.Equal(t, []backup.Omission{backup.OmitsAWSAccessKeys}, saveCluster(t, &backup.Copier{Cluster: from, Place: place}).Omissions())
	require.False(t, from.askedSecrets)

	set := saveCluster(t, &backup.Copier{Cluster: from, Place: place, Keys: newRecordsKeys(t)})
	require.Empty(t, set.Omissions())
	require.True(t, from.askedSecrets)
	records, err := backup.Open(t.Context(), place, set.Records)
	require.NoError(t, err)
	require.Empty(t, records.Base, "an encrypted backup must not build on an unencrypted backup")
	_, err = (&backup.Copier{Cluster: newRecordsCluster("new"), Place: place}).PlanRecords(t.Context(), set, false)
	require.ErrorIs(t, err, backup.ErrNoKey)
}

func TestRestoreReportsDataMissingFromTheBackupOfAnOlderCluster(t *testing.T) {
	t.Parallel()
	from, place := newRecordsCluster("old"), backup.Dir(t.TempDir())
	from.old = true
	set := saveCluster(t, &backup.Copier{Cluster: from, Place: place, Keys: newRecordsKeys(t)})
	require.Empty(t, set.Records)

	to := newRecordsCluster("new")
	restoring := &backup.Copier{Cluster: to, Place: place}
	plan, err := restoring.PlanRecords(t.Context(), set, false)
	require.NoError(t, err)
	require.Subset(t, plan.Omitted, []backup.Omission{backup.OmitsAWSAccessKeys, backup.OmitsPushSecrets, backup.OmitsAuditLog, backup.OmitsUsage})
	require.NoError(t, errors.Join(restoring.BeginRecords(t.Context(), plan), restoring.RestoreRecords(t.Context(), plan)))
	require.Nil(t, to.state)

	plan, err = (&backup.Copier{Cluster: from, Place: place}).PlanRecords(t.Context(), set, false)
	require.NoError(t, err)
	require.Empty(t, plan.Omitted, "the cluster still has its own keys and records")
}
