package backup_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// pausedPlace is a backup location whose writes block until the test resumes them.
type pausedPlace struct {
	backup.Place
	waiting sync.Map // maps the name of a file to the channel that resumes its write
}

func (p *pausedPlace) Write(ctx context.Context, name string, data []byte) error {
	resume := make(chan struct{})
	p.waiting.Store(name, resume)
	<-resume
	return p.Place.Write(ctx, name, data)
}

// saveInSteps takes a cluster backup. Before each write, it pauses the backup and calls the given function.
func saveInSteps(ctx context.Context, c backup.Copier, between func(next string)) (err error) {
	paused := &pausedPlace{Place: c.Place}
	c.Place = paused
	var saving sync.WaitGroup
	saving.Go(func() { _, _, err = c.SaveCluster(ctx, true) })
	for {
		synctest.Wait()
		waiting := make(map[string]chan struct{})
		for name, resume := range paused.waiting.Range {
			waiting[fmt.Sprint(name)], _ = resume.(chan struct{})
		}
		if len(waiting) == 0 {
			saving.Wait()
			return err
		}
		next := slices.Sorted(maps.Keys(waiting))[0]
		between(next)
		paused.waiting.Delete(next)
		close(waiting[next])
	}
}

func pruneToLast(t *testing.T, place backup.Place) (confirm func()) {
	t.Helper()
	plan, err := backup.PlanPrune(t.Context(), place, backup.Rules{Last: 1}, time.Now())
	require.NoError(t, err)
	return func() { require.NoError(t, backup.Prune(t.Context(), place, plan, func(uint64, uint64, string) {})) }
}

func TestClusterBackupFailsIfPartOfItIsDeletedWhileItRuns(t *testing.T) {
	t.Parallel()
	inBothFormats(t, func(t *testing.T, newCluster func(string) (*fakeCluster, backup.Cluster)) {
		t.Helper()
		_, cluster := newCluster("one")
		place := newMemoryPlace()
		require.ErrorContains(t, saveInSteps(t.Context(), backup.Copier{Cluster: cluster, Place: place}, func(next string) {
			if began, ok := strings.CutPrefix(path.Dir(next), "acme.b."); ok {
				require.NoError(t, place.Remove(t.Context(), "acme.a."+began))
			}
		}), "was deleted or damaged during")
		require.ErrorContains(t, saveInSteps(t.Context(), backup.Copier{Cluster: cluster, Place: place}, func(next string) {
			if strings.HasPrefix(next, "acme.a.") {
				<-time.After(25 * time.Hour)
				// Write a newer file, because pruning does not rely on the local clock alone to decide that a day has passed.
				_, err := backup.Create(t.Context(), place, backup.Keys{}, "other", "live", time.Now())
				require.NoError(t, err)
				pruneToLast(t, place)()
			}
		}), "part-000001.zst is missing")
		_, err := backup.NewestSet(t.Context(), place, "")
		require.ErrorIs(t, err, backup.ErrNoBackup)
	})
}

func TestBackupsOfADeletedLargeNamespaceArePrunedWithTheirBackupSets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, c := newPackedCarrier(t)
		c.Place = newMemoryPlace()
		separate, err := c.Save(t.Context(), "acme", "large", nil)
		require.NoError(t, err)
		foldersAfter := func(incremental bool) []string {
			<-time.After(time.Hour)
			_, _, err := c.SaveCluster(t.Context(), incremental)
			require.NoError(t, err)
			plan, err := backup.PlanPrune(t.Context(), c.Place, backup.Rules{Last: 2}, time.Now())
			require.NoError(t, err)
			var kept []string
			for _, b := range plan {
				if b.Namespace == "large" && len(b.Keep) > 0 {
					kept = append(kept, b.Folder)
				}
			}
			return kept
		}
		p.set(&adminv1.Packed{Name: "acme/large", Alone: true})
		require.Len(t, foldersAfter(false), 2)
		p.set(&adminv1.Packed{Name: "acme/large", Gone: true})
		require.Len(t, foldersAfter(true), 2)
		require.Len(t, foldersAfter(false), 2, "the base of the second newest set contains it")
		require.Equal(t, []string{separate.Folder}, foldersAfter(true))
	})
}

// A packed backup set stores small namespaces in shared files, and each large namespace in its own folder. Version 0.4.0 did not set the
// ForPackedSet field in the manifests of those folders. The folders must still be pruned.
func TestDeletedNamespaceIsPrunedFromBackupsTakenByAnOlderVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, c := newPackedCarrier(t)
		c.Place = newMemoryPlace()
		p.set(&adminv1.Packed{Name: "acme/large", Alone: true})
		folder := p.save(t, c).Members[0]
		m, err := backup.Open(t.Context(), c.Place, folder)
		require.NoError(t, err)
		m.ForPackedSet = false
		text, err := json.Marshal(m)
		require.NoError(t, err)
		require.NoError(t, c.Place.Write(t.Context(), folder+"/manifest.json", backup.Seal(text)))

		<-time.After(time.Hour)
		p.set(&adminv1.Packed{Name: "acme/large", Gone: true})
		last, _, err := c.SaveCluster(t.Context(), false)
		require.NoError(t, err)
		pruneToLast(t, c.Place)()
		folders, err := c.Place.Folders(t.Context())
		require.NoError(t, err)
		require.Equal(t, []string{last.Folder}, folders)
	})
}
