package backup_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"filippo.io/age"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// fakeCluster has tenants whose namespaces are empty.
type fakeCluster struct {
	backup.Cluster
	id      string
	tenants map[string][]string
	// refuses maps a namespace to a list of errors. Each attempt to back up the namespace returns the next error, and the last error
	// repeats.
	refuses map[string][]error
	// large names the namespace that has 1 MiB of history. The value "all" selects every namespace.
	large string
	// created is the creation time of all tenants.
	created time.Time
	// there (meaning "already there") lists the namespaces that an earlier run restored.
	there []string
	// version stands for the current state of every tenant. The field named restoring holds the state that the tenant "acme" is being
	// restored to.
	version, restoring string
	// recreated counts how often the namespaces were deleted and created again.
	recreated int

	mu       sync.Mutex
	restored []string
}

func (f *fakeCluster) GetTenant(_ context.Context, req *adminv1.GetTenantRequest) (*adminv1.GetTenantResponse, error) {
	return &adminv1.GetTenantResponse{Tenant: &adminv1.Tenant{Name: req.GetTenant(), CreateTime: timestamppb.New(f.created)}}, nil
}

func (f *fakeCluster) ListTenants(_ context.Context, req *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error) {
	page := &adminv1.ListTenantsResponse{ClusterId: f.id}
	if req.GetPageToken() == "" { // tenants that are being deleted get their own page
		return &adminv1.ListTenantsResponse{Tenants: []*adminv1.Tenant{{Name: "going", State: adminv1.TenantState_TENANT_STATE_DELETING}}, NextPageToken: "going", ClusterId: f.id}, nil
	}
	for name := range f.tenants {
		page.Tenants = append(page.Tenants, &adminv1.Tenant{Name: name})
	}
	return page, nil
}

func (f *fakeCluster) ExportTenant(_ context.Context, req *adminv1.ExportTenantRequest) (*adminv1.ExportTenantResponse, error) {
	if f.tenants[req.GetTenant()] == nil {
		return nil, connect.NewError(connect.CodeNotFound, errors.New("the tenant does not exist"))
	}
	if f.restoring != "" && req.GetTenant() == "acme" {
		return nil, connect.NewError(connect.CodeFailedPrecondition, errors.New("it is being restored"))
	}
	sources := make(map[string]string)
	for _, name := range f.tenants[req.GetTenant()] {
		sources[name] = f.source()
	}
	return &adminv1.ExportTenantResponse{State: []byte("state of " + req.GetTenant() + f.version), Namespaces: f.tenants[req.GetTenant()], Sources: sources}, nil
}

// MarkCluster responds as a cluster does that is too small for packing.
func (*fakeCluster) MarkCluster(context.Context, *adminv1.MarkClusterRequest) (*adminv1.MarkClusterResponse, error) {
	return &adminv1.MarkClusterResponse{}, nil
}

// ReadRecords exports no records. See recordsCluster.
func (*fakeCluster) ReadRecords(context.Context, *adminv1.ReadRecordsRequest) (*adminv1.ReadRecordsResponse, error) {
	return &adminv1.ReadRecordsResponse{}, nil
}

// RestoreTenants skips all tenants. See batchCluster.
func (*fakeCluster) RestoreTenants(context.Context, *adminv1.RestoreTenantsRequest) (*adminv1.RestoreTenantsResponse, error) {
	return &adminv1.RestoreTenantsResponse{}, nil
}

func (*fakeCluster) BeginClusterRestore(context.Context, *adminv1.BeginClusterRestoreRequest) (*adminv1.BeginClusterRestoreResponse, error) {
	return &adminv1.BeginClusterRestoreResponse{}, nil
}

func (*fakeCluster) SendNamespace(context.Context, *adminv1.SendNamespaceRequest) (*adminv1.SendNamespaceResponse, error) {
	return &adminv1.SendNamespaceResponse{}, nil
}

func (f *fakeCluster) source() string { return fmt.Sprint(f.id, "/", f.recreated+1) }

func (*fakeCluster) ExportOperators(context.Context, *adminv1.ExportOperatorsRequest) (*adminv1.ExportOperatorsResponse, error) {
	return nil, connect.NewError(connect.CodePermissionDenied, errors.New("not an owner"))
}

func (f *fakeCluster) BeginBackup(_ context.Context, req *adminv1.BeginBackupRequest) (*adminv1.BeginBackupResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	name := req.GetTenant() + "/" + req.GetNamespace()
	if answers := f.refuses[name]; len(answers) > 0 && answers[0] != nil {
		f.refuses[name] = answers[min(1, len(answers)-1):]
		return nil, answers[0]
	}
	return &adminv1.BeginBackupResponse{Backup: name}, nil
}

func (f *fakeCluster) ReadBackup(_ context.Context, req *adminv1.ReadBackupRequest) (*adminv1.ReadBackupResponse, error) {
	part := &adminv1.ReadBackupResponse{State: []byte("state"), Revision: 1, Time: timestamppb.Now(), GoesOn: len(req.GetSince()) > 0, Source: f.source()}
	if (f.large == "all" || req.GetBackup() == f.large) && !part.GetGoesOn() {
		part.History = rowsOf(1)
	}
	return part, nil
}

func (*fakeCluster) EndBackup(context.Context, *adminv1.EndBackupRequest) (*adminv1.EndBackupResponse, error) {
	return &adminv1.EndBackupResponse{}, nil
}

func (f *fakeCluster) BeginTenantRestore(_ context.Context, req *adminv1.BeginTenantRestoreRequest) (*adminv1.BeginTenantRestoreResponse, error) {
	if f.restoring != "" && string(req.GetState()) != f.restoring {
		digest := sha256.Sum256([]byte(f.restoring))
		return &adminv1.BeginTenantRestoreResponse{OtherBackup: digest[:]}, nil
	}
	if !strings.HasPrefix(string(req.GetState()), "state of acme") {
		return nil, connect.NewError(connect.CodeAlreadyExists, errors.New("it is in use"))
	}
	return &adminv1.BeginTenantRestoreResponse{Namespaces: f.there}, nil
}

func (*fakeCluster) EndTenantRestore(context.Context, *adminv1.EndTenantRestoreRequest) (*adminv1.EndTenantRestoreResponse, error) {
	return &adminv1.EndTenantRestoreResponse{}, nil
}

func (f *fakeCluster) BeginRestore(_ context.Context, req *adminv1.BeginRestoreRequest) (*adminv1.BeginRestoreResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.restored = append(f.restored, req.GetTenant()+"/"+req.GetNamespace())
	return &adminv1.BeginRestoreResponse{}, nil
}

func (*fakeCluster) EndRestore(context.Context, *adminv1.EndRestoreRequest) (*adminv1.EndRestoreResponse, error) {
	return &adminv1.EndRestoreResponse{}, nil
}

func membersOf(b *backup.Found) (names []string) {
	for _, folder := range b.Members {
		names = append(names, folder[:strings.LastIndex(folder, ".")])
	}
	return slices.Sorted(slices.Values(names))
}

// A tenant or cluster backup waits for namespaces that are moving, omits deleted namespaces, and reports failures by name.
func TestBackupWaitsForNamespacesThatAreBeingMoved(t *testing.T) {
	t.Parallel()
	moves := connect.NewError(connect.CodeFailedPrecondition, errors.New("it is moving to shard 7"))
	gone := connect.NewError(connect.CodeNotFound, errors.New("the namespace does not exist"))
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{
			tenants: map[string][]string{"acme": {"live", "moved", "old"}, "beta": {"default"}},
			refuses: map[string][]error{"acme/moved": {moves, moves, nil}, "acme/old": {moves, gone}},
		}
		c := &backup.Copier{Cluster: f, Place: backup.Dir(t.TempDir())}
		set, err := c.SaveTenant(t.Context(), "acme", false)
		require.NoError(t, err)
		require.Equal(t, []string{"acme.live", "acme.moved"}, membersOf(set))

		set, operators, err := c.SaveCluster(t.Context(), true)
		require.NoError(t, err)
		require.False(t, operators)
		require.Equal(t, []string{"acme", "beta"}, membersOf(set))
		complete := set

		f.refuses["beta/default"] = []error{moves}
		began := time.Now()
		set, _, err = c.SaveCluster(t.Context(), false)
		require.NoError(t, err)
		require.Greater(t, time.Since(began), time.Minute)
		require.Equal(t, []string{"acme", "beta"}, membersOf(set))
		require.Equal(t, []string{"beta/default"}, set.Missing)
		_, err = c.SaveTenant(t.Context(), "beta", false)
		require.EqualError(t, err, "beta/default: it is moving to shard 7", "the backup fails if no namespace could be backed up")
		newest, err := backup.NewestSet(t.Context(), c.Place, "")
		require.NoError(t, err)
		require.Equal(t, set.Folder, newest.Folder)
		_, err = c.Place.Claim(t.Context(), "_cluster.29991231T000000Z")
		require.NoError(t, err)
		newest, err = backup.NewestSet(t.Context(), c.Place, "")
		require.NoError(t, err)
		require.Equal(t, set.Folder, newest.Folder, "the newer set is unfinished")
		f.refuses["beta/default"] = []error{moves}
		before, err := backup.Within(t.Context(), c.Place, complete, "beta", "")
		require.NoError(t, err)
		var told error
		c.Trouble = func(err error) { told = err }
		after, err := c.SaveTenant(t.Context(), "beta", true)
		require.NoError(t, err)
		require.Equal(t, before.Members, after.Members, "the set reuses the namespace's last backup")
		require.ErrorContains(t, told, "beta/default: it is moving to shard 7: using its last backup")
		f.created = time.Now()
		_, err = c.SaveTenant(t.Context(), "beta", true)
		require.EqualError(t, err, "beta/default: it is moving to shard 7", "the last backup may belong to an earlier tenant with the same name")
		_, err = c.SaveTenant(t.Context(), "nobody", false)
		require.EqualError(t, err, "nobody: the tenant does not exist")
	})
}

// If a namespace has no quorum, it is reported as missing and the other namespaces are backed up. A permission error fails the whole
// backup.
func TestBackupReportsUnavailableNamespacesAsMissing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeCluster{
			tenants: map[string][]string{"acme": {"live", "lost"}, "beta": {"default"}},
			refuses: map[string][]error{"acme/lost": {connect.NewError(connect.CodeUnavailable, errors.New("shard 7 has no quorum"))}},
		}
		c := &backup.Copier{Cluster: f, Place: backup.Dir(t.TempDir())}
		set, _, err := c.SaveCluster(t.Context(), true)
		require.NoError(t, err)
		require.Equal(t, []string{"acme", "beta"}, membersOf(set))
		require.Equal(t, []string{"acme/lost"}, set.Missing)
		found, err := backup.Open(t.Context(), c.Place, set.Folder)
		require.NoError(t, err)
		require.Equal(t, set.Missing, found.Missing)

		f.refuses["acme/live"] = []error{connect.NewError(connect.CodePermissionDenied, errors.New("it takes an operator"))}
		_, _, err = c.SaveCluster(t.Context(), true)
		require.EqualError(t, err, "acme/live: it takes an operator")
	})
}

// An interrupted restore resumes from the backup set that it started with, even if newer sets exist. While a tenant is being restored,
// incremental cluster backups reuse that tenant's previous backup.
func TestInterruptedRestoreResumesFromTheSameBackupSet(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	f := &fakeCluster{tenants: map[string][]string{"acme": {"live"}, "beta": {"default"}}, version: " 1"}
	c := &backup.Copier{Cluster: f, Place: backup.Dir(t.TempDir())}
	first, err := c.SaveTenant(ctx, "acme", true)
	require.NoError(t, err)
	f.version = " 2"
	second, err := c.SaveTenant(ctx, "acme", true)
	require.NoError(t, err)

	f.restoring = "state of acme 1"
	cluster, _, err := c.SaveCluster(ctx, true)
	require.NoError(t, err)
	require.Contains(t, cluster.Members, second.Folder)
	require.Len(t, cluster.Members, 2)
	require.Empty(t, cluster.Missing)
	cluster, _, err = c.SaveCluster(ctx, false)
	require.NoError(t, err)
	require.Equal(t, []string{"acme"}, cluster.Missing)

	newest, err := backup.NewestSet(ctx, c.Place, "acme")
	require.NoError(t, err)
	require.Equal(t, second.Folder, newest.Folder)
	plan, err := c.PlanTenant(ctx, newest, "acme", false)
	require.NoError(t, err)
	require.Equal(t, first.Folder, plan.Set.Folder)
	_, err = c.PlanTenant(ctx, second, "acme", false)
	require.ErrorContains(t, err, "acme: it is being restored from another backup", "an explicitly selected set is not replaced with another")
}

// slow is a backup location that takes a second to write each large file, and records the highest number of concurrent large writes.
type slow struct {
	backup.Dir
	writing, most atomic.Int64
}

func (s *slow) Write(ctx context.Context, name string, data []byte) error {
	if len(data) > 1<<19 {
		now := s.writing.Add(1)
		defer s.writing.Add(-1)
		for most := s.most.Load(); now > most && !s.most.CompareAndSwap(most, now); most = s.most.Load() {
		}
		time.Sleep(time.Second) //nolint:forbidigo // the bubble's time
	}
	return s.Dir.Write(ctx, name, data)
}

// At most two large namespaces are backed up at a time, to limit memory use.
func TestAtMostTwoLargeNamespacesAreBackedUpAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		place := &slow{Dir: backup.Dir(t.TempDir())}
		c := &backup.Copier{Cluster: &fakeCluster{tenants: map[string][]string{"acme": {"a", "b", "c", "d", "e"}}, large: "all"}, Place: place}
		set, err := c.SaveTenant(t.Context(), "acme", false)
		require.NoError(t, err)
		require.Len(t, set.Members, 5)
		require.EqualValues(t, 2, place.most.Load())
	})
}

// Only large namespaces are backed up incrementally.
func TestBackupSetsAreIncrementalOnlyForLargeNamespaces(t *testing.T) {
	t.Parallel()
	f := &fakeCluster{tenants: map[string][]string{"acme": {"live", "test"}}, large: "acme/live"}
	c := &backup.Copier{Cluster: f, Place: backup.Dir(t.TempDir())}
	for i, want := range []bool{false, true, true} {
		set, err := c.SaveTenant(t.Context(), "acme", true)
		require.NoError(t, err)
		for _, folder := range set.Members {
			member, err := backup.Open(t.Context(), c.Place, folder)
			require.NoError(t, err)
			require.Equal(t, want && member.Namespace == "live", member.Base != "", "%s of set %d", folder, i)
		}
	}
}

// A cluster never uses another cluster's backup as a base. If several clusters share a location, NewestSet returns an error, because the
// newest backup may be from a new, empty cluster.
func TestSeveralClustersCanShareABackupLocation(t *testing.T) {
	t.Parallel()
	ctx, place := t.Context(), backup.Dir(t.TempDir())
	tenants := map[string][]string{"acme": {"live"}}
	before := &backup.Copier{Cluster: &fakeCluster{id: "old", tenants: tenants, large: "acme/live"}, Place: place}
	old, _, err := before.SaveCluster(ctx, true)
	require.NoError(t, err)
	require.Equal(t, "old", old.Cluster())
	after := &backup.Copier{Cluster: &fakeCluster{id: "new", tenants: tenants, large: "acme/live"}, Place: place}
	made, _, err := after.SaveCluster(ctx, true)
	require.NoError(t, err)
	for _, tenant := range []string{"", "acme"} {
		several := &backup.ClustersError{}
		_, err = backup.NewestSet(ctx, place, tenant)
		require.ErrorAs(t, err, &several)
		require.Len(t, several.Newest, 2)
	}
	live, err := backup.Within(ctx, place, made, "acme", "live")
	require.NoError(t, err)
	require.Empty(t, live.Base)
	again, err := before.SaveTenant(ctx, "acme", true)
	require.NoError(t, err)
	live, err = backup.Within(ctx, place, again, "acme", "live")
	require.NoError(t, err)
	first, err := backup.Within(ctx, place, old, "acme", "live")
	require.NoError(t, err)
	require.Equal(t, first.Folder, live.Base, "a cluster builds on its own backup")

	plan, err := backup.PlanPrune(ctx, place, backup.Rules{Last: 1, Cluster: "new"}, time.Now())
	require.NoError(t, err)
	for _, b := range plan {
		require.NotEmpty(t, b.Keep, b.Folder)
	}
	plan, err = backup.PlanPrune(ctx, place, backup.Rules{Last: 1}, time.Now())
	require.NoError(t, err)
	for _, b := range plan {
		require.NotEmpty(t, b.Keep, "%s: the rules are for each cluster by itself", b.Folder)
	}
}

// A restore skips existing namespaces. Before it starts, it reports any backups that are missing from the backup set. Catalog data is
// encrypted.
func TestBackupSetsAreRestored(t *testing.T) {
	t.Parallel()
	f := &fakeCluster{tenants: map[string][]string{"acme": {"live", "test"}, "beta": {"default"}}, there: []string{"test"}}
	key, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	c := &backup.Copier{Cluster: f, Place: backup.Dir(t.TempDir())}
	c.Keys = backup.Keys{To: []age.Recipient{key.Recipient()}, With: []age.Identity{key}}
	ctx := t.Context()
	cluster, _, err := c.SaveCluster(ctx, false)
	require.NoError(t, err)
	for _, member := range cluster.Members {
		data, err := c.Place.Read(ctx, member+"/part-000001.zst")
		require.NoError(t, err)
		require.NotContains(t, string(data), "state of")
	}
	_, _, err = c.PlanCluster(ctx, cluster, false)
	require.EqualError(t, err, "beta: it is in use")

	acme, err := backup.Within(ctx, c.Place, cluster, "acme", "")
	require.NoError(t, err)
	plan, err := c.PlanTenant(ctx, acme, "copy", true)
	require.NoError(t, err)
	var made []backup.RestoredTenant
	require.NoError(t, c.RestoreTenants(ctx, []*backup.TenantPlan{plan}, func(t backup.RestoredTenant) { made = append(made, t) }))
	require.Equal(t, []string{"copy/live"}, f.restored)
	require.True(t, strings.HasPrefix(made[0].APIKey, "flk_"))

	live, err := backup.Within(ctx, c.Place, cluster, "acme", "live")
	require.NoError(t, err)
	require.Equal(t, "live", live.Namespace)
	_, err = backup.Within(ctx, c.Place, cluster, "acme", "other")
	require.ErrorIs(t, err, backup.ErrNoBackup)
	require.NoError(t, c.Place.Remove(ctx, live.Folder))
	_, err = c.PlanTenant(ctx, acme, "copy", false)
	require.ErrorContains(t, err, live.Folder+" is missing, but "+acme.Folder+" depends on it")
	list := backup.WithMembers(ctx, c.Place, []backup.Found{*cluster})
	require.Len(t, list, 6)
	require.ErrorContains(t, errors.Join(list[0].Err, list[1].Err, list[2].Err, list[3].Err, list[4].Err, list[5].Err), live.Folder+" is missing")
}
