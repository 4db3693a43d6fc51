package cli

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
)

// The progress bar is not shown during the first second.
func TestProgressBarIsDelayed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var shown bytes.Buffer
		bar := output.NewProgressBar(&term.Env{Err: &shown})
		bar.Draw(1, 4, "keys")
		require.Empty(t, shown.String())
		<-time.After(time.Second)
		bar.Draw(2, 4, "keys")
		bar.Draw(3, 4, "keys") // not shown, because updates are rate-limited without a terminal
		require.Equal(t, "██████████░░░░░░░░░░ 2 of 4 keys\n", shown.String())
	})
}

// The prune command prints which backups it will delete, and then deletes them.
func TestPrune(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for day := range 3 {
		at := time.Date(2026, 12, 18+day, 12, 0, 0, 0, time.UTC)
		w, err := backup.Create(t.Context(), backup.Dir(dir), backup.Keys{}, "acme", "live", at)
		require.NoError(t, err)
		_, err = w.Finish(t.Context(), backup.End{Time: at})
		require.NoError(t, err)
	}
	code, _, told := run(t, "backup", "prune", dir)
	require.Equal(t, exit.BadUsage, code)
	require.Contains(t, told, "such as --keep-daily 7")
	code, out, told := run(t, "backup", "prune", dir, "--keep-last", "1", "--dry-run")
	require.Equal(t, exit.OK, code, told)
	require.Contains(t, told, "nothing was deleted; the rules would delete 2 of 3 backups")
	require.Regexp(t, `acme.live.20261219T120000Z +2026-12-19T12:00:00Z +0 B +delete\n`, out)
	require.Regexp(t, `acme.live.20261220T120000Z +2026-12-20T12:00:00Z +0 B +keep: last\n`, out)
	code, out, told = run(t, "backup", "prune", dir, "--keep-within", "1d", "--yes", "-o", "json")
	require.Equal(t, exit.OK, code, told)
	require.Contains(t, out, `"keep":["within"]`)
	code, out, _ = run(t, "backup", "list", dir)
	require.Equal(t, exit.OK, code)
	require.NotContains(t, out, "20261218")
	require.Contains(t, out, "20261219")
}

// If several clusters share a backup location, a restore must not default to the latest backup, which may belong to a new,
// empty cluster.
func TestRestoreDoesNotGuessBetweenBackupsOfSeveralClusters(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for i, cluster := range []string{"old", "new"} {
		at := time.Date(2026, 12, 18+i, 12, 0, 0, 0, time.UTC)
		w, err := backup.Create(t.Context(), backup.Dir(dir), backup.Keys{}, "", "", at)
		require.NoError(t, err)
		_, err = w.Finish(t.Context(), backup.End{Time: at, Source: cluster})
		require.NoError(t, err)
	}
	code, _, told := run(t, "backup", "restore", dir, "--all")
	require.Equal(t, exit.BadUsage, code)
	require.Contains(t, told, "2 clusters have backed up to "+dir)
	require.Contains(t, told, dir+"/_cluster.20261219T120000Z (cluster new, 0 tenants)\n  "+dir+"/_cluster.20261218T120000Z (cluster old, 0 tenants)\n")
}
