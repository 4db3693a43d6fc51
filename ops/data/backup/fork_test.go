package backup_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// outlined is a fake cluster that reports how far back a namespace's history goes. It does not support restores.
type outlined struct{ fakeCluster }

func (*outlined) ReadBackup(_ context.Context, req *adminv1.ReadBackupRequest) (*adminv1.ReadBackupResponse, error) {
	if !req.GetOutline() {
		return &adminv1.ReadBackupResponse{History: rowsOf(1), To: []byte("next")}, nil
	}
	answer := &adminv1.ReadBackupResponse{State: []byte("state"), Revision: 90, OldestRevision: 40, Time: timestamppb.New(time.Unix(9000, 0))}
	for _, revision := range []int64{80, 30, 50} {
		answer.Moments = append(answer.Moments, &adminv1.Moment{Time: timestamppb.New(time.Unix(100*revision, 1e6)), Revision: uint64(revision)})
	}
	return answer, nil
}

// Forking a namespace at a compacted point in its history fails before anything is copied. The error reports where the history starts.
func TestForkingANamespaceAtACompactedPointFails(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		revision uint64
		at       int64
		want     string
	}{
		{revision: 39, want: "acme/live has no history for revision 39: its history starts at revision 40"},
		{revision: 91, want: "acme/live is at revision 90, so revision 91 does not exist yet"},
		{at: 9011, want: "1970-01-01T02:30:11Z is in the future: the cluster's time is 1970-01-01T02:30:00Z"},
		{at: 4999, want: "acme/live has no history for 1970-01-01T01:23:19Z: its history starts at 1970-01-01T01:23:21Z"},
	} {
		f := &outlined{}
		at := time.Time{}
		if tt.at > 0 {
			at = time.Unix(tt.at, 0)
		}
		_, _, err := (&backup.Copier{Cluster: f}).Fork(t.Context(), "acme", "live", tt.revision, at, "acme", "then")
		require.EqualError(t, err, tt.want)
		require.NotErrorIs(t, err, backup.ErrNoBackup)
		require.Empty(t, f.restored)
	}
}
