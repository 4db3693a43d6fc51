package backup_test

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// memoryPlace is a Place whose write times follow a fake clock. As in object storage, a folder exists only once it has a file.
type memoryPlace struct {
	mu      sync.Mutex
	files   map[string][]byte
	written map[string]time.Time
}

func newMemoryPlace() *memoryPlace {
	return &memoryPlace{files: make(map[string][]byte), written: make(map[string]time.Time)}
}

func (p *memoryPlace) Claim(ctx context.Context, folder string) (bool, error) {
	written, err := p.Written(ctx, folder)
	return written.IsZero(), err
}

func (p *memoryPlace) Write(_ context.Context, name string, data []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.files[name], p.written[path.Dir(name)] = slices.Clone(data), time.Now()
	return nil
}

func (p *memoryPlace) Read(_ context.Context, name string) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.files[name] == nil {
		return nil, fs.ErrNotExist
	}
	return p.files[name], nil
}

func (p *memoryPlace) Folders(context.Context) ([]string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Sorted(maps.Keys(p.written)), nil
}

func (p *memoryPlace) Written(_ context.Context, folder string) (time.Time, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.written[folder], nil
}

func (*memoryPlace) LockedUntil(context.Context, string) (time.Time, error) { return time.Time{}, nil }

func (p *memoryPlace) Remove(_ context.Context, folder string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.files, func(name string, _ []byte) bool { return path.Dir(name) == folder })
	delete(p.written, folder)
	return nil
}

// pausedPlace hands each write to the test, which decides when it happens.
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

// saveInSteps takes a cluster backup, and calls between before each of its writes, while the backup does nothing else.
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

// Prunes, and the backups of this and another cluster, run between the writes of a cluster backup.
func TestPruneDoesNotBreakARunningBackup(t *testing.T) {
	t.Parallel()
	inBothFormats(t, func(t *testing.T, newCluster func(string) (*fakeCluster, backup.Cluster)) {
		t.Helper()
		ctx, place, random := t.Context(), newMemoryPlace(), rand.New(rand.NewPCG(1, 2))
		fake, cluster := newCluster("one")
		_, other := newCluster("other")
		fake.large = "acme/a"
		confirm := func() {}
		for range 12 {
			require.NoError(t, saveInSteps(ctx, backup.Copier{Cluster: cluster, Place: place}, func(string) {
				for range 2 {
					<-time.After(time.Minute)
					var err error
					switch random.IntN(6) {
					case 0:
						_, err = (&backup.Copier{Cluster: cluster, Place: place}).SaveTenant(ctx, "acme", random.IntN(2) == 0)
					case 1:
						_, _, err = (&backup.Copier{Cluster: other, Place: place}).SaveCluster(ctx, true)
					case 2, 3:
						confirm = pruneToLast(t, place)
					default:
						confirm()
					}
					require.NoError(t, err)
				}
				<-time.After(time.Minute)
			}))
			confirm()
			list, err := backup.List(ctx, place)
			require.NoError(t, err)
			for _, b := range backup.WithMembers(ctx, place, list) {
				require.NoError(t, b.Err)
				_, err := backup.Chain(ctx, place, &b)
				require.NoError(t, err)
			}
		}
	})
}

func TestBackupFailsIfAMemberIsDeletedMeanwhile(t *testing.T) {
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
				pruneToLast(t, place)()
			}
		}), "part-000001.zst is missing")
		_, err := backup.NewestSet(t.Context(), place, "")
		require.ErrorIs(t, err, backup.ErrNoBackup)
	})
}

func TestDeletedLargeNamespaceIsPrunedWithItsSets(t *testing.T) {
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
