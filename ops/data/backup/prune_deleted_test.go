package backup_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// pruneTo prunes a location, and returns the prefixes of the remaining folders.
func pruneTo(t *testing.T, place backup.Place, last uint) string {
	t.Helper()
	plan, err := backup.PlanPrune(t.Context(), place, backup.Rules{Last: last}, time.Now())
	require.NoError(t, err)
	require.NoError(t, backup.Prune(t.Context(), place, plan, func(uint64, uint64, string) {}))
	folders, err := place.Folders(t.Context())
	require.NoError(t, err)
	for i, folder := range folders {
		folders[i] = folder[:strings.LastIndex(folder, ".")]
	}
	slices.Sort(folders)
	return strings.Join(folders, " ")
}

func TestBackupsOfDeletedNamespacesAndTenantsExpireWithTheirSets(t *testing.T) {
	t.Parallel()
	for _, unmarked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			fake := &fakeCluster{id: "one", tenants: map[string][]string{"acme": {"live", "gone", "saved"}, "beta": {"a"}}}
			c := &backup.Copier{Cluster: fake, Place: newMemoryPlace()}
			_, err := c.Save(t.Context(), "acme", "saved", nil)
			require.NoError(t, err)
			saveLater(t, c, true)
			if unmarked {
				require.NoError(t, backup.Unmark(t.Context(), c.Place))
			}
			fake.tenants = map[string][]string{"acme": {"live"}}
			saveLater(t, c, true)
			require.Equal(t, "_cluster _cluster acme acme acme.gone acme.live acme.live acme.saved acme.saved beta beta.a", pruneTo(t, c.Place, 2))
			saveLater(t, c, true)
			require.Equal(t, "_cluster _cluster acme acme acme.live acme.live acme.saved", pruneTo(t, c.Place, 2))
		})
	}
}

func TestOnlyACompleteBackupShowsThatANamespaceWasDeleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fake := &fakeCluster{id: "one", tenants: map[string][]string{"acme": {"live", "down"}}}
		c := &backup.Copier{Cluster: fake, Place: newMemoryPlace()}
		save := func() string {
			<-time.After(time.Hour)
			_, err := c.SaveTenant(t.Context(), "acme", false)
			require.NoError(t, err)
			return pruneTo(t, c.Place, 1)
		}
		save()
		fake.refuses = map[string][]error{"acme/down": {errBroken}}
		save()
		require.Contains(t, save(), "acme.down")
		fake.tenants["acme"] = []string{"live"}
		require.Equal(t, "acme acme.live", save())
	})
}

func TestArchivedFilesStopNeitherBackupsNorRestoresNorPrunes(t *testing.T) {
	t.Parallel()
	for _, manifests := range []bool{false, true} {
		inBothFormats(t, func(t *testing.T, newCluster func(string) (*fakeCluster, backup.Cluster)) {
			t.Helper()
			fake, cluster := newCluster("one")
			objects := newMemoryObjects()
			c := &backup.Copier{Cluster: cluster, Place: backup.BucketOn(objects)}
			fake.large = "acme/a"
			old := saveLater(t, c, true)
			saveLater(t, c, true)
			objects.archive(time.Minute, manifests)
			for range 2 {
				saveLater(t, c, true)
				newest, err := c.NewestSet(t.Context(), "")
				require.NoError(t, err)
				rows, _ := restoreAll(t, c.Place, newest)
				require.NotEmpty(t, rows["acme/a"])
				pruneTo(t, c.Place, 1)
			}
			_, err := backup.Open(t.Context(), c.Place, old.Folder)
			require.ErrorIs(t, err, map[bool]error{true: backup.ErrArchived, false: backup.ErrUnfinished}[manifests])
		})
	}
}

// Shards fail in turn, so only an incomplete set has the namespace that the newest set lacks.
func TestPruneKeepsTheLastPackedSetThatHasAMissingNamespace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, c := newPackedCarrier(t)
		saveLater(t, c, false)
		p.set(&adminv1.Packed{Name: "acme/a", Source: "one/1", Unreached: true})
		for _, rows := range []string{"\x03old", "\x03new"} {
			p.set(&adminv1.Packed{Name: "acme/b", Source: "one/2", Rows: []byte(rows)})
			saveLater(t, c, false)
		}
		p.set(&adminv1.Packed{Name: "acme/a", Source: "one/1", Rows: []byte("\x03new")})
		p.set(&adminv1.Packed{Name: "acme/b", Source: "one/2", Unreached: true})
		saveLater(t, c, false)
		newest := saveLater(t, c, false)

		require.Equal(t, "_cluster _cluster _cluster", pruneTo(t, c.Place, 1))
		rows, _ := restoreAll(t, c.Place, newest)
		require.Equal(t, map[string]string{"acme/a": "\x03new", "acme/b": "\x03new"}, rows)
	})
}
