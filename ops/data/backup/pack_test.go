package backup_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"filippo.io/age"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// packedCluster is a fake cluster that supports packed backups, which store the records of many tenants and namespaces in shared pack
// files. It returns the test's records in small pages.
type packedCluster struct {
	fakeCluster
	records map[string]*adminv1.Packed
	changed []string
}

func newPackedCarrier(t *testing.T) (*packedCluster, *backup.Copier) {
	t.Helper()
	p := &packedCluster{id: "one", records: make(map[string]*adminv1.Packed)}
	p.set(&adminv1.Packed{Name: "acme"})
	return p, &backup.Copier{Cluster: p, Place: backup.Dir(t.TempDir())}
}

func (p *packedCluster) set(r *adminv1.Packed) {
	r.Time, r.State = timestamppb.Now(), append(r.State, 1)
	p.records[r.GetName()], p.changed = r, append(p.changed, r.GetName())
}

func (*packedCluster) MarkCluster(_ context.Context, req *adminv1.MarkClusterRequest) (*adminv1.MarkClusterResponse, error) {
	return &adminv1.MarkClusterResponse{Mark: []byte("mark"), GoesOn: len(req.GetSince()) > 0}, nil
}

func (p *packedCluster) ListChanged(context.Context, *adminv1.ListChangedRequest) (*adminv1.ListChangedResponse, error) {
	return &adminv1.ListChangedResponse{Names: p.changed}, nil
}

func (p *packedCluster) ReadPacked(_ context.Context, req *adminv1.ReadPackedRequest) (*adminv1.ReadPackedResponse, error) {
	names := req.GetNames()
	if len(names) == 0 {
		names = slices.DeleteFunc(slices.Sorted(maps.Keys(p.records)), func(name string) bool {
			return name <= req.GetAfter() || strings.Contains(name, "/") != req.GetNamespaces()
		})
	}
	response := &adminv1.ReadPackedResponse{}
	for _, name := range names[:min(len(names), 300)] {
		response.Records = append(response.Records, proto.CloneOf(p.records[name]))
	}
	return response, nil
}

func (p *packedCluster) save(t *testing.T, c *backup.Copier) *backup.Found {
	t.Helper()
	set, _, err := c.SaveCluster(t.Context(), true)
	require.NoError(t, err)
	p.changed = nil
	return set
}

// revisionIn returns the revision at which a backup set holds one of the namespaces of the tenant "acme". It returns 0 if the set lacks
// that namespace.
func revisionIn(t *testing.T, c *backup.Copier, set *backup.Found, namespace string) uint64 {
	t.Helper()
	found, err := c.Unpack(t.Context(), []backup.Found{*set}, "acme", namespace, time.Time{})
	require.NoError(t, err)
	if len(found) == 0 {
		return 0
	}
	return found[0].Revision
}

// If a namespace is unreachable during a backup, the new backup set reuses that namespace's data from the previous backup. The next
// backup reads the namespace again. Data from a different namespace with the same name is never reused.
func TestUnreachableNamespaceIsReadAgainByTheNextBackup(t *testing.T) {
	t.Parallel()
	p, c := newPackedCarrier(t)
	p.set(&adminv1.Packed{Name: "acme/same", Source: "one/1", Revision: 5})
	p.set(&adminv1.Packed{Name: "acme/other", Source: "one/2", Revision: 6})
	p.save(t, c)
	p.set(&adminv1.Packed{Name: "acme/same", Source: "one/1", Unreached: true})
	p.set(&adminv1.Packed{Name: "acme/other", Source: "one/3", Unreached: true})
	p.save(t, c)
	set := p.save(t, c)
	require.Equal(t, []string{"acme/other", "acme/same"}, set.Missing)
	require.EqualValues(t, 5, revisionIn(t, c, set, "same"))
	require.Zero(t, revisionIn(t, c, set, "other"))

	p.records["acme/same"].Unreached, p.records["acme/same"].Revision, p.records["acme/other"].Unreached = false, 7, false
	set = p.save(t, c)
	require.Empty(t, set.Missing)
	require.EqualValues(t, 7, revisionIn(t, c, set, "same"))

	for i := range 1001 {
		p.set(&adminv1.Packed{Name: fmt.Sprint("acme/n", i), Unreached: true})
	}
	require.Contains(t, p.save(t, c).Missing, "1 more")
	require.Empty(t, p.save(t, c).Base, "a full backup follows if too many namespaces are missing to list them")
}

// A full backup is taken once the incremental backups have grown larger than their base. For encrypted backups, this decision does not
// require the private key.
func TestFullBackupIsTakenWhenIncrementalsOutgrowTheirBase(t *testing.T) {
	t.Parallel()
	p, c := newPackedCarrier(t)
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	c.Keys.To, err = backup.ReadRecipients([]string{identity.Recipient().String()})
	require.NoError(t, err)
	var whole []bool
	var set *backup.Found
	for round := range uint64(4) {
		for i := range 5 {
			p.set(&adminv1.Packed{Name: fmt.Sprint("acme/n", i), Revision: 10*round + uint64(i), State: make([]byte, 1<<20)})
		}
		set = p.save(t, c)
		whole = append(whole, set.Base == "")
	}
	require.Equal(t, []bool{true, false, false, true}, whole)
	_, err = c.NewestSet(t.Context(), "acme")
	require.ErrorIs(t, err, backup.ErrNoKey)
	c.Keys.With = []age.Identity{identity}
	for i := range uint64(5) { // the five namespaces span three pack files
		require.Equal(t, 30+i, revisionIn(t, c, set, fmt.Sprint("n", i)))
	}
	tenant, err := c.NewestSet(t.Context(), "acme")
	require.NoError(t, err)
	require.Len(t, tenant.Members, 5)
}

func TestDamageToTheNewestBackupIsReportedInsteadOfSkipped(t *testing.T) {
	t.Parallel()
	p, c := newPackedCarrier(t)
	p.set(&adminv1.Packed{Name: "acme/live", Revision: 5})
	p.save(t, c)
	p.set(&adminv1.Packed{Name: "acme/live", Revision: 6})
	newest := p.save(t, c)
	dir, ok := c.Place.(backup.Dir)
	require.True(t, ok)
	require.NoError(t, os.WriteFile(filepath.Join(string(dir), newest.Folder, "manifest.json"), []byte("damaged"), 0o600))
	_, err := c.NewestSet(t.Context(), "acme")
	require.ErrorContains(t, err, "is damaged")
}

// Changing the encryption key forces a full backup, so that new backups depend neither on unencrypted data nor on a discarded key.
func TestChangingTheEncryptionKeyForcesAFullBackup(t *testing.T) {
	t.Parallel()
	p, c := newPackedCarrier(t)
	p.set(&adminv1.Packed{Name: "acme/small", Revision: 5})
	p.large = "all"
	p.set(&adminv1.Packed{Name: "acme/large", Source: "one/1", Alone: true})
	p.save(t, c)
	for range 2 {
		identity, err := age.GenerateX25519Identity()
		require.NoError(t, err)
		c.Keys.To, err = backup.ReadRecipients([]string{identity.Recipient().String()})
		require.NoError(t, err)
		c.Keys.With = []age.Identity{identity}
		set := p.save(t, c)
		require.Empty(t, set.Base)
		large, err := backup.Open(t.Context(), c.Place, set.Members[0])
		require.NoError(t, err)
		require.Empty(t, large.Base)
		set = p.save(t, c)
		require.NotEmpty(t, set.Base)
		require.EqualValues(t, 5, revisionIn(t, c, set, "small"))
	}
}

// If a namespace cannot be read during a full backup, the backup set reuses that namespace's old backup folder. The set still reports the
// namespace as missing, because earlier pack files (files shared by many namespaces) may have newer data than that folder. A folder from
// a different namespace with the same name is never reused.
func TestFullBackupIsIncompleteIfItReusesAnOldNamespaceBackup(t *testing.T) {
	t.Parallel()
	for source, revision := range map[string]uint64{"one/1": 1, "one/2": 0} {
		p, c := newPackedCarrier(t)
		_, err := c.Save(t.Context(), "acme", "live", nil)
		require.NoError(t, err)
		p.set(&adminv1.Packed{Name: "acme/live", Source: source, Alone: true})
		p.refuses = map[string][]error{"acme/live": {connect.NewError(connect.CodeInternal, errors.New("it fails"))}}
		set := p.save(t, c)
		require.Equal(t, []string{"acme/live"}, set.Missing)
		require.Equal(t, revision, revisionIn(t, c, set, "live"))
	}
}

// Reading the newest version of a backed-up record must not depend on the pack files of older backups, because those files may be
// damaged.
func TestReadingTheNewestRecordDoesNotRequireOlderBackupFiles(t *testing.T) {
	t.Parallel()
	p, c := newPackedCarrier(t)
	p.set(&adminv1.Packed{Name: "acme/live", Revision: 5})
	first := p.save(t, c)
	p.set(&adminv1.Packed{Name: "acme/live", Revision: 6})
	set := p.save(t, c)
	require.NoError(t, c.Place.Write(t.Context(), first.Folder+"/"+first.History[1].Name, []byte("damaged")))
	require.EqualValues(t, 6, revisionIn(t, c, set, "live"))
}

// FuzzPacks checks that unpacking arbitrary records either fails or returns only complete rows.
func FuzzPacks(f *testing.F) {
	for _, r := range []*adminv1.Packed{{Name: "acme"}, {Name: "acme/live", Rows: []byte("\x03row")}, {Name: "acme/live", Folder: "../x"}, {Name: "acme/live", Rows: []byte("\x09")}} {
		record, err := proto.Marshal(r)
		require.NoError(f, err)
		f.Add(record, record)
	}
	f.Fuzz(func(t *testing.T, tenant, namespace []byte) {
		c := &backup.Copier{Place: backup.Dir(t.TempDir())}
		set, err := backup.WritePacks(t.Context(), c.Place, tenant, namespace)
		require.NoError(t, err)
		_, _ = c.Unpack(t.Context(), []backup.Found{*set}, "acme", "", time.Time{}) // it must not panic
		found, _ := c.Unpack(t.Context(), []backup.Found{*set}, "acme", "live", time.Time{})
		for _, b := range found {
			for rows, err := range b.Rows(t.Context(), c.Place, backup.Keys{}, 1) {
				require.NoError(t, err)
				size, n := binary.Uvarint(rows)
				require.Len(t, rows, n+int(size))
			}
		}
	})
}

// While a shard is down, pruning keeps the last complete backup set, even if no newer set depends on it.
func TestPruneKeepsTheLastCompleteBackupSet(t *testing.T) {
	t.Parallel()
	p, c := newPackedCarrier(t)
	p.set(&adminv1.Packed{Name: "acme/live", Source: "one/1", Revision: 5})
	whole := p.save(t, c)
	p.set(&adminv1.Packed{Name: "acme/live", Source: "one/1", Unreached: true})
	_, _, err := c.SaveCluster(t.Context(), false)
	require.NoError(t, err)
	plan, err := backup.PlanPrune(t.Context(), c.Place, backup.Rules{Last: 1}, time.Now())
	require.NoError(t, err)
	require.Equal(t, whole.Folder, plan[0].Folder)
	require.Equal(t, []string{"the last that lacks nothing"}, plan[0].Keep)
}

// If the backup of a large namespace fails, the backup set keeps the namespace's newest earlier backup. The same applies if the namespace
// moves to another cluster during the backup.
func TestLargeNamespaceKeepsItsPreviousBackupIfANewBackupFails(t *testing.T) {
	t.Parallel()
	p, c := newPackedCarrier(t)
	_, err := c.Save(t.Context(), "acme", "live", nil) // at revision 1
	require.NoError(t, err)
	p.set(&adminv1.Packed{Name: "acme/live", Source: "one/1", Revision: 5})
	p.save(t, c)
	p.set(&adminv1.Packed{Name: "acme/live", Source: "one/1", Alone: true})
	p.refuses = map[string][]error{"acme/live": {connect.NewError(connect.CodeInternal, errors.New("it fails"))}}
	require.EqualValues(t, 5, revisionIn(t, c, p.save(t, c), "live"))

	p.refuses["acme/live"] = []error{elsewhere(), nil} // a second try would succeed
	set := p.save(t, c)
	require.Equal(t, []string{"acme/live"}, set.Failed())
	require.EqualValues(t, 5, revisionIn(t, c, set, "live"))
	p.records["acme/live"] = &adminv1.Packed{Name: "acme/live", Gone: true}
	set = p.save(t, c)
	require.Empty(t, set.Failed())
	require.Zero(t, revisionIn(t, c, set, "live"))
}

// countedPlace is a backup location that counts how often pack files are read.
type countedPlace struct {
	backup.Place
	reads atomic.Int64
}

func (p *countedPlace) Read(ctx context.Context, name string) ([]byte, error) {
	if strings.Contains(name, "/tenants-") || strings.Contains(name, "/namespaces-") {
		p.reads.Add(1)
	}
	return p.Place.Read(ctx, name)
}

// A restore reads each pack file once, even in a long chain of incremental backups in which every tenant changes each time.
func TestRestoreReadsEachPackFileOnce(t *testing.T) {
	t.Parallel()
	const sets = 60
	p, c := newPackedCarrier(t)
	var set *backup.Found
	for range sets {
		for _, name := range []string{"acme", "acme/live", "zeta", "zeta/live"} {
			p.set(&adminv1.Packed{Name: name})
		}
		set = p.save(t, c)
	}
	counted := &countedPlace{Place: c.Place}
	c.Place = counted
	_, _, err := c.PlanCluster(t.Context(), set, false)
	require.ErrorContains(t, err, "it is in use")
	require.EqualValues(t, 2*sets, counted.reads.Load())
}
