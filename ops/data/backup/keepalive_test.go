package backup

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// idleTracker is a cluster that measures the gaps between the calls of a backup or restore.
type idleTracker struct {
	Cluster
	heard   time.Time
	longest time.Duration
}

func (c *idleTracker) hear() {
	c.longest, c.heard = max(c.longest, time.Since(c.heard)), time.Now()
}

func (c *idleTracker) ReadBackup(_ context.Context, req *adminv1.ReadBackupRequest) (*adminv1.ReadBackupResponse, error) {
	c.hear()
	if len(req.GetFrom()) == 0 {
		return &adminv1.ReadBackupResponse{To: []byte("second"), Rows: []byte("\x01r")}, nil
	}
	return &adminv1.ReadBackupResponse{State: []byte("state")}, nil
}

func (c *idleTracker) WriteRestore(context.Context, *adminv1.WriteRestoreRequest) (*adminv1.WriteRestoreResponse, error) {
	c.hear()
	return &adminv1.WriteRestoreResponse{}, nil
}

// sleepy is a backup location that takes five minutes per file.
type sleepy struct{ Place }

func (s sleepy) Read(ctx context.Context, name string) ([]byte, error) {
	<-time.After(5 * time.Minute)
	return s.Place.Read(ctx, name)
}

// While a backup file is slow to read or write, the backup client keeps calling the cluster. Otherwise the cluster would expire the
// backup or restore in progress.
func TestBackupDoesNotTimeOutWhileStorageIsSlow(t *testing.T) {
	t.Parallel()
	dir := Dir(t.TempDir())
	folder := made(t, dir, "acme/live", noon, "")
	synctest.Test(t, func(t *testing.T) {
		cluster := &idleTracker{heard: time.Now()}
		c := &Copier{Cluster: cluster, Place: sleepy{dir}}
		err := c.read(t.Context(), "id", nil, func(*adminv1.ReadBackupResponse) error {
			<-time.After(5 * time.Minute)
			return nil
		}, new(End))
		require.NoError(t, err)
		m, err := Open(t.Context(), dir, folder)
		require.NoError(t, err)
		cluster.heard = time.Now() // the backup is fully read, so it cannot expire
		require.NoError(t, (&restore{Copier: c}).fill(t.Context(), &Found{Folder: folder, Manifest: m}, nil))
		require.LessOrEqual(t, cluster.longest, keepAliveInterval)
	})
}
