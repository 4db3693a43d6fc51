package setaside_test

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/data/backup"
	"github.com/flotillakv/flotilla/ops/data/setaside"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	lastEntryMS  = 1_800_000_000_000
	pendingTimer = "a timer that came with a move"
)

type storedNamespaces = map[tenancy.NamespaceID]*internalv1.NamespaceState

// saveShard saves a copy of a shard's replica, as a node does before it replaces the replica. The shard's namespaces have the given
// counters, and one pending timer each.
func saveShard(t *testing.T, dir string, shard uint64, all storedNamespaces) setaside.Replica {
	t.Helper()
	st, err := store.Open(store.Config{Dir: t.TempDir(), CacheBytes: 1 << 20, HeadBytes: 1 << 20})
	require.NoError(t, err)
	b := st.Shard(shard).NewBatch()
	set := func(id tenancy.NamespaceID, state proto.Message) {
		row, err := proto.Marshal(state)
		require.NoError(t, errors.Join(err, b.SetRow(machine.TableState, id, nil, row)))
	}
	set(0, &internalv1.ShardState{TimeMs: lastEntryMS, Level: machine.Level})
	for id, state := range all {
		set(id, state)
		require.NoError(t, b.SetRow(machine.TableTimers, id, []byte(pendingTimer), nil))
	}
	require.NoError(t, errors.Join(b.Commit(), b.Close()))
	snapshot := st.Shard(shard).Snapshot()
	r := setaside.Replica{Shard: shard, Replica: 1}
	r.Path, err = setaside.Save(dir, r, func(w io.Writer) error { return snapshot.WriteTo(w, nil) })
	require.NoError(t, errors.Join(err, snapshot.Close(), st.Close()))
	return r
}

func tryExport(ctx context.Context, t *testing.T, dir, to string, progress func()) ([]setaside.Exported, error) {
	t.Helper()
	address, err := backup.ParseAddress(to)
	require.NoError(t, err)
	return setaside.Export(ctx, list(t, dir), address, func(_, _ uint64, _ string) { progress() })
}

func export(t *testing.T, dir, to string) []setaside.Exported {
	t.Helper()
	results, err := tryExport(t.Context(), t, dir, to, func() {})
	require.NoError(t, err)
	return results
}

func namesIn(t *testing.T, r setaside.Exported) (names []string) {
	t.Helper()
	require.NoError(t, r.Failure)
	for _, ns := range r.Namespaces {
		names = append(names, ns.Tenant+"/"+ns.Name)
	}
	return names
}

func foldersIn(t *testing.T, to string) []string {
	t.Helper()
	folders, err := backup.Dir(to).Folders(t.Context())
	require.NoError(t, err)
	return folders
}

func TestExportHandlesMovingAndDeletedNamespaces(t *testing.T) {
	dir, to := t.TempDir(), t.TempDir()
	moving := func(stage internalv1.NamespaceMoveStage) *internalv1.NamespaceState {
		return &internalv1.NamespaceState{Revision: 5, Move: &internalv1.NamespaceMove{Stage: stage}}
	}
	saveShard(t, dir, 2, storedNamespaces{
		10: moving(internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_SETTLING),
		11: moving(internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_FOLLOWED),
		12: moving(internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_LEFT),
		13: moving(internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_COMING),
		14: {Drop: &internalv1.NamespaceDrop{}},
	})
	result := export(t, dir, to)[0]
	require.Equal(t, []string{"flotilla-unknown/10", "flotilla-unknown/11", "flotilla-unknown/12"}, namesIn(t, result))
	require.Len(t, result.Warnings, 1)
	require.Contains(t, result.Warnings[0], "flotilla-unknown/13 was skipped")

	found, err := backup.List(t.Context(), backup.Dir(to))
	require.NoError(t, err)
	row := &internalv1.MovedRow{}
	for rows, err := range found[0].Rows(t.Context(), backup.Dir(to), backup.Keys{}, 1) {
		encoded, _ := protowire.ConsumeBytes(rows)
		require.NoError(t, errors.Join(err, proto.Unmarshal(encoded, row)))
	}
	require.Equal(t, pendingTimer, string(row.GetKey()))
}

func TestExportIgnoresAmbiguousInvalidOrDamagedNamespaceNames(t *testing.T) {
	dir := t.TempDir()
	r := saveShard(t, dir, 2, storedNamespaces{10: {Revision: 5}, 11: {Revision: 5}, 12: {Revision: 5}, 13: {Revision: 5}})
	last := time.UnixMilli(lastEntryMS)
	require.NoError(t, r.SaveNames([]namespaces.Name{
		{ID: 10, Name: "acme/live", Created: last},
		{ID: 11, Name: "other/reused-number", Created: last.Add(time.Second)},
		{ID: 12, Name: "acme/one"},
		{ID: 12, Name: "other/two"},
		{ID: 13, Name: "../invalid"},
	}))
	require.Equal(t, []string{"acme/live", "flotilla-unknown/11", "flotilla-unknown/12", "flotilla-unknown/13"}, namesIn(t, export(t, dir, t.TempDir())[0]))

	text, err := os.ReadFile(r.NamesPath())
	require.NoError(t, err)
	text[len(text)/2] ^= 1
	require.NoError(t, os.WriteFile(r.NamesPath(), text, 0o600))
	result := export(t, dir, t.TempDir())[0]
	require.Equal(t, "flotilla-unknown/10", namesIn(t, result)[0])
	require.Contains(t, result.Warnings[0], r.NamesPath()+" is damaged")
}

func TestExportReportsADamagedFileAndContinues(t *testing.T) {
	dir := t.TempDir()
	path := saveShard(t, dir, 2, storedNamespaces{10: {Revision: 5}}).Path
	saveShard(t, dir, 3, storedNamespaces{11: {Revision: 5}})
	intact, err := os.ReadFile(path)
	require.NoError(t, err)
	flipped := append([]byte(nil), intact...)
	flipped[len(flipped)-60] ^= 1
	for _, data := range [][]byte{nil, intact[:len(intact)-1], flipped} {
		require.NoError(t, os.WriteFile(path, data, 0o600))
		to := t.TempDir()
		results := export(t, dir, to)
		require.ErrorContains(t, results[0].Failure, path+" is damaged")
		require.Equal(t, []string{results[1].Namespaces[0].Folder}, foldersIn(t, to))
	}
}

func TestInterruptedExportCanBeRepeated(t *testing.T) {
	dir, to := t.TempDir(), t.TempDir()
	saveShard(t, dir, 2, storedNamespaces{10: {Revision: 5}, 11: {Revision: 5}})
	var results []setaside.Exported
	for steps := 1; results == nil; steps++ { // cancel at each report of progress in turn
		ctx, cancel := context.WithCancel(t.Context())
		left := steps
		var err error
		results, err = tryExport(ctx, t, dir, to, func() {
			if left--; left == 0 {
				cancel()
			}
		})
		require.Equal(t, ctx.Err(), err)
		cancel()
	}
	want := []string{results[0].Namespaces[0].Folder, results[0].Namespaces[1].Folder}
	require.Equal(t, want, foldersIn(t, to))

	// A killed process leaves its temporary store, and a backup without a manifest.
	require.NoError(t, os.MkdirAll(filepath.Join(to, ".flotilla-export", "db"), 0o700))
	require.NoError(t, os.Remove(filepath.Join(to, want[1], "manifest.json")))
	require.Equal(t, results, export(t, dir, to))
	require.Equal(t, want, foldersIn(t, to))
}

func TestExportWritesTwoCopiesOfANamespaceToSeparateFolders(t *testing.T) {
	dir, to := t.TempDir(), t.TempDir()
	saveShard(t, dir, 2, storedNamespaces{10: {Revision: 5}})
	export(t, dir, to)
	saveShard(t, dir, 2, storedNamespaces{10: {Revision: 5, Keys: 1}})
	export(t, dir, to)
	require.Len(t, foldersIn(t, to), 2)
}

func TestExportRejectsADestinationInUse(t *testing.T) {
	dir, to := t.TempDir(), t.TempDir()
	saveShard(t, dir, 2, storedNamespaces{10: {Revision: 5}})
	var concurrent error
	_, err := tryExport(t.Context(), t, dir, to, func() { _, concurrent = tryExport(t.Context(), t, dir, to, func() {}) })
	require.NoError(t, err)
	require.ErrorContains(t, concurrent, "another export is writing")

	w, err := backup.Create(t.Context(), backup.Dir(to), backup.Keys{}, "acme", "live", time.Now())
	require.NoError(t, err)
	_, err = w.Finish(t.Context(), backup.End{Source: "cluster/10"})
	require.NoError(t, err)
	_, err = tryExport(t.Context(), t, dir, to, func() {})
	require.ErrorContains(t, err, "contains regular backups")
}
