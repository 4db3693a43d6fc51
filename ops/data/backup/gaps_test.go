package backup_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

var errBroken = connect.NewError(connect.CodeInternal, errors.New("broken"))

// saveLater takes a cluster backup an hour later on the fake clock.
func saveLater(t *testing.T, c *backup.Copier, incremental bool) *backup.Found {
	t.Helper()
	<-time.After(time.Hour)
	set, _, err := c.SaveCluster(t.Context(), incremental)
	require.NoError(t, err)
	return set
}

// restoreAll restores a set, and returns the rows of each namespace and the gaps.
func restoreAll(t *testing.T, place backup.Place, set *backup.Found) (map[string]string, []backup.Gap) {
	t.Helper()
	target := &restoreTarget{Place: place, rows: make(map[string]string)}
	c := &backup.Copier{Cluster: target, Place: place}
	plans, gaps, err := c.PlanCluster(t.Context(), set, false)
	require.NoError(t, err)
	for _, plan := range plans {
		gaps = append(gaps, plan.Gaps...)
	}
	require.NoError(t, c.RestoreTenants(t.Context(), plans, func(backup.RestoredTenant) {}))
	return target.rows, gaps
}

func TestMissingNamespaceComesFromTheNewestBackupThatHasIt(t *testing.T) {
	t.Parallel()
	inBothFormats(t, func(t *testing.T, newCluster func(string) (*fakeCluster, backup.Cluster)) {
		t.Helper()
		fake, cluster := newCluster("one")
		_, other := newCluster("two")
		c := &backup.Copier{Cluster: cluster, Place: newMemoryPlace()}
		fake.large = "acme/a"
		saveLater(t, c, false)
		newest := saveLater(t, c, false)
		saveLater(t, &backup.Copier{Cluster: other, Place: c.Place}, false)
		fake.refuses = map[string][]error{"acme/a": {errBroken}, "acme/b": {errBroken}}
		incomplete := saveLater(t, c, false)
		fake.refuses = nil
		later := saveLater(t, c, false)

		rows, gaps := restoreAll(t, c.Place, incomplete)
		require.NotEmpty(t, rows["acme/a"])
		require.Len(t, gaps, 2)
		require.Equal(t, "acme/a", gaps[0].Name)
		require.WithinDuration(t, newest.Time, gaps[0].Time, 0, "the operator has chosen a time before %s", later.Folder)
	})
}

func TestMissingNamespaceDoesNotComeFromAnEarlierOneWithItsName(t *testing.T) {
	t.Parallel()
	for _, incremental := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			fake := &fakeCluster{id: "one", tenants: map[string][]string{"acme": {"a"}}, large: "all"}
			c := &backup.Copier{Cluster: fake, Place: newMemoryPlace()}
			saveLater(t, c, false)
			fake.recreated, fake.refuses = 1, map[string][]error{"acme/a": {errBroken}}
			rows, gaps := restoreAll(t, c.Place, saveLater(t, c, incremental))
			require.Empty(t, rows)
			require.Len(t, gaps, 1)
			require.True(t, gaps[0].Lost())
		})
	}
}

func TestNamespacesOfAnUnreachedShardComeFromEarlierPacks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, c := newPackedCarrier(t)
		p.set(&adminv1.Packed{Name: "acme/same", Source: "one/1", Rows: []byte("\x03old")})
		p.set(&adminv1.Packed{Name: "acme/other", Source: "one/2", Rows: []byte("\x03old")})
		saveLater(t, c, false)
		p.set(&adminv1.Packed{Name: "acme/same", Source: "one/1", Rows: []byte("\x03new")})
		newest := saveLater(t, c, false)
		p.set(&adminv1.Packed{Name: "acme/same", Source: "one/1", Unreached: true})
		p.set(&adminv1.Packed{Name: "acme/other", Source: "one/3", Unreached: true})
		saveLater(t, c, false)
		rows, gaps := restoreAll(t, c.Place, saveLater(t, c, false))
		require.Equal(t, map[string]string{"acme/same": "\x03new"}, rows)
		require.Len(t, gaps, 2)
		require.True(t, gaps[0].Lost())
		require.Equal(t, backup.Gap{Name: "acme/same", Folder: newest.Folder, Time: newest.Time}, gaps[1])
	})
}

// numbered is a cluster with the tenants acme and beta, whose number can change.
type numbered struct {
	*fakeCluster
	number uint64
	broken bool
}

func (n *numbered) ListTenants(context.Context, *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error) {
	return &adminv1.ListTenantsResponse{ClusterId: "one", Tenants: []*adminv1.Tenant{{Name: "acme"}, {Name: "beta", Number: n.number}}}, nil
}

func (n *numbered) ExportTenant(_ context.Context, req *adminv1.ExportTenantRequest) (*adminv1.ExportTenantResponse, error) {
	if n.broken && req.GetTenant() == "beta" {
		return nil, errBroken
	}
	state, err := proto.Marshal(&internalv1.TenantBackupState{Number: n.number})
	return &adminv1.ExportTenantResponse{State: state, Namespaces: []string{"a"}}, err
}

func TestMissingTenantComesOnlyFromItsOwnBackup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := &numbered{fakeCluster: &fakeCluster{id: "one", large: "all"}, number: 1}
		c := &backup.Copier{Cluster: cluster, Place: newMemoryPlace()}
		saveLater(t, c, false)
		cluster.broken = true
		for _, same := range []bool{true, false} {
			rows, gaps := restoreAll(t, c.Place, saveLater(t, c, false))
			require.Equal(t, same, rows["beta/a"] != "")
			require.Len(t, gaps, 1)
			require.Equal(t, same, !gaps[0].Lost())
			cluster.number++
		}
	})
}
