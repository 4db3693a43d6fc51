package backup_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// echoingCluster rejects a restore with an error that contains the backup's state.
type echoingCluster struct{ fakeCluster }

func (*echoingCluster) BeginRestore(_ context.Context, req *adminv1.BeginRestoreRequest) (*adminv1.BeginRestoreResponse, error) {
	return nil, connect.NewError(connect.CodeFailedPrecondition, errors.New("takes "+string(req.GetState())))
}

func (*echoingCluster) SendNamespace(context.Context, *adminv1.SendNamespaceRequest) (*adminv1.SendNamespaceResponse, error) {
	return &adminv1.SendNamespaceResponse{}, nil
}

// A rewind (an in-place restore to an earlier time) ignores the backups of another cluster, and those of a deleted tenant with the same
// name, unless the user selects them explicitly.
func TestRewindUsesOnlyBackupsOfTheSameClusterAndTenant(t *testing.T) {
	t.Parallel()
	dir := backup.Dir(t.TempDir())
	earlier := *link(t, dir, 100, backup.End{Source: "here/7", State: []byte("the earlier tenant's")})
	own := *link(t, dir, 200, backup.End{Source: "here/8", State: []byte("its own")})
	foreign := *link(t, dir, 300, backup.End{Source: "there/8", State: []byte("the other cluster's")})
	c := &backup.Copier{Cluster: &echoingCluster{fakeCluster{id: "here", created: time.Unix(150, 0)}}, Place: dir}
	for want, w := range map[string]backup.Rewind{
		"takes its own":             {Backups: []backup.Found{earlier, own, foreign}},
		"name its folder":           {Backups: []backup.Found{earlier, foreign}},
		"takes the other cluster's": {Backups: []backup.Found{foreign}, Named: true},
	} {
		_, err := c.Rewind(t.Context(), w)
		require.ErrorContains(t, err, want)
	}
}

// A backup records which revision was current at various times. If a point-in-time restore asks for a time before the first recorded
// time, it must not assume that no keys had changed by then.
func TestRestoreDetectsATimeForWhichTheBackupHasNoRevision(t *testing.T) {
	t.Parallel()
	dir := backup.Dir(t.TempDir())
	list := []backup.Found{
		*link(t, dir, 100, backup.End{Revision: 5}),
		*link(t, dir, 200, backup.End{Revision: 9, Moments: []backup.Moment{{TimeMS: 160_000, Revision: 9}}}),
		*link(t, dir, 300, backup.End{Revision: 9}),
	}
	for at, want := range map[int64]*backup.Found{150: &list[1], 250: nil} {
		p, err := backup.PointAt(list, time.Unix(at, 0))
		require.NoError(t, err)
		require.Equal(t, want, p.Untold, at)
	}
}

// rewoundCluster is a fake cluster. At Unix time 1000, its namespace was rewound (restored in place) to its state of three minutes
// earlier.
type rewoundCluster struct{ fakeCluster }

func (*rewoundCluster) SendNamespace(context.Context, *adminv1.SendNamespaceRequest) (*adminv1.SendNamespaceResponse, error) {
	return &adminv1.SendNamespaceResponse{Rewind: &adminv1.Rewind{Request: "3m0s ago", Time: timestamppb.New(time.Unix(1000, 0))}}, nil
}

func (*rewoundCluster) BeginBackup(context.Context, *adminv1.BeginBackupRequest) (*adminv1.BeginBackupResponse, error) {
	return nil, connect.NewError(connect.CodeFailedPrecondition, errors.New("it rewinds"))
}

func TestRetriedRewindCommandDoesNotRewindTheNamespaceAgain(t *testing.T) {
	t.Parallel()
	c := &backup.Copier{Cluster: &rewoundCluster{}}
	done, err := c.Rewind(t.Context(), backup.Rewind{At: time.Unix(999, 0), Ago: 3 * time.Minute})
	require.NoError(t, err)
	require.NotZero(t, done.Repeated)
	for _, w := range []backup.Rewind{
		{At: time.Unix(1001, 0), Ago: 3 * time.Minute},
		{At: time.Unix(999, 0), Ago: time.Minute},
		{At: time.Unix(999, 0), Ago: 3 * time.Minute, Again: true},
	} {
		_, err := c.Rewind(t.Context(), w)
		require.ErrorContains(t, err, "it rewinds")
	}
}
