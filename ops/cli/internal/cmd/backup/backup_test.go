package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

// clusterAtLevel only reports its feature level.
type clusterAtLevel struct {
	adminv1connect.UnimplementedAdminServiceHandler
	level uint32
}

func (c clusterAtLevel) GetUpgrade(context.Context, *adminv1.GetUpgradeRequest) (*adminv1.GetUpgradeResponse, error) {
	return &adminv1.GetUpgradeResponse{Status: &adminv1.UpgradeStatus{Level: c.level}}, nil
}

func TestRewindWarnsThatItReleasesLocksUntilTheUpgradeIsFinal(t *testing.T) {
	t.Parallel()
	require.True(t, rewindReleasesLocks(t.Context(), clusterAtLevel{level: 12}))
	require.False(t, rewindReleasesLocks(t.Context(), clusterAtLevel{level: 13}))
}

// The state column of `backup list` shows a backup's base, and the tenants and namespaces that the backup lacks.
func TestBackupListShowsTheBaseOfEachBackup(t *testing.T) {
	t.Parallel()
	require.Empty(t, stateText(backupJSON{}, ""))
	require.Equal(t, "verified, encrypted, based on acme.live.1", stateText(backupJSON{Encrypted: true, Base: "acme.live.1"}, "verified"))
	require.Equal(t, "lacks acme/live and beta", stateText(backupJSON{Missing: []string{"acme/live", "beta"}}, ""))
	require.Equal(t, "is damaged", stateText(backupJSON{Error: "is damaged", Encrypted: true}, "verified"))
}

// A restore prints each tenant's new API key immediately, because the command may be killed before all tenants are restored.
func TestRestorePrintsEachNewAPIKeyImmediately(t *testing.T) {
	t.Parallel()
	plan := &backup.TenantPlan{Tenant: "boats-of-acme", Set: &backup.Found{Manifest: &backup.Manifest{}}}
	var out bytes.Buffer
	list := newRestoredList(&term.Env{Out: &out, Err: io.Discard}, false, true, []*backup.TenantPlan{plan, plan})
	list.add(backup.RestoredTenant{Tenant: "boats-of-acme", Namespaces: 2, APIKey: "flk_1"})
	require.Equal(t, "TENANT         NAMESPACES  API KEYS\nboats-of-acme  2           flk_1\n", out.String())

	for n, want := range []string{`[]`, `[{"tenant":"a"}]`, `[{"tenant":"a"},{"tenant":"a"}]`} {
		out.Reset()
		list := newRestoredList(&term.Env{Out: &out, Err: io.Discard}, true, true, nil)
		for range n {
			list.add(backup.RestoredTenant{Tenant: "a"})
		}
		require.NoError(t, list.end())
		var told []struct {
			Tenant string `json:"tenant"`
		}
		require.NoError(t, json.Unmarshal(out.Bytes(), &told))
		text, err := json.Marshal(told)
		require.NoError(t, err)
		require.Equal(t, want, string(text))
	}
}

// halfRestored is a cluster with two tenants, of which one is being restored.
type halfRestored struct{ backup.Cluster }

func (halfRestored) ListTenants(context.Context, *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error) {
	return &adminv1.ListTenantsResponse{Tenants: []*adminv1.Tenant{{Name: "acme"}, {Name: "beta"}}}, nil
}

func (halfRestored) ReadRecords(context.Context, *adminv1.ReadRecordsRequest) (*adminv1.ReadRecordsResponse, error) {
	return &adminv1.ReadRecordsResponse{}, nil
}

func (halfRestored) MarkCluster(context.Context, *adminv1.MarkClusterRequest) (*adminv1.MarkClusterResponse, error) {
	return &adminv1.MarkClusterResponse{}, nil
}

func (halfRestored) ExportOperators(context.Context, *adminv1.ExportOperatorsRequest) (*adminv1.ExportOperatorsResponse, error) {
	return &adminv1.ExportOperatorsResponse{}, nil
}

func (halfRestored) ExportTenant(_ context.Context, req *adminv1.ExportTenantRequest) (*adminv1.ExportTenantResponse, error) {
	if req.GetTenant() == "beta" {
		return nil, connect.NewError(connect.CodeFailedPrecondition, errors.New("it is being restored"))
	}
	return &adminv1.ExportTenantResponse{}, nil
}

// If a tenant cannot be backed up, the command returns an error but keeps the incomplete backup.
func TestBackupCreateCommandReportsAnIncompleteBackup(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	place := backup.Dir(t.TempDir())
	copier := &backup.Copier{Cluster: halfRestored{}, Place: place}
	err := createSet(t.Context(), &output.Printer{Env: &term.Env{Out: &out, Err: io.Discard}}, copier, location{Place: place}, nil, true)
	require.EqualError(t, err, "the backup is incomplete: failed to back up beta")
	require.Contains(t, out.String(), ": 1 tenants")
	var listed bytes.Buffer
	list := newListCommand(&term.Env{Out: &listed, Err: io.Discard})
	list.SetArgs([]string{string(place)})
	require.NoError(t, list.ExecuteContext(t.Context()))
	require.Contains(t, listed.String(), "lacks beta")
}
