package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// noon is the time of the newest test backup, on a Sunday.
var noon = time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)

// made writes a backup that is dated at the given time, and returns its folder. The backup can have a base backup and, if it is a backup
// set, member backups.
func made(t *testing.T, place Dir, name string, at time.Time, base string, members ...string) string {
	t.Helper()
	tenant, namespace, _ := strings.Cut(name, "/")
	w, err := Create(t.Context(), place, Keys{}, tenant, namespace, at)
	require.NoError(t, err)
	require.NoError(t, w.Add(t.Context(), nil, []byte("\x01r")))
	w.manifest.Members = members
	_, err = w.Finish(t.Context(), End{Time: at, Base: base})
	require.NoError(t, err)
	for _, file := range []string{"part-000001.zst", manifestName} {
		require.NoError(t, os.Chtimes(filepath.Join(string(place), w.Folder(), file), at, at))
	}
	return w.Folder()
}

// kept returns the backups that the retention rules keep, with the reasons.
func kept(t *testing.T, place Place, rules Rules) map[string]string {
	t.Helper()
	plan, err := PlanPrune(t.Context(), place, rules, noon.Add(time.Hour))
	require.NoError(t, err)
	list := make(map[string]string)
	for _, b := range plan {
		if len(b.Keep) > 0 {
			list[b.Folder] = strings.Join(b.Keep, ", ")
		}
	}
	return list
}

func TestRetentionRulesSelectTheBackupsToKeep(t *testing.T) {
	t.Parallel()
	place := Dir(t.TempDir())
	for i := range 50 { // two per day, at noon and at midnight
		made(t, place, "acme/live", noon.Add(-time.Duration(i)*12*time.Hour), "")
	}
	made(t, place, "acme/old", noon.AddDate(-1, 0, 0), "")
	for _, tt := range []struct {
		rules Rules
		want  string
	}{
		{Rules{Last: 3}, "1220T12 1220T00 1219T12"},
		{Rules{Within: 24 * time.Hour}, "1220T12 1220T00 1219T12"},
		{Rules{Hourly: 2}, "1220T12 1220T00"},
		{Rules{Daily: 3}, "1220T12 1219T12 1218T12"},
		{Rules{Weekly: 3}, "1220T12 1213T12 1206T12"},
		{Rules{Monthly: 12}, "1220T12 1130T12"},
		{Rules{Yearly: 2}, "1220T12"},
		{Rules{Last: 2, Daily: 2}, "1220T12 1220T00 1219T12"},
	} {
		list := kept(t, place, tt.rules)
		require.Contains(t, list, "acme.old.20251220T120000Z", "the rules apply to each namespace separately")
		delete(list, "acme.old.20251220T120000Z")
		var times []string
		for _, folder := range slices.Backward(slices.Sorted(maps.Keys(list))) {
			times = append(times, strings.TrimSuffix(strings.TrimPrefix(folder, "acme.live.2026"), "0000Z"))
		}
		require.Equal(t, tt.want, strings.Join(times, " "), "%+v", tt.rules)
	}
	for _, rules := range []Rules{{}, {Within: -time.Hour}} {
		_, err := PlanPrune(t.Context(), place, rules, noon)
		require.ErrorIs(t, err, ErrNoRules)
	}
}

// Pruning keeps the backups that a kept backup depends on, and ignores unrelated folders.
func TestPruneKeepsDependencies(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	place, day := Dir(dir), 24*time.Hour
	first := made(t, place, "acme/live", noon.Add(-9*day), "")
	second := made(t, place, "acme/live", noon.Add(-8*day), first)
	gone := made(t, place, "acme/live", noon.Add(-7*day), "")
	last := made(t, place, "acme/live", noon.Add(-6*day), second)
	member := made(t, place, "acme/other", noon.Add(-5*day), "")
	single := made(t, place, "acme/other", noon.Add(-4*day), "")
	set := made(t, place, "acme", noon.Add(-5*day), "", member)
	cluster := made(t, place, "", noon.Add(-5*day), "", set)
	made(t, place, "acme", noon.Add(-3*day), "")
	pinned := made(t, place, "acme/live", noon.Add(-20*day), "")
	require.NoError(t, os.Rename(filepath.Join(dir, pinned), filepath.Join(dir, "before-the-move")))

	const writing, cut, damaged = "acme.live.20261220T120000Z", "acme.live.20261218T120000Z", "acme.live.20261201T120000Z"
	for _, name := range []string{writing + "/part-000001.zst", cut + "/part-000001.zst", damaged + "/manifest.json", "photos.of.boats/1.jpg"} {
		require.NoError(t, place.Write(t.Context(), name, []byte("{}")))
		old := noon.Add(-2 * day)
		if strings.HasPrefix(name, writing) {
			old = noon
		}
		require.NoError(t, os.Chtimes(filepath.Join(dir, name), old, old))
	}
	want := map[string]string{
		first: "needed by " + second, second: "needed by " + last, last: "last", member: "part of " + set, single: "last",
		set: "part of " + cluster, cluster: "last", "acme.20261217T120000Z": "last",
		"before-the-move": "renamed", writing: "being written", damaged: "damaged",
	}
	require.Equal(t, want, kept(t, place, Rules{Last: 1}))

	plan, err := PlanPrune(t.Context(), place, Rules{Last: 1}, noon.Add(time.Hour))
	require.NoError(t, err)
	require.NoError(t, Prune(t.Context(), place, plan, func(uint64, uint64, string) {}))
	folders, err := place.Folders(t.Context())
	require.NoError(t, err)
	require.ElementsMatch(t, append(slices.Collect(maps.Keys(want)), "photos.of.boats"), folders)
	require.NotContains(t, folders, gone)
	require.NotContains(t, folders, cut)

	require.NoError(t, place.Write(t.Context(), "acme.live.20261219T120000Z/manifest.json", Seal([]byte(`{"format":99}`))))
	_, err = PlanPrune(t.Context(), place, Rules{Last: 1}, noon)
	require.ErrorContains(t, err, "use a newer flotilla")
}

// failing is a backup location that fails after a given number of removals.
type failing struct {
	Dir
	left int
}

var errFailing = errors.New("the disk is gone")

// If pruning is interrupted, every remaining backup still has the backups that it depends on.
func TestInterruptedPruneKeepsDependencies(t *testing.T) {
	t.Parallel()
	for left := range 7 {
		place := &failing{Dir: Dir(t.TempDir()), left: left}
		base := ""
		var sets []string
		for i := range 3 {
			base = made(t, place.Dir, "acme/live", noon.Add(time.Duration(i)*time.Hour), base)
			sets = append(sets, made(t, place.Dir, "acme", noon.Add(time.Duration(i)*time.Hour), "", base))
		}
		made(t, place.Dir, "", noon, "", sets...)
		made(t, place.Dir, "", noon.Add(time.Hour), "")
		for _, name := range []string{"acme", "acme/live"} {
			made(t, place.Dir, name, noon.Add(9*time.Hour), "")
		}
		plan, err := PlanPrune(t.Context(), place, Rules{Last: 1}, noon.Add(9*time.Hour))
		require.NoError(t, err)
		require.ErrorIs(t, Prune(t.Context(), place, plan, func(uint64, uint64, string) {}), errFailing)
		rest, err := List(t.Context(), place)
		require.NoError(t, err)
		require.Len(t, rest, 10-left)
		there := make(map[string]bool)
		for _, b := range rest {
			there[b.Folder] = true
		}
		for _, b := range rest {
			require.NoError(t, b.Err)
			require.NoError(t, checkMembers(&b, there))
			require.True(t, b.Base == "" || there[b.Base], fmt.Sprint(left, b.Folder))
		}
	}
}

func TestPruningDeletesAnIncrementalBackupBeforeItsBaseRegardlessOfDates(t *testing.T) {
	t.Parallel()
	place := &failing{Dir: Dir(t.TempDir()), left: 1}
	base := made(t, place.Dir, "acme/live", noon.Add(-time.Hour), "")
	made(t, place.Dir, "acme/live", noon.Add(-2*time.Hour), base)
	last := made(t, place.Dir, "acme/live", noon, "")
	plan, err := PlanPrune(t.Context(), place, Rules{Last: 1}, noon)
	require.NoError(t, err)
	require.ErrorIs(t, Prune(t.Context(), place, plan, func(uint64, uint64, string) {}), errFailing)
	folders, err := place.Folders(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{base, last}, folders)
}

func (f *failing) Remove(ctx context.Context, folder string) error {
	if f.left--; f.left < 0 {
		return errFailing
	}
	return f.Dir.Remove(ctx, folder)
}
