package chaos

import (
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// requireNoLeftovers stops a node, and checks that its store has no orphaned data or unfinished operations. It retries for a while,
// because an abandoned backup or restore takes a minute to time out.
func (c *faultyCluster) requireNoLeftovers() {
	var found []string
	for _, wait := range []time.Duration{3 * time.Second, time.Minute, healMax} {
		c.heal()
		<-time.After(wait)
		c.Nodes[0].Stop(c.t)
		if found = leftoversIn(c.t, c.Nodes[0].DataDir); len(found) == 0 {
			return
		}
		c.logf("waiting for the cleanup of %q", found)
	}
	c.t.Errorf("left over: %q", found)
}

func leftoversIn(t *testing.T, dataDir string) []string {
	t.Helper()
	st, err := store.Open(store.Config{Dir: filepath.Join(dataDir, "state"), FS: fakeclock.FS()})
	require.NoError(t, err)
	defer func() { require.NoError(t, st.Close()) }()
	owners, found := readOwners(t, st)
	require.Greater(t, len(owners), len(modelNamespaces))
	for _, shard := range []uint64{tenantShard, tenantShard + 1} {
		view := st.Shard(shard).NewView()
		for id, owner := range owners {
			for _, what := range leftoversOf(t, view, id, owner == shard) {
				found = append(found, fmt.Sprintf("namespace %d on shard %d: %s", id, shard, what))
			}
		}
		require.NoError(t, view.Close())
	}
	return found
}

// readOwners maps each namespace that the catalog has ever listed to its shard, or to 0 if the namespace no longer exists. It also lists
// the catalog records of unfinished moves and purges.
func readOwners(t *testing.T, st *store.Store) (owners map[tenancy.NamespaceID]uint64, unfinished []string) {
	t.Helper()
	owners = make(map[tenancy.NamespaceID]uint64)
	view := st.Shard(uint64(shards.SystemShard)).NewView()
	it := view.AllVersions(tenancy.SystemNamespace, nil, 0)
	defer func() { require.NoError(t, errors.Join(it.Close(), view.Close())) }()
	for key := ""; it.Next(); {
		if key == string(it.Key()) { // an older version
			continue
		}
		key = string(it.Key())
		stored, err := it.Value()
		require.NoError(t, err)
		version, err := mvcc.DecodeVersion(stored)
		require.NoError(t, err)
		switch kind, name, _ := strings.Cut(key, "/"); {
		case kind == "namespaces" && !version.Tombstone:
			var r internalv1.NamespaceRecord
			require.NoError(t, proto.Unmarshal(version.Value, &r))
			owners[tenancy.NamespaceID(r.GetId())] = r.GetShardId()
		case kind == "moves", kind == "purges":
			id, err := strconv.ParseUint(name, 10, 64)
			require.NoError(t, err)
			if _, known := owners[tenancy.NamespaceID(id)]; !known {
				owners[tenancy.NamespaceID(id)] = 0
			}
			if !version.Tombstone {
				unfinished = append(unfinished, "the record "+key)
			}
		}
	}
	return owners, unfinished
}

func leftoversOf(t *testing.T, view *store.View, id tenancy.NamespaceID, owned bool) (found []string) {
	t.Helper()
	var state internalv1.NamespaceState
	row, _, err := view.Row(machine.TableState, id, nil)
	require.NoError(t, errors.Join(err, proto.Unmarshal(row, &state)))
	if state.GetMove() != nil || state.GetDrop() != nil && !state.GetDrop().GetDone() {
		found = append(found, fmt.Sprint("an unfinished stage ", state.GetMove(), state.GetDrop()))
	}
	if state.GetPurgedRevision() < state.GetCompactRevision() {
		found = append(found, "pinned history")
	}
	type iterator interface {
		Next() bool
		Close() error
	}
	expectNone := func(what string, it iterator) {
		if it.Next() {
			found = append(found, what)
		}
		require.NoError(t, it.Close())
	}
	expectNone("tracked changes", view.Rows(machine.TableChanges, id, nil, nil))
	expectNone("paused timers", view.Rows(machine.TableTimers, id, nil, nil))
	if !owned {
		expectNone("orphaned keys", view.AllVersions(id, nil, 0))
		expectNone("orphaned leases", view.Rows(machine.TableLeases, 0, machine.LeaseKey(id, 0), machine.LeaseKey(id+1, 0)))
		for _, table := range []machine.Table{machine.TableLeaseKeys, machine.TableLeaseHeld, machine.TableProcedures, machine.TableHeads, machine.TableKeyLeases} {
			expectNone(fmt.Sprint("orphaned rows in table ", table), view.Rows(table, id, nil, nil))
		}
	}
	return found
}
