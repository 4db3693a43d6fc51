package machine_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
)

// An operation is the catalog's record of a move or a backup.
type operation struct {
	backup bool
	source int
	epoch  uint64
	// The "copied" field counts the steps that succeeded before the operation was committed or aborted. The "cleaned" field counts the
	// steps that succeeded afterwards. The test may deliver each of those steps, and the next step, again at any later time. That
	// simulates retries, lost responses, and late requests from a node that no longer runs the move.
	copied, cleaned    int
	committed, aborted bool
}

// A moveWorld has two real shards, and a model of the catalog.
type moveWorld struct {
	t          *testing.T
	shards     [2]*shard
	operations []operation
	// The "owner" and "epoch" fields say which shard currently serves the namespace, and in which epoch. The "busy" field is true while
	// the catalog still has a record of the last move or backup.
	owner   int
	epoch   uint64
	busy    bool
	granted int
	trace   []string
}

type moveAction struct {
	name string
	do   func()
}

// TestEveryOrderOfMoveSteps explores every state that two consecutive moves or backups of a namespace can reach. In each state, it
// tries every step that may be in flight, a commit, an abort, and writes with current and stale routes.
func TestEveryOrderOfMoveSteps(t *testing.T) {
	t.Parallel()
	st, err := store.Open(storetest.NewDisk().Config())
	require.NoError(t, err)
	defer func() { require.NoError(t, st.Close()) }()
	var lastShard uint64
	replay := func(path []int) *moveWorld {
		w := &moveWorld{t: t, epoch: 1}
		for i := range w.shards {
			lastShard++
			w.shards[i] = &shard{t: t, rows: st.Shard(lastShard)}
			w.shards[i].load()
			w.shards[i].entry(1, raise(machine.Level))
		}
		w.write(0, 1)
		for _, choice := range path {
			w.take(choice)
		}
		return w
	}

	seen := make(map[string]bool)
	for paths := [][]int{nil}; len(paths) > 0; paths = paths[1:] {
		w := replay(paths[0])
		before, progresses := w.check(), false
		for _, s := range w.shards {
			s.load()
		}
		require.Equal(t, before, w.check(), "a restart changes the state after %q", w.trace)
		for choice := range w.actions() {
			operations, busy := slices.Clone(w.operations), w.busy
			w.take(choice)
			after := w.check()
			if after == before {
				continue
			}
			progresses = progresses || busy != w.busy || !slices.Equal(operations, w.operations) || w.isSettling()
			if !seen[after] {
				seen[after], paths = true, append(paths, append(slices.Clone(paths[0]), choice))
			}
			w = replay(paths[0])
		}
		require.True(t, progresses || !w.busy, "the operation is stuck after %q", w.trace)
	}
	t.Log(len(seen), "states")
	require.Greater(t, len(seen), 100)
}

func (w *moveWorld) take(choice int) {
	action := w.actions()[choice]
	w.trace = append(w.trace, action.name)
	action.do()
}

func (w *moveWorld) actions() []moveAction {
	list := []moveAction{{"write", func() { w.write(w.owner, w.epoch) }}}
	for i := range w.operations {
		list = append(list, w.actionsOf(&w.operations[i], w.busy && i == len(w.operations)-1)...)
	}
	begin := func(backup bool) {
		w.operations, w.busy = append(w.operations, operation{backup: backup, source: w.owner, epoch: w.epoch}), true
	}
	if !w.busy && len(w.operations) < 2 {
		list = append(list, moveAction{"begin a move", func() { begin(false) }}, moveAction{"begin a backup", func() { begin(true) }})
	}
	return list
}

func (w *moveWorld) actionsOf(o *operation, recorded bool) (list []moveAction) {
	source, target, e := o.source, 1-o.source, o.epoch
	add := func(name string, do func()) { list = append(list, moveAction{fmt.Sprint(name, " of epoch ", e), do}) }
	inOrder := func(name string, done *int, position int, succeeds func() bool) {
		if *done >= position {
			add(name, func() {
				if succeeds() && *done == position {
					*done++
				}
			})
		}
	}
	send := func(at int, epoch uint64, kind internalv1.MoveStep) func() bool {
		return func() bool {
			response, ok := w.step(at, epoch, &internalv1.MoveNamespace{Step: kind, WithoutLeases: o.backup, RowsMax: 100})
			return ok && !response.GetMore()
		}
	}

	add("stale write", func() { w.write(source, e) })
	inOrder("FOLLOW", &o.copied, 0, send(source, e, internalv1.MoveStep_MOVE_STEP_FOLLOW))
	if o.backup {
		add("early STAY", func() { send(source, e, internalv1.MoveStep_MOVE_STEP_STAY)() })
	} else {
		inOrder("RECEIVE", &o.copied, 1, func() bool { ok, _ := w.copy(o); return ok })
		inOrder("LEAVE", &o.copied, 2, send(source, e+1, internalv1.MoveStep_MOVE_STEP_LEAVE))
		inOrder("ARRIVE", &o.copied, 3, func() bool { _, arrived := w.copy(o); return arrived })
	}
	const allCopied = 4
	switch {
	case o.committed:
		inOrder("SETTLE", &o.cleaned, 1, send(target, e+1, internalv1.MoveStep_MOVE_STEP_SETTLE))
		inOrder("drop", &o.cleaned, 2, func() bool { return w.drop(source, e+1) })
	case o.aborted:
		inOrder("STAY", &o.cleaned, 0, func() bool {
			return send(source, e+2, internalv1.MoveStep_MOVE_STEP_STAY)() || w.record(source).GetEpoch() == e+3
		})
		inOrder("SETTLE", &o.cleaned, 1, send(source, e+3, internalv1.MoveStep_MOVE_STEP_SETTLE))
		inOrder("drop", &o.cleaned, 2, func() bool { return o.backup || w.drop(target, e+2) })
	default:
		// After an abort, assume that every copy step may still arrive. This also covers the cases in which fewer steps were
		// sent.
		add("abort", func() { o.aborted, o.copied, w.epoch = true, allCopied, e+3 })
		if o.copied == allCopied {
			add("commit", func() { o.committed, o.cleaned, w.owner, w.epoch = true, 1, target, e+1 })
		}
	}
	if recorded && o.cleaned == 3 {
		add("end", func() { w.busy = false })
	}
	return list
}

func (w *moveWorld) step(at int, epoch uint64, req *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, bool) {
	response, ok := w.shards[at].entry(1, step(epoch, req))[0].Response.(*internalv1.MoveNamespaceResponse)
	return response, ok
}

func (w *moveWorld) copy(o *operation) (ok, arrived bool) {
	req := &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE}
	opened, ok := w.step(1-o.source, o.epoch+1, req)
	if !ok || opened.GetArrived() {
		return ok, ok
	}
	view := w.shards[o.source].rows.NewView()
	part, err := machine.Export(view, moving, &internalv1.ExportNamespace{From: opened.GetTo(), BytesMax: 1 << 20})
	require.NoError(w.t, view.Close())
	if err != nil {
		return false, false
	}
	if req.From, req.To, req.Rows, req.State = opened.GetTo(), part.GetTo(), part.GetRows(), part.GetState(); req.GetState() != nil {
		req.Step = internalv1.MoveStep_MOVE_STEP_ARRIVE
	}
	response, ok := w.step(1-o.source, o.epoch+1, req)
	return ok, response.GetArrived()
}

func (w *moveWorld) drop(at int, epoch uint64) bool {
	command := drop(moving, epoch, 100)
	command.GetDropNamespaceSlice().Moved = true
	return w.shards[at].entry(1, command)[0].Err == nil
}

// write attempts a write on a shard, and checks that only the shard that owns the namespace accepts it. The write is a lease grant,
// because a backup does not track changes to leases.
func (w *moveWorld) write(at int, epoch uint64) {
	command := grant(moving, int64(w.granted+1), time.Hour)
	command.Epoch, command.GetGrantLease().LeasesMax = epoch, 100
	if err := w.shards[at].entry(1, command)[0].Err; err != nil {
		require.ErrorAs(w.t, err, new(*machine.WrongEpochError), "%q", w.trace)
		return
	}
	w.granted++
	require.Equal(w.t, w.owner, at, "the wrong shard accepts a write after %q", w.trace)
	require.Equal(w.t, w.granted, w.shards[at].machine.Leases(), "%q", w.trace)
}

func (w *moveWorld) record(at int) *internalv1.NamespaceState {
	view, state := w.shards[at].rows.NewView(), &internalv1.NamespaceState{}
	row, _, err := view.Row(machine.TableState, moving, nil)
	require.NoError(w.t, errors.Join(err, proto.Unmarshal(row, state), view.Close()))
	return state
}

func (w *moveWorld) isSettling() bool {
	return w.record(w.owner).GetMove().GetStage() == internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_SETTLING
}

// check asserts the invariants, and returns a description that identifies the state. It omits counters that grow without limit,
// because the search would otherwise never end.
func (w *moveWorld) check() string {
	state := fmt.Sprint(w.operations, w.busy)
	for at, s := range w.shards {
		r, leases := w.record(at), len(leasesOf(w.t, s))
		if at == w.owner {
			require.Equal(w.t, w.granted, leases, "a lease is lost after %q", w.trace)
			require.True(w.t, w.busy || r.GetEpoch() == w.epoch, "reads fail after %q", w.trace)
		} else {
			require.Zero(w.t, s.machine.Leases(), "leases can expire on a shard that clients cannot reach after %q", w.trace)
			require.True(w.t, w.busy || leases == 0, "rows are left after %q", w.trace)
		}
		require.True(w.t, w.busy || r.GetMove() == nil, "the namespace is still marked as moving after %q", w.trace)
		state += fmt.Sprintln(r.GetEpoch(), r.GetMove().GetStage(), r.GetMove().GetWithoutLeases(), r.GetMove().GetChanges() > 0,
			r.GetDrop() != nil, leases == w.granted, s.machine.Leases() > 0)
	}
	return state
}

func TestSchedulesRecoverIfTheClockIsSetBackDuringAMoveOrQuarantine(t *testing.T) {
	t.Parallel()
	const now = 50 * yearMS
	leave := func(m *mover) {
		m.begin()
		m.step(m.from, 2, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
	}
	for name, it := range map[string]struct{ pause, resume func(*mover) }{
		"moved": {leave, func(m *mover) { m.finish(); m.from = m.to }},
		"move aborted": {leave, func(m *mover) {
			m.step(m.from, 3, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_STAY})
			m.epoch = 4
			m.settle(m.from)
		}},
		"quarantined": {
			func(m *mover) { m.from.quarantine(m.now, "Put", put(moving, 1, "poison", "", "")) },
			func(m *mover) { m.do(m.from, releaseCommand()) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := &mover{t: t, from: levelled(t), to: levelled(t), epoch: 1, bytesMax: 1 << 20, now: now + yearMS}
			m.putHourly()
			it.pause(m)
			m.now, m.ahead = now, map[*shard]uint64{m.from: 2 * yearMS, m.to: 2 * yearMS}
			m.expire(m.from)
			m.expire(m.to)
			it.resume(m)
			m.expire(m.from)
			m.now += hourMS
			m.expire(m.from)
			got, _ := m.from.ask(moving, &flotillav1.GetQueueRequest{Queue: "q"}).(*flotillav1.GetQueueResponse)
			require.EqualValues(t, 1, got.GetQueue().GetReady())
		})
	}
}

func TestSleepingNamespaceWithSchedulesStaysAsleepAfterAMove(t *testing.T) {
	t.Parallel()
	m := &mover{t: t, from: levelled(t), to: levelled(t), epoch: 1, bytesMax: 1 << 20, now: 50 * yearMS}
	m.putHourly()
	m.step(m.from, 1, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SLEEP, Sleep: 1})
	m.begin()
	m.finish()
	view := m.to.rows.NewView()
	asleep, err := machine.IsAsleep(view, moving)
	require.NoError(t, errors.Join(err, view.Close()))
	require.True(t, asleep)
}

func (m *mover) putHourly() {
	require.NoError(m.t, m.do(m.from, callOf(m.t, moving, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
		Name: "s", When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Hour)}, Queue: "q",
	}})).Err)
}
