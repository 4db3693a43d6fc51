package placement

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/purge"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// savedParts is a backup in memory.
type savedParts struct {
	parts [][]*internalv1.MovedRow
	state *internalv1.BackupState
}

func (s savedParts) whole() backups.Restored {
	return backups.Restored{Backup: s.state, Base: s.state, Parts: uint64(len(s.parts))}
}

// save backs up a namespace in small parts.
func (b *moverBench) save(name string) (saved savedParts) {
	b.t.Helper()
	backup, err := b.BeginBackup(b.t.Context(), "acme", name, "")
	require.NoError(b.t, err)
	for from := []byte(nil); saved.state == nil; {
		part, state, err := b.ReadBackup(b.t.Context(), backup, from, nil, 100)
		require.NoError(b.t, err)
		saved.parts, saved.state, from = append(saved.parts, part.GetRows()), state, part.GetTo()
	}
	require.NoError(b.t, b.EndBackup(b.t.Context(), backup))
	return saved
}

// load restores a backup. It sends each WriteRestore and EndRestore request twice, as a client would if their responses were
// lost.
func (b *moverBench) load(saved savedParts, name string) error {
	b.t.Helper()
	limits := tenancy.Limits{}.WithDefaults()
	id, err := b.BeginRestore(b.t.Context(), "acme", name, limits, saved.state)
	if err != nil {
		return err
	}
	for i, rows := range saved.parts {
		for range 2 {
			require.NoError(b.t, b.WriteRestore(b.t.Context(), id, uint64(i), rows))
		}
	}
	revision, err := b.EndRestore(b.t.Context(), id, "acme", name, limits, saved.whole())
	if err != nil {
		return err
	}
	again, err := b.EndRestore(b.t.Context(), id, "acme", name, limits, saved.whole())
	require.Equal(b.t, revision, again)
	require.Greater(b.t, revision, saved.state.GetState().GetRevision()+1_000_000_000-1)
	return err
}

// countOf returns the number of keys in a namespace.
func (b *moverBench) countOf(name string) uint64 {
	b.t.Helper()
	b.Forget("acme", name, namespaces.Route{})
	route, err := b.Route(b.t.Context(), "acme", name)
	require.NoError(b.t, err)
	response, err := b.host.Query(b.t.Context(), route.Shard, route.Namespace, shards.Linearizable, &flotillav1.RangeRequest{CountOnly: true})
	require.NoError(b.t, err)
	counted, ok := response.(*flotillav1.RangeResponse)
	require.True(b.t, ok)
	return counted.GetCount()
}

// A backup can be restored under a new name or over an empty namespace, but not over a namespace that has data.
func TestBackupIsRestored(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	for i := range 20 {
		b.write(fmt.Sprint("key ", i))
	}

	saved := b.save("live")
	require.Greater(t, len(saved.parts), 5)
	b.write("later")
	require.NoError(t, b.load(saved, "copy"))
	require.EqualValues(t, 20, b.countOf("copy"))
	require.EqualValues(t, 21, b.countOf("live"))

	_, err := b.CreateNamespaces(t.Context(), "acme", []string{"empty"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	require.NoError(t, b.load(saved, "empty"))
	require.EqualValues(t, 20, b.countOf("empty"))
	requireReason(t, b.load(saved, "live"), flotillav1.Reason_REASON_ALREADY_EXISTS)
	require.Error(t, b.load(saved, "Bad name"))

	// A restored namespace can be backed up, moved and deleted like any other.
	saved = b.save("copy")
	require.NoError(t, b.load(saved, "second"))
	route, err := b.Route(t.Context(), "acme", "copy")
	require.NoError(t, err)
	require.NoError(t, b.BeginMove(t.Context(), "acme", "copy", 5-route.Shard, ""))

	for b.turn(b.Catalog) > 0 {
	}
	require.EqualValues(t, 20, b.countOf("copy"))
	require.NoError(t, b.DeleteNamespaces(t.Context(), "acme", []string{"copy", "empty", "second"}))
	b.reap(4) // includes the empty namespace that the restore replaced
}

// reap checks that the expected number of deleted namespaces is waiting to be purged, and purges them.
func (b *moverBench) reap(want int) {
	b.t.Helper()
	purges, err := b.Purges(b.t.Context(), 100)
	require.NoError(b.t, err)
	require.Len(b.t, purges, want)
	for _, p := range purges {
		for more := true; more; {
			more, err = b.DropSlice(b.t.Context(), p, 100)
			require.NoError(b.t, err)
		}
		require.NoError(b.t, b.Purged(b.t.Context(), p))
		_, err := b.host.Query(b.t.Context(), p.Shard, p.Namespace, shards.Linearizable, &flotillav1.RangeRequest{CountOnly: true})
		require.ErrorAs(b.t, err, new(*machine.WrongEpochError))
	}
}

// A backup that its client abandons leaves the namespace unchanged. Until that backup times out, the namespace cannot be moved or
// backed up again.
func TestAbandonedBackupsAndRestores(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	ctx := t.Context()
	b.write("key")
	route, err := b.Route(ctx, "acme", "live")
	require.NoError(t, err)
	backup, err := b.BeginBackup(ctx, "acme", "live", "one")
	require.NoError(t, err)
	part, _, err := b.ReadBackup(ctx, backup, nil, nil, 1)
	require.NoError(t, err)
	again, err := b.BeginBackup(ctx, "acme", "live", "one") // a retry after a lost response
	require.NoError(t, err)
	require.Equal(t, backup, again)

	_, err = b.BeginBackup(ctx, "acme", "live", "another")
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "it is being backed up")
	err = b.BeginMove(ctx, "acme", "live", 5-route.Shard, "")
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "it is being backed up")

	mover := NewMover("here", leads("here"), b.Catalog, nil, func() time.Time { return b.now }, nil)
	moves, err := b.Moves(ctx)
	require.NoError(t, err)
	require.True(t, mover.isBackup(moves[0]))

	b.now = b.now.Add(50 * time.Second)
	part, _, err = b.ReadBackup(ctx, backup, part.GetTo(), nil, 1)
	require.NoError(t, err)
	b.now = b.now.Add(50 * time.Second)
	moves, err = b.Moves(ctx)
	require.NoError(t, err)
	require.True(t, mover.isBackup(moves[0]), "the backup is kept, because a reader has continued it")

	b.now = b.now.Add(50 * time.Second)
	require.False(t, mover.isBackup(moves[0]))
	for b.turn(b.Catalog) > 0 {
	}
	_, _, err = b.ReadBackup(ctx, backup, part.GetTo(), nil, 1)
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "backup not found")
	require.NoError(t, b.EndBackup(ctx, backup))

	b.write("another")
	require.EqualValues(t, 2, b.countOf("live"))
	saved := b.save("live")

	// An abandoned restore also times out, and its partial data is removed.
	limits := tenancy.Limits{}.WithDefaults()
	id, err := b.BeginRestore(ctx, "acme", "copy", limits, saved.state)
	require.NoError(t, err)
	require.NoError(t, b.WriteRestore(ctx, id, 0, saved.parts[0]))

	_, err = b.Route(ctx, "acme", "copy")
	require.ErrorIs(t, err, tenancy.ErrNamespaceNotFound)
	purges, err := b.Purges(ctx, 10)
	require.NoError(t, err)
	_, err = b.DropSlice(ctx, purges[0], 100)
	require.ErrorIs(t, err, purge.ErrRestoring)

	b.now = b.now.Add(2 * time.Minute)
	b.reap(1)
	err = b.WriteRestore(ctx, id, 1, nil)
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "restore not found")

	_, err = b.EndRestore(ctx, id, "acme", "copy", limits, saved.whole())
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "restore not found")

	// A namespace that is deleted during a backup leaves no data behind.
	backup, err = b.BeginBackup(ctx, "acme", "live", "one")
	require.NoError(t, err)
	part, _, err = b.ReadBackup(ctx, backup, nil, nil, 1)
	require.NoError(t, err)
	require.NoError(t, b.DeleteNamespaces(ctx, "acme", []string{"live"}))

	_, _, err = b.ReadBackup(ctx, backup, part.GetTo(), nil, 1)
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "backup not found")
	b.reap(1)
}

func TestAbandonedBackupsAndRestoresTimeOutAfterTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	b.write("key")
	saved, correct := b.save("live"), b.now

	b.now = correct.AddDate(1, 0, 0)
	_, err := b.BeginBackup(t.Context(), "acme", "live", "abandoned")
	require.NoError(t, err)
	_, err = b.BeginRestore(t.Context(), "acme", "copy", tenancy.Limits{}.WithDefaults(), saved.state)
	require.NoError(t, err)
	moves, err := b.Moves(t.Context())
	require.NoError(t, err)
	mover := NewMover("here", leads("here"), b.Catalog, nil, func() time.Time { return b.now }, nil)
	b.now = b.now.Add(-time.Minute)
	require.True(t, mover.isBackup(moves[0]), "ordinary clock skew must not abort a backup")

	b.now = correct.Add(time.Second)
	require.False(t, mover.isBackup(moves[0]))
	for b.turn(b.Catalog) > 0 {
	}
	b.reap(1)
	require.NotEmpty(t, b.save("live").parts)
}

// dyingHost simulates a crash after a given number of proposals. The last proposal is applied, but its response is lost.
type dyingHost struct {
	catalog.Host
	left int
}

func (h *dyingHost) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	h.left--
	if h.left < 0 {
		return nil, errDied
	}
	answer, err := h.Host.Propose(ctx, shard, tenant, command)
	if h.left == 0 {
		return nil, errDied
	}
	return answer, err
}

// A restore over an empty namespace can be resumed after a crash at any step. If it is not resumed, the namespace ends up either
// unchanged or fully restored.
func TestRestoreResumesAfterCrash(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	ctx, limits := t.Context(), tenancy.Limits{}.WithDefaults()
	for i := range 20 {
		b.write(fmt.Sprint("key ", i))
	}

	saved := b.save("live")
	steps := 0
	for died := true; died; steps++ {
		for _, goesOn := range []bool{true, false} {
			name := fmt.Sprintf("copy-%d-%v", steps, goesOn)
			_, err := b.CreateNamespaces(ctx, "acme", []string{name}, limits)
			require.NoError(t, err)
			id, err := b.BeginRestore(ctx, "acme", name, limits, saved.state)
			require.NoError(t, err)
			for i, rows := range saved.parts {
				require.NoError(t, b.WriteRestore(ctx, id, uint64(i), rows))
			}
			end := func(c *catalog.Catalog) error {
				_, err := c.EndRestore(ctx, id, "acme", name, limits, saved.whole())
				return err
			}
			host := &dyingHost{b.host, steps}
			dying, err := catalog.New(host, cluster.NewDirectory(""), catalog.Config{}, func() time.Time { return b.now }, slog.New(slog.DiscardHandler))
			require.NoError(t, err)
			_ = end(dying) // may succeed, because unfinished cleanup is left to the mover
			died = host.left <= 0
			if goesOn {
				require.NoError(t, end(b.Catalog), "after %d steps", steps)
				require.EqualValues(t, 20, b.countOf(name), "after %d steps", steps)
				continue
			}
			b.now = b.now.Add(2 * time.Minute)
			for b.turn(b.Catalog) > 0 {
			}
			require.Contains(t, []uint64{0, 20}, b.countOf(name), "after %d steps", steps)
			purges, err := b.Purges(ctx, 100)
			require.NoError(t, err)
			b.reap(len(purges))
			require.Contains(t, []uint64{0, 20}, b.countOf(name), "after %d steps", steps)
		}
	}
	require.Greater(t, steps, 8)
}

// writingHost calls a hook (its write field) just before each LEAVE step. LEAVE is the step of a namespace move that makes a shard stop
// serving the namespace.
type writingHost struct {
	catalog.Host
	write func()
}

func (h *writingHost) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	if command.GetMoveNamespace().GetStep() == internalv1.MoveStep_MOVE_STEP_LEAVE {
		h.write()
	}
	return h.Host.Propose(ctx, shard, tenant, command)
}

// If a namespace is empty when a restore begins, but is written to before the restore ends, the restore fails. The namespace
// keeps its data and is available immediately.
func TestRestoreFailsIfTheNamespaceIsWrittenConcurrently(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	saved := b.save("live")
	limits := tenancy.Limits{}.WithDefaults()
	host := &writingHost{b.host, func() { b.write("late") }}
	c, err := catalog.New(host, cluster.NewDirectory(""), catalog.Config{}, func() time.Time { return b.now }, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	id, err := c.BeginRestore(t.Context(), "acme", "live", limits, saved.state)
	require.NoError(t, err)
	_, err = c.EndRestore(t.Context(), id, "acme", "live", limits, backups.Restored{Backup: saved.state, Base: saved.state})
	requireReason(t, err, flotillav1.Reason_REASON_ALREADY_EXISTS)
	require.EqualValues(t, 1, b.countOf("live"))
	b.write("another")
	require.EqualValues(t, 2, b.countOf("live"))
}
