package backup_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/backup"
)

// link writes an empty backup at the given Unix time. The backup is incremental if end.Base is set.
func link(t *testing.T, place backup.Place, at int64, end backup.End) *backup.Found {
	t.Helper()
	w, err := backup.Create(t.Context(), place, backup.Keys{}, "acme", "live", time.Unix(at, 0))
	require.NoError(t, err)
	end.Time = time.Unix(at, 0)
	m, err := w.Finish(t.Context(), end)
	require.NoError(t, err)
	return &backup.Found{Folder: w.Folder(), Manifest: m}
}

// If the base of an incremental backup is missing or was replaced, the error names that base.
func TestBrokenChainsOfIncrementalBackupsAreReported(t *testing.T) {
	t.Parallel()
	dir := backup.Dir(t.TempDir())
	first := link(t, dir, 100, backup.End{Revision: 5, Source: "here/7"})
	second := link(t, dir, 200, backup.End{Revision: 9, Source: "here/7", Base: first.Folder, Since: 5})
	third := link(t, dir, 300, backup.End{Revision: 9, Source: "here/7", Base: second.Folder, Since: 9})
	chain, err := backup.Chain(t.Context(), dir, third)
	require.NoError(t, err)
	require.Len(t, chain, 3)
	require.Equal(t, first.Folder, chain[0].Folder)
	require.Same(t, third, chain[2])

	for name, end := range map[string]backup.End{
		"another revision":  {Source: "here/7", Base: first.Folder, Since: 6},
		"another namespace": {Source: "here/8", Base: first.Folder, Since: 5},
		"itself":            {Source: "here/7", Base: "acme.live.19700101T000640Z", Since: 0},
	} {
		_, err := backup.Chain(t.Context(), dir, link(t, dir, 400, end))
		require.ErrorAs(t, err, new(*backup.DamagedError), name)
		require.NoError(t, dir.Remove(t.Context(), "acme.live.19700101T000640Z"))
	}
	require.NoError(t, dir.Remove(t.Context(), first.Folder))
	_, err = backup.Chain(t.Context(), dir, third)
	require.ErrorIs(t, err, backup.ErrUnfinished)
	require.ErrorContains(t, err, second.Folder+" depends on "+first.Folder)
	list, err := backup.List(t.Context(), dir)
	require.NoError(t, err)
	require.Nil(t, backup.Latest(t.Context(), dir, list, "acme", "live"), "the chain's full backup is missing")
}

// A point-in-time restore looks up its revision in the backups' Moments field, which maps times to revisions.
func TestTimeBetweenTwoBackupsIsResolvedToARevision(t *testing.T) {
	t.Parallel()
	dir := backup.Dir(t.TempDir())
	for _, end := range []struct {
		at  int64
		end backup.End
	}{
		{100, backup.End{Revision: 5, Source: "here/7"}},
		{200, backup.End{Revision: 9, Source: "here/7", Moments: []backup.Moment{{TimeMS: 50_000, Revision: 4}, {TimeMS: 140_000, Revision: 7}, {TimeMS: 160_000, Revision: 9}}}},
		{300, backup.End{Revision: 2, Source: "here/8"}},
	} {
		link(t, dir, end.at, end.end)
	}
	list, err := backup.List(t.Context(), dir)
	require.NoError(t, err)
	for _, tt := range []struct {
		at       int64
		revision uint64
		between  bool
		wrong    string
	}{
		{at: 99, wrong: "the oldest backup"},
		{at: 100, revision: 5},
		{at: 120, revision: 5}, // nothing was written since the first backup
		{at: 150, revision: 7, between: true},
		{at: 199, revision: 9, between: true},
		{at: 200, revision: 9},
		{at: 250, wrong: "was deleted and recreated"},
		{at: 301, wrong: "the newest backup"},
	} {
		point, err := backup.PointAt(list, time.Unix(tt.at, 0))
		if tt.wrong != "" {
			require.ErrorIs(t, err, backup.ErrNoBackup, "%d", tt.at)
			require.ErrorContains(t, err, tt.wrong, "%d", tt.at)
			continue
		}
		require.NoError(t, err, "%d", tt.at)
		require.Equal(t, tt.revision, point.Revision, "%d", tt.at)
		require.Equal(t, tt.between, point.After != nil, "%d", tt.at)
	}
	_, err = backup.PointAt(nil, time.Unix(1, 0))
	require.ErrorIs(t, err, backup.ErrNoBackup)
}
