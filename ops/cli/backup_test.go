package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// TestProgressBarComesLate: what takes less than a second shows none.
func TestProgressBarComesLate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var shown bytes.Buffer
		bar := newProgressBar(&Env{Err: &shown})
		bar.draw(1, 4, "keys")
		require.Empty(t, shown.String())
		bar.next = time.Now()
		bar.draw(2, 4, "keys")
		bar.draw(3, 4, "keys") // in a log, one now and then
		require.Equal(t, "██████████░░░░░░░░░░ 2 of 4 keys\n", shown.String())
	})
}

// TestPrune shows what it would do, and does it.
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
	require.Equal(t, exitUsage, code)
	require.Contains(t, told, "such as --keep-daily 7")
	code, out, told := run(t, "backup", "prune", dir, "--keep-last", "1", "--dry-run")
	require.Equal(t, exitDone, code, told)
	require.Contains(t, told, "nothing is deleted; it would be 2 of 3 backups")
	require.Regexp(t, `acme.live.20261219T120000Z +2026-12-19T12:00:00Z +0 B +delete\n`, out)
	require.Regexp(t, `acme.live.20261220T120000Z +2026-12-20T12:00:00Z +0 B +keep: last\n`, out)
	code, out, told = run(t, "backup", "prune", dir, "--keep-within", "1d", "--yes", "-o", "json")
	require.Equal(t, exitDone, code, told)
	require.Contains(t, out, `"keep":["within"]`)
	code, out, _ = run(t, "backup", "list", dir)
	require.Equal(t, exitDone, code)
	require.NotContains(t, out, "20261218")
	require.Contains(t, out, "20261219")
}

// TestListTellsWhatBackupsNeed, and lack.
func TestListTellsWhatBackupsNeed(t *testing.T) {
	t.Parallel()
	require.Empty(t, stateText(backupJSON{}, ""))
	require.Equal(t, "whole, encrypted, goes on with acme.live.1", stateText(backupJSON{Encrypted: true, Base: "acme.live.1"}, "whole"))
	require.Equal(t, "lacks acme/live and beta", stateText(backupJSON{Missing: []string{"acme/live", "beta"}}, ""))
	require.Equal(t, "is damaged", stateText(backupJSON{Error: "is damaged", Encrypted: true}, "whole"))
}

// TestNewKeysAreShownAtOnce, not when all tenants are there: the command may die before.
func TestNewKeysAreShownAtOnce(t *testing.T) {
	t.Parallel()
	plan := &backup.TenantPlan{Tenant: "boats-of-acme", Set: &backup.Found{Manifest: &backup.Manifest{}}}
	var out bytes.Buffer
	list := newRestoredList(&Env{Out: &out, Err: io.Discard}, false, true, []*backup.TenantPlan{plan, plan})
	list.add(backup.RestoredTenant{Tenant: "boats-of-acme", Namespaces: 2, APIKey: "flk_1"})
	require.Equal(t, "TENANT         NAMESPACES  API KEYS\nboats-of-acme  2           flk_1\n", out.String())

	for n, want := range []string{`[]`, `[{"tenant":"a"}]`, `[{"tenant":"a"},{"tenant":"a"}]`} {
		out.Reset()
		list := newRestoredList(&Env{Out: &out, Err: io.Discard}, true, true, nil)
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

// TestRestoreDoesNotChooseACluster: the newest backup may be that of a new one, which has nothing.
func TestRestoreDoesNotChooseACluster(t *testing.T) {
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
	require.Equal(t, exitUsage, code)
	require.Contains(t, told, "2 clusters have backed up to "+dir)
	require.Contains(t, told, dir+"/_cluster.20261219T120000Z, "+dir+"/_cluster.20261218T120000Z")
}

// halfRestored is a cluster with two tenants, of which one is being restored.
type halfRestored struct{ backup.Cluster }

func (halfRestored) ListTenants(context.Context, *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error) {
	return &adminv1.ListTenantsResponse{Tenants: []*adminv1.Tenant{{Name: "acme"}, {Name: "beta"}}}, nil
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

// TestCreateFailsWithWhatIsMissing, and the backup is there nevertheless.
func TestCreateFailsWithWhatIsMissing(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	place := backup.Dir(t.TempDir())
	carrier := &backup.Carrier{Cluster: halfRestored{}, Place: place}
	err := createSet(t.Context(), &Env{Out: &out, Err: io.Discard}, false, carrier, located{Place: place}, nil, true)
	require.EqualError(t, err, "the backup lacks what could not be backed up: beta")
	require.Contains(t, out.String(), ": 1 tenants")
	code, listed, told := run(t, "backup", "list", string(place))
	require.Equal(t, exitDone, code, told)
	require.Contains(t, listed, "lacks beta")
}
