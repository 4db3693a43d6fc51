package workgroup_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/workgroup"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

// group is a test namespace with one work group, named "g". A work group divides partitions among its workers.
type group struct{ *proceduretest.Namespace }

func newGroup(t proceduretest.T, settings *flotillav1.WorkGroupSettings) group {
	t.Helper()
	g := group{proceduretest.New(workgroup.ID)}
	proceduretest.Must[*flotillav1.SetWorkGroupResponse](t, g.Namespace, &flotillav1.SetWorkGroupRequest{Name: "g", Settings: settings})
	return g
}

func (g group) join(t proceduretest.T, worker string, lease int64) uint64 {
	t.Helper()
	return proceduretest.Must[*flotillav1.JoinWorkGroupResponse](t, g.Namespace, &flotillav1.JoinWorkGroupRequest{Name: "g", Worker: worker, Lease: lease}).GetToken()
}

func (g group) assigned(t proceduretest.T, token uint64) *flotillav1.AwaitAssignmentResponse {
	t.Helper()
	return proceduretest.Must[*flotillav1.AwaitAssignmentResponse](t, g.Namespace, &flotillav1.AwaitAssignmentRequest{Name: "g", Token: token})
}

// stop releases the partitions that a worker was asked to release, and returns how many there were.
func (g group) stop(t proceduretest.T, token uint64) int {
	t.Helper()
	var asked []uint64
	for _, p := range g.assigned(t, token).GetPartitions() {
		if p.GetRelease() {
			asked = append(asked, p.GetToken())
		}
	}
	if len(asked) > 0 {
		proceduretest.Must[*flotillav1.ReleasePartitionsResponse](t, g.Namespace, &flotillav1.ReleasePartitionsRequest{Name: "g", Token: token, PartitionTokens: asked})
	}
	return len(asked)
}

// text formats each worker with its partitions. "!" marks a partition that the worker was asked to release. Parentheses mark a
// worker that has left, but whose partitions are reserved for the grace period.
func (g group) text(t proceduretest.T) string {
	t.Helper()
	told := proceduretest.Must[*flotillav1.GetWorkGroupResponse](t, g.Namespace, &flotillav1.GetWorkGroupRequest{Name: "g"})
	var parts []string
	for _, w := range told.GetWorkers() {
		text := w.GetName()
		if w.GetAway() {
			text = "(" + text + ")"
		}
		for i, p := range w.GetPartitions() {
			text += strings.Repeat(":", max(0, 1-i)) + strings.Repeat(",", min(1, i)) + fmt.Sprint(p.GetNumber())
			if p.GetRelease() {
				text += "!"
			}
		}
		parts = append(parts, text)
	}
	if len(told.GetFree()) > 0 {
		parts = append(parts, fmt.Sprint("free", told.GetFree()))
	}
	return strings.Join(parts, " ")
}

func partitions(n uint32) *flotillav1.WorkGroupSettings {
	return &flotillav1.WorkGroupSettings{Partitions: n}
}

func (g group) fenced(t proceduretest.T, lock string, token uint64) bool {
	return g.CheckFence(t, &flotillav1.Fence{Lock: lock, Token: token}) == nil
}

func TestPartitionsAreReassignedAfterTheirOwnersReleaseThem(t *testing.T) {
	t.Parallel()
	g := newGroup(t, partitions(5))
	require.Equal(t, "free[0 1 2 3 4]", g.text(t))
	a := g.join(t, "a", 1)
	require.Equal(t, "a:0,1,2,3,4", g.text(t))
	last := g.assigned(t, a).GetPartitions()[4]
	require.True(t, g.fenced(t, "g/4", last.GetToken()))
	for _, wrong := range []string{"g", "g/", "g/3", "g/5", "g/x", "h/4", "g/4/", "/4"} {
		require.False(t, g.fenced(t, wrong, last.GetToken()), wrong)
	}
	require.False(t, g.fenced(t, "g/5", 0))

	b := g.join(t, "b", 2)
	require.Equal(t, "a:0,1,2,3!,4! b", g.text(t))
	require.True(t, g.fenced(t, "g/4", last.GetToken()), "the token stays valid until the owner releases the partition")
	require.Empty(t, g.assigned(t, b).GetPartitions())
	require.Equal(t, 2, g.stop(t, a))
	require.Equal(t, "a:0,1,2 b:3,4", g.text(t))
	require.False(t, g.fenced(t, "g/4", last.GetToken()))
	require.Greater(t, g.assigned(t, b).GetPartitions()[1].GetToken(), last.GetToken())

	proceduretest.Must[*flotillav1.LeaveWorkGroupResponse](t, g.Namespace, &flotillav1.LeaveWorkGroupRequest{Name: "g", Token: a})
	require.Equal(t, "b:0,1,2,3,4", g.text(t))
	_, err := g.Do(t, &flotillav1.AwaitAssignmentRequest{Name: "g", Token: a})
	require.ErrorIs(t, err, workgroup.ErrNoWorker)
	g.EndLease(t, 2)
	require.Equal(t, "free[0 1 2 3 4]", g.text(t))
	require.Empty(t, g.Attached)
	require.Len(t, g.Rows, 1)
}

// A worker that restarts under the same name gets its partitions back, and no other partitions move.
func TestRestartedWorkerKeepsItsPartitions(t *testing.T) {
	t.Parallel()
	g := newGroup(t, &flotillav1.WorkGroupSettings{Partitions: 4, Grace: durationpb.New(time.Minute)})
	a := g.join(t, "a", 1)
	b := g.join(t, "b", 2)
	g.stop(t, a)
	require.Equal(t, "a:0,1 b:2,3", g.text(t))
	before := g.assigned(t, a).GetPartitions()[0].GetToken()
	g.EndLease(t, 1)
	require.Equal(t, "(a):0,1 b:2,3", g.text(t))
	require.False(t, g.fenced(t, "g/0", before))
	g.Pass(t, 59_000)
	a = g.join(t, "a", 3)
	require.Equal(t, "a:0,1 b:2,3", g.text(t))
	require.Greater(t, g.assigned(t, a).GetPartitions()[0].GetToken(), before, "the restarted worker gets a new fencing token")
	g.Pass(t, 120_000)
	require.Equal(t, "a:0,1 b:2,3", g.text(t))

	g.EndLease(t, 3)
	c := g.join(t, "c", 4)
	require.Equal(t, "(a):0,1 b:2,3! c", g.text(t), "the partitions of the absent worker stay reserved")
	g.Pass(t, 60_000)
	require.Equal(t, "b:2,3! c:0,1", g.text(t))
	proceduretest.Must[*flotillav1.LeaveWorkGroupResponse](t, g.Namespace, &flotillav1.LeaveWorkGroupRequest{Name: "g", Token: c, ForGood: true})
	require.Equal(t, "b:0,1,2,3!", g.text(t))
	g.stop(t, b)
	require.Equal(t, "b:0,1,2,3", g.text(t))
}

// If a process joins under the name of a live worker, it replaces that worker only after the worker has stopped.
func TestReplacementWorkerWaitsForItsPredecessor(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(g group, a uint64){
		"it stops":           func(g group, a uint64) { g.stop(t, a) },
		"its lease ends":     func(g group, _ uint64) { g.EndLease(t, 1) },
		"it leaves":          func(g group, a uint64) { g.Must(t, &flotillav1.LeaveWorkGroupRequest{Name: "g", Token: a}) },
		"both on one lease":  nil,
		"the successor goes": nil,
	} {
		g := newGroup(t, partitions(2))
		a := g.join(t, "a", 1)
		next := g.join(t, "a", 2)
		require.Equal(t, "a:0!,1!", g.text(t), name)
		require.True(t, g.assigned(t, a).GetReplaced())
		require.Empty(t, g.assigned(t, next).GetPartitions())
		_, err := g.Do(t, &flotillav1.JoinWorkGroupRequest{Name: "g", Worker: "a", Lease: 3, FormerToken: 99})
		require.ErrorIs(t, err, workgroup.ErrTaken)
		switch name {
		case "both on one lease":
			third := g.join(t, "a", 1)
			_, err := g.Do(t, &flotillav1.AwaitAssignmentRequest{Name: "g", Token: next})
			require.ErrorIs(t, err, workgroup.ErrNoWorker, "the third process has replaced the waiting successor")
			require.Empty(t, g.assigned(t, third).GetPartitions())
			g.EndLease(t, 1)
			require.Equal(t, "free[0 1]", g.text(t))
		case "the successor goes":
			g.EndLease(t, 2)
			g.stop(t, a)
			require.Equal(t, "a:0,1", g.text(t), "the worker gets its released partitions back")
			require.False(t, g.assigned(t, a).GetReplaced())
		default:
			end(g, a)
			require.Equal(t, "a:0,1", g.text(t), name)
			require.Len(t, g.assigned(t, next).GetPartitions(), 2)
			_, err = g.Do(t, &flotillav1.AwaitAssignmentRequest{Name: "g", Token: a})
			require.ErrorIs(t, err, workgroup.ErrNoWorker, name)
		}
	}
}

// Must is a helper that runs a request and requires it to succeed.
func (g group) Must(t proceduretest.T, req proto.Message) {
	t.Helper()
	_, err := g.Do(t, req)
	require.NoError(t, err)
}

// A worker that renews its lease but reports no progress loses its partitions.
func TestWorkersWithoutProgressAreEvicted(t *testing.T) {
	t.Parallel()
	g := newGroup(t, &flotillav1.WorkGroupSettings{Partitions: 2, ProgressWithin: durationpb.New(10 * time.Second), Grace: durationpb.New(time.Hour)})
	a, b := g.join(t, "a", 1), g.join(t, "b", 2)
	g.stop(t, a)
	for range 3 {
		g.Pass(t, 9_000)
		g.Must(t, &flotillav1.ReportProgressRequest{Name: "g", Token: a})
		if g.Clock < 20_000 {
			g.Must(t, &flotillav1.ReportProgressRequest{Name: "g", Token: b})
		}
	}
	require.Equal(t, "a:0 b:1", g.text(t))
	g.Pass(t, 2_000)
	require.Equal(t, "a:0,1", g.text(t), "an evicted worker has no grace period")
	_, err := g.Do(t, &flotillav1.ReportProgressRequest{Name: "g", Token: b})
	require.ErrorIs(t, err, workgroup.ErrNoWorker)
	require.Len(t, g.Attached, 1)
	g.Must(t, &flotillav1.SetWorkGroupRequest{Name: "g", Settings: partitions(2)})
	g.Pass(t, 3_600_000)
	require.Equal(t, "a:0,1", g.text(t), "the progress timeout was removed")
	require.Empty(t, g.Timers)
}

// A new or shorter progress timeout applies to a worker only after the worker has confirmed it in a progress report, or if the
// worker joined after the change. Otherwise, the worker could be evicted for missing a deadline that it does not know.
func TestNewProgressTimeoutAppliesOnlyAfterTheWorkerConfirmsIt(t *testing.T) {
	t.Parallel()
	within := func(d time.Duration) *flotillav1.SetWorkGroupRequest {
		return &flotillav1.SetWorkGroupRequest{Name: "g", Settings: &flotillav1.WorkGroupSettings{Partitions: 1, ProgressWithin: durationpb.New(d)}}
	}
	g := newGroup(t, partitions(1))
	a := g.join(t, "a", 1)
	before := g.assigned(t, a)
	g.Must(t, within(time.Minute))
	g.Pass(t, 3_600_000)
	require.Equal(t, "a:0", g.text(t), "the worker may not know the timeout yet")
	require.NotEqual(t, before.GetVersion(), g.assigned(t, a).GetVersion())
	require.Equal(t, time.Minute, g.assigned(t, a).GetSettings().GetProgressWithin().AsDuration())

	report := func(within time.Duration) {
		t.Helper()
		g.Must(t, &flotillav1.ReportProgressRequest{Name: "g", Token: a, ProgressWithin: durationpb.New(within)})
	}
	report(time.Minute)
	g.Must(t, within(10*time.Second))
	g.Pass(t, 55_000)
	report(time.Minute)
	g.Pass(t, 55_000)
	require.Equal(t, "a:0", g.text(t), "the worker still uses the one-minute timeout")
	g.Must(t, within(2*time.Minute))
	report(10 * time.Second)
	g.Pass(t, 115_000)
	require.Equal(t, "a:0", g.text(t), "the longer of the two timeouts applies")
	b := g.join(t, "a", 2) // this process joins under the same name, so it becomes the successor of worker a
	g.Must(t, &flotillav1.ReportProgressRequest{Name: "g", Token: b, ProgressWithin: durationpb.New(time.Minute)})
	g.Pass(t, 10_000)
	require.Equal(t, "a:0", g.text(t))
	require.Equal(t, b, proceduretest.Must[*flotillav1.GetWorkGroupResponse](t, g.Namespace, &flotillav1.GetWorkGroupRequest{Name: "g"}).GetWorkers()[0].GetToken())
	g.Pass(t, 120_000)
	require.Equal(t, "free[0]", g.text(t), "the successor learned the timeout when it joined")
	require.Empty(t, g.Timers)
	require.Len(t, g.Rows, 1)
}

func TestWorkGroupsCanGrowAndShrink(t *testing.T) {
	t.Parallel()
	g := newGroup(t, partitions(2))
	a, b := g.join(t, "a", 1), g.join(t, "b", 2)
	g.stop(t, a)
	g.Must(t, &flotillav1.SetWorkGroupRequest{Name: "g", Settings: partitions(5)})
	require.Equal(t, "a:0,2,4 b:1,3", g.text(t))
	g.Must(t, &flotillav1.SetWorkGroupRequest{Name: "g", Settings: partitions(1)})
	require.Equal(t, "a:0,2!,4! b:1!,3!", g.text(t))
	g.stop(t, a)
	require.Equal(t, "a:0 b:1!,3!", g.text(t))
	g.stop(t, b)
	require.Equal(t, "a:0 b", g.text(t))
	groups := proceduretest.Must[*flotillav1.ListWorkGroupsResponse](t, g.Namespace, &flotillav1.ListWorkGroupsRequest{}).GetGroups()
	require.Equal(t, "g 1 2", fmt.Sprint(groups[0].GetName(), " ", groups[0].GetSettings().GetPartitions(), " ", groups[0].GetWorkers()))
	g.Must(t, &flotillav1.DeleteWorkGroupRequest{Name: "g"})
	require.Empty(t, g.Rows)
	require.Empty(t, g.Attached)
}

func TestBadRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 257)
	for want, req := range map[string]proto.Message{
		"settings.partitions: must be 1 to 4096":     &flotillav1.SetWorkGroupRequest{Name: "g"},
		"settings.partitions: must be 1 to 4096 ":    &flotillav1.SetWorkGroupRequest{Name: "g", Settings: partitions(4097)},
		"settings.grace: must be":                    &flotillav1.SetWorkGroupRequest{Name: "g", Settings: &flotillav1.WorkGroupSettings{Partitions: 1, Grace: durationpb.New(2 * time.Hour)}},
		"settings.progress_within: must be":          &flotillav1.SetWorkGroupRequest{Name: "g", Settings: &flotillav1.WorkGroupSettings{Partitions: 1, ProgressWithin: durationpb.New(1)}},
		"name: must have":                            &flotillav1.SetWorkGroupRequest{Name: long, Settings: partitions(1)},
		workgroup.ErrNotFound.Error():                &flotillav1.JoinWorkGroupRequest{Name: "g", Worker: "a", Lease: 1},
		"worker: must have":                          &flotillav1.JoinWorkGroupRequest{Name: "g", Lease: 1, Partitions: 1},
		"lease: must be a lease ID":                  &flotillav1.JoinWorkGroupRequest{Name: "g", Worker: "a", Partitions: 1},
		"partitions: must be":                        &flotillav1.JoinWorkGroupRequest{Name: "g", Worker: "a", Lease: 1, Partitions: 4097},
		mvcc.ErrLeaseNotFound.Error():                &flotillav1.JoinWorkGroupRequest{Name: "g", Worker: "a", Lease: 11, Partitions: 1},
		workgroup.ErrNoWorker.Error():                &flotillav1.ReportProgressRequest{Name: "g", Token: 1},
		"progress_within: must be":                   &flotillav1.ReportProgressRequest{Name: "g", Token: 1, ProgressWithin: durationpb.New(1000 * time.Hour)},
		"partition_tokens: must have 1 to 4096 elem": &flotillav1.ReleasePartitionsRequest{Name: "g", Token: 1},
		"wait: must be":                              &flotillav1.AwaitAssignmentRequest{Name: "g", Wait: durationpb.New(-1)},
		"limit: must be":                             &flotillav1.ListWorkGroupsRequest{Limit: 101},
	} {
		n := proceduretest.New(workgroup.ID)
		_, err := n.Do(t, req)
		require.ErrorContains(t, err, strings.TrimSpace(want))
		require.True(t, mvcc.IsRefusal(err), "%v", err)
		require.Empty(t, n.Rows)
	}

	g := newGroup(t, partitions(2))
	_, err := g.Do(t, &flotillav1.JoinWorkGroupRequest{Name: "g", Worker: "a", Lease: 1, Partitions: 3})
	require.ErrorIs(t, err, workgroup.ErrDiffers)
}

// These invariants hold for any sequence of joins and departures. No partition has two owners (W1). Partitions are divided evenly once
// the workers have released those that they were asked to release (W2). As few partitions as possible move (W3).
func TestPartitionsAreAssignedEvenlyWithMinimalMoves(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		count := rapid.Uint32Range(1, 40).Draw(t, "partitions")
		g := newGroup(t, partitions(count))
		workers := map[string]uint64{}
		names := []string{"a", "b", "c", "d", "e"}
		held := func() map[string][]uint32 {
			all := map[string][]uint32{}
			seen := map[uint32]bool{}
			for name, token := range workers {
				all[name] = []uint32{}
				for _, p := range g.assigned(t, token).GetPartitions() {
					require.False(t, seen[p.GetNumber()], "partition %d has two owners", p.GetNumber())
					require.True(t, g.fenced(t, fmt.Sprint("g/", p.GetNumber()), p.GetToken()))
					seen[p.GetNumber()] = true
					all[name] = append(all[name], p.GetNumber())
				}
			}
			return all
		}
		settle := func() (moved int) {
			for again := true; again; {
				again = false
				for _, name := range names {
					if token := workers[name]; token != 0 {
						stopped := g.stop(t, token)
						moved, again = moved+stopped, again || stopped > 0
					}
				}
			}
			return moved
		}
		t.Repeat(map[string]func(*rapid.T){
			"join": func(t *rapid.T) {
				name := names[rapid.IntRange(0, 4).Draw(t, "worker")]
				if workers[name] != 0 {
					t.Skip()
				}
				workers[name] = g.join(t, name, int64(1+slices.Index(names, name)))
				moved, due := settle(), int(count)/len(workers)
				require.True(t, len(workers) == 1 && moved == 0 || len(workers) > 1 && moved == due, "%d partitions moved, with %d workers and %d partitions", moved, len(workers), count)
			},
			"end": func(t *rapid.T) {
				name := names[rapid.IntRange(0, 4).Draw(t, "worker")]
				if workers[name] == 0 {
					t.Skip()
				}
				delete(workers, name)
				g.EndLease(t, int64(1+slices.Index(names, name)))
				require.Zero(t, settle(), "a departure revokes no partitions")
			},
			"": func(t *rapid.T) {
				least, most, all := int(count), 0, 0
				for _, list := range held() {
					least, most, all = min(least, len(list)), max(most, len(list)), all+len(list)
				}
				if len(workers) > 0 {
					require.EqualValues(t, count, all)
					require.LessOrEqual(t, most-least, 1)
				}
			},
		})
	})
}
