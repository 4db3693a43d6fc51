package catalog_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// newNamedCluster returns the catalog of a cluster with the given ID, at the current feature level.
func newNamedCluster(t *testing.T, id string, names ...string) *catalog.Catalog {
	t.Helper()
	host := catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2))
	c, err := catalog.New(host, cluster.NewDirectory(""), catalog.Config{}, time.Now, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	bootstrap := catalogtest.Bootstrap(2)
	bootstrap.ClusterID = id
	require.NoError(t, c.EnsureCluster(t.Context(), bootstrap))
	for _, name := range names {
		require.NoError(t, c.CreateTenants(t.Context(), []tenants.NewTenant{{ID: tenantID(name)}})[0].Err)
	}
	return c
}

// readRecords backs up the catalog records that changed after the given checkpoint, or all records if the checkpoint is nil. It returns
// the records in parts, and the checkpoint from which the next incremental backup starts.
func readRecords(t *testing.T, c *catalog.Catalog, since *internalv1.RecordsMark) (parts [][]*internalv1.BackupRecord, mark *internalv1.RecordsMark) {
	t.Helper()
	mark, at, err := c.BeginRecords(t.Context(), since)
	require.NoError(t, err)
	for at != nil {
		part, err := c.ReadRecords(t.Context(), at, true)
		require.NoError(t, err)
		parts, at = append(parts, slices.Concat(part.History, part.Current)), part.Next
	}
	return parts, mark
}

// beginRestore starts to restore one cluster's master keys and numeric tenant IDs into another cluster. It returns a RecordsWrite with
// the fields that identify this restore.
func beginRestore(t *testing.T, from, to *catalog.Catalog) backups.RecordsWrite {
	t.Helper()
	state, _, err := from.ExportCluster(t.Context(), true)
	require.NoError(t, err)
	restore := backups.ClusterRestore{Backup: state, Digest: fmt.Append(nil, state.GetLastTenantNumber())}
	for range 2 {
		_, err = to.BeginClusterRestore(t.Context(), restore, false)
		require.NoError(t, err)
	}
	return backups.RecordsWrite{ClusterID: state.GetClusterId(), Digest: restore.Digest}
}

func restoreTenant(t *testing.T, from, to *catalog.Catalog, name, as string) *tenants.Tenant {
	t.Helper()
	state, _, err := from.ExportTenant(t.Context(), tenantID(name))
	require.NoError(t, err)
	restore := backups.TenantRestore{ID: tenantID(as), Backup: state, Digest: []byte(name)}
	_, err = to.BeginTenantRestore(t.Context(), restore, false)
	require.NoError(t, err)
	require.NoError(t, to.EndTenantRestore(t.Context(), restore))
	tenant, err := to.Tenant(t.Context(), tenantID(as))
	require.NoError(t, err)
	return tenant
}

func TestLargeUsageLedgerIsRestoredToTheRightTenants(t *testing.T) {
	t.Parallel()
	ctx, hour := t.Context(), uint64(time.Now().Unix()/3600)
	from, to := newNamedCluster(t, "old", "acme", "shop"), newNamedCluster(t, "new", "local")
	acme, local := tenancy.TenantRef{ID: "acme", Number: 1}, tenancy.TenantRef{ID: "local", Number: 1}
	require.NoError(t, to.WriteUsage(ctx, []usage.Row{{Tenant: local, Hour: hour, Boot: "b", Usage: &flotillav1.Usage{Requests: 7}}}))
	const count = 2500
	var rows []usage.Row
	for i := range uint64(count) {
		rows = append(rows, usage.Row{Tenant: acme, Hour: hour - i, Boot: strings.Repeat("b", 600), Usage: &flotillav1.Usage{Requests: 1}})
	}
	for part := range slices.Chunk(rows, usage.RowsMax) {
		require.NoError(t, from.WriteUsage(ctx, part))
	}
	require.NoError(t, from.AddEtcdRole(ctx, "spare"))
	parts, mark := readRecords(t, from, nil)
	require.Greater(t, len(parts), 1)

	rows[count-1].Usage = &flotillav1.Usage{Requests: 2} // an old hour is written late
	require.NoError(t, from.WriteUsage(ctx, rows[count-1:]))
	changes, _ := readRecords(t, from, mark)
	require.Len(t, slices.Concat(changes...), 3, "the row, the backup's own audit log entry, and the role")
	mark.Revision++
	all, _ := readRecords(t, from, mark)
	require.Greater(t, len(slices.Concat(all...)), count, "a mark from another history gives a full backup")

	write := beginRestore(t, from, to)
	require.EqualValues(t, 4, restoreTenant(t, from, to, "acme", "copy").Number, "a copy gets a new number")
	require.EqualValues(t, 2, restoreTenant(t, from, to, "shop", "shop").Number, "an unused number is kept")
	restored := restoreTenant(t, from, to, "acme", "acme")
	require.EqualValues(t, 3, restored.Number)

	write.Offset, write.End = 1, 2
	require.Error(t, to.WriteRecords(ctx, write), "a part is missing")
	write.Offset, write.Records = 0, []*internalv1.BackupRecord{{Key: "operators/eve"}}
	require.ErrorAs(t, to.WriteRecords(ctx, write), new(*mvcc.InvalidError))
	parts = append(parts, changes...)
	for _, last := range []bool{false, true} { // the first run is interrupted before its end
		for i, part := range parts {
			write.Offset, write.End, write.Records, write.Last = uint64(i), uint64(i+1), part, last && i == len(parts)-1
			require.NoError(t, to.WriteRecords(ctx, write))
		}
		if !last {
			_, err := to.EtcdRole(ctx, "spare")
			require.NoError(t, err)
			require.NoError(t, to.DeleteEtcdRole(ctx, "spare"))
			parts = append(parts, nil)
		}
	}
	_, err := to.EtcdRole(ctx, "spare")
	require.ErrorIs(t, err, etcdusers.ErrRoleNotFound, "the second run does not undo a deletion")
	requests := func(of tenants.UsageSource) (sum uint64) {
		byHour, err := to.Usage(ctx, of, hour-count, hour)
		require.NoError(t, err)
		for _, used := range byHour {
			sum += used.GetRequests()
		}
		return sum
	}
	require.EqualValues(t, count+1, requests(restored.Usage))
	require.EqualValues(t, 7, requests(tenants.UsageSource{Tenant: local}))

	// A later backup contains a new tenant. The target cluster has meanwhile assigned that tenant's numeric ID to another tenant.
	require.NoError(t, from.CreateTenants(ctx, []tenants.NewTenant{{ID: "late"}})[0].Err)
	beginRestore(t, from, to)
	require.EqualValues(t, 5, restoreTenant(t, from, to, "late", "late").Number)
	erase(t, to, "shop")
	require.EqualValues(t, 6, restoreTenant(t, from, to, "shop", "shop").Number, "the number of a removed tenant is not reused")
}

func TestMasterKeysSurviveSeveralRestores(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	clusters := []*catalog.Catalog{newNamedCluster(t, "a"), newNamedCluster(t, "b"), newNamedCluster(t, "c")}
	var encrypted [][]byte
	var derived []string
	for i, c := range clusters {
		if i > 0 {
			beginRestore(t, clusters[i-1], c)
		}
		key, err := c.SecretsKey(ctx)
		require.NoError(t, err)
		pair, err := c.MakePairKey(ctx)
		require.NoError(t, err)
		encrypted, derived = append(encrypted, key.Encrypt("scope", []byte("secret"))), append(derived, pair.Secret("id", nil))
		for _, one := range encrypted {
			_, err := key.Decrypt("scope", one)
			require.NoError(t, err)
		}
		require.ElementsMatch(t, derived, slices.Collect(pair.Secrets("id", nil)))
	}
	oldest, err := clusters[0].SecretsKey(ctx)
	require.NoError(t, err)
	_, err = oldest.Decrypt("scope", encrypted[1])
	require.Error(t, err, "an old key reveals nothing about new secrets")

	state, has, err := clusters[2].ExportCluster(ctx, false)
	require.NoError(t, err)
	require.Equal(t, masterkeys.Kinds{Pair: true, Secrets: true}, has)
	require.Empty(t, slices.Concat(state.GetPairKeys(), state.GetSecretsKeys()))
	state.SecretsKeys = []*internalv1.InheritedKey{{ClusterId: "c", Key: bytes.Repeat([]byte{1}, 5)}}
	_, err = clusters[0].BeginClusterRestore(ctx, backups.ClusterRestore{Backup: state, Digest: []byte("d")}, false)
	require.ErrorAs(t, err, new(*mvcc.InvalidError))
}
