package machine

import (
	"bytes"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A namespace can be moved to another shard while it is being served. The code that coordinates a move, called the mover, runs
// outside the state machine. It drives both shards through the steps below. Each step carries an epoch, which determines the
// shard that may serve the namespace:
//
//	source  FOLLOW   starts to track changes (epoch e)
//	        Export   returns one part at a time: first all existing rows, then the changes since
//	target  RECEIVE  stores the parts, and records the position reached (e+1)
//	source  LEAVE    stops serving the namespace (e+1); callers wait from here on
//	target  ARRIVE   stores the last part, and starts serving the namespace (e+1)
//	        SETTLE   finishes the work that can wait, such as activating timers
//
// The catalog then records the new location, and the source's copy is dropped. Until then, the move can be aborted: the source
// gets STAY (e+2) and SETTLE (e+3), and the target drops its copy. The next move starts at epoch e+3, so a delayed step of the
// aborted move is never mistaken for one of the next.
//
// M1: every step is idempotent, and a part is accepted only if it starts where the previous one ended. The mover can therefore be
// replaced at any time, and delayed steps of a former mover are harmless.
//
// M2: a move does not change a namespace's rows. The times in them therefore use the namespace's own clock, which continues on
// the target where it stopped on the source. It is ahead of the shard clock by clockAhead.
//
// While clients cannot reach the namespace on either shard, its clock is stopped, so its leases and timers are paused.
//
// move_stage.go has the state table, and this file has the work of each transition.

// backupsMax is the number of recent backup IDs that a namespace remembers. An incremental backup can build only on those
// backups.
const backupsMax = 8

// isElsewhere reports whether the shard must not serve a namespace because of a move. That is the case on the source after the
// namespace has left, and on the target until it has arrived.
func isElsewhere(move *internalv1.NamespaceMove) bool {
	return move.GetStage() == stageLeft || move.GetStage() == stageComing
}

func (n *namespace) isElsewhere() bool { return isElsewhere(n.move) }

// here reports whether the shard serves the namespace.
func (n *namespace) here() bool { return n.drop == nil && !n.isElsewhere() }

// clockStopped reports whether a move has stopped the namespace's clock.
func (n *namespace) clockStopped() bool { return n.isElsewhere() || n.move.GetStage() == stageArrived }

// isRestoredCopy reports whether the namespace has been restored, and has not settled yet. Nothing else settles at its first epoch.
func (n *namespace) isRestoredCopy() bool { return n.stage() == stageSettling && n.epoch <= 1 }

// isFollowed reports whether the namespace's changes are being tracked for a move or a backup.
func (n *namespace) isFollowed() bool { return n.move.GetStage() == stageFollowed }

// clock returns the namespace's clock in milliseconds (M2).
func (n *namespace) clock(m *Machine) uint64 { return m.Clock() + uint64(n.clockAhead) }

// momentOf converts a time from the namespace's clock to the shard clock. Calendar times are returned unchanged.
func (n *namespace) momentOf(atMS uint64) uint64 {
	if atMS >= calendar {
		return atMS
	}
	return uint64(max(int64(atMS)-n.clockAhead, 0))
}

// setMove records the state of a namespace's move. nil means that it is not moving.
func (m *Machine) setMove(ns *namespace, move *internalv1.NamespaceMove) {
	switch {
	case ns.move == nil && move != nil:
		m.shard.Moving++
		m.shard.Moved = true
	case ns.move != nil && move == nil:
		m.shard.Moving--
	}
	ns.move = move
	m.namespaces.touch(ns)
}

// moveNamespace applies one step of a move.
func (m *Machine) moveNamespace(b Batch, c *internalv1.Command, req *internalv1.MoveNamespace) (proto.Message, error) {
	id := tenancy.NamespaceID(c.GetNamespaceId())
	if id == shardRows {
		return nil, &mvcc.InvalidError{Field: "namespace_id", Message: "must be set"}
	}
	if m.predatesMoves() { // a new shard is briefly below this level
		return &internalv1.MoveNamespaceResponse{NotYet: true}, nil
	}
	if err := checkRows(req); err != nil {
		return nil, err
	}

	ns, err := m.namespaces.get(b, id)
	if err != nil {
		return nil, err
	}
	if c.GetEpoch() < ns.epoch {
		return nil, &WrongEpochError{Epoch: ns.epoch}
	}

	step := moveStep{m: m, b: b, ns: ns, epoch: c.GetEpoch(), req: req, response: &internalv1.MoveNamespaceResponse{}}
	switch req.GetStep() {
	case stepFollow, stepLeave, stepStay, stepReceive, stepArrive, stepSettle:
		err = step.advance(req.GetStep())
	case internalv1.MoveStep_MOVE_STEP_SLEEP, internalv1.MoveStep_MOVE_STEP_WAKE:
		err = step.sleepOrWake(req.GetStep() == internalv1.MoveStep_MOVE_STEP_SLEEP)
	case internalv1.MoveStep_MOVE_STEP_RECONCILE:
		err = step.reconcile()
	case internalv1.MoveStep_MOVE_STEP_INVALIDATE:
		err = step.invalidate()
	case internalv1.MoveStep_MOVE_STEP_UNSPECIFIED:
		err = &mvcc.InvalidError{Field: "step", Message: "must be set"}
	}
	return step.response, err
}

type moveStep struct {
	m        *Machine
	b        Batch
	ns       *namespace
	epoch    uint64
	req      *internalv1.MoveNamespace
	response *internalv1.MoveNamespaceResponse
	// to is the stage that the step's transition leads to.
	to stage
}

// enter advances the move to the transition's stage, and sets the namespace's epoch to that of the current step.
func (s *moveStep) enter(move *internalv1.NamespaceMove) {
	move.Stage = s.to
	s.ns.epoch, s.ns.notified = s.epoch, false
	s.m.setMove(s.ns, move)
}

func (s *moveStep) storeEpoch() error {
	s.ns.epoch = s.epoch
	s.m.namespaces.touch(s.ns)
	return nil
}

func (s *moveStep) follow() error {
	s.enter(&internalv1.NamespaceMove{WithoutLeases: s.req.GetWithoutLeases()})
	return nil
}

func (s *moveStep) reportCounters() error {
	s.response.State = StateProto(s.ns.state)
	s.response.State.Leases = s.ns.leases
	return nil
}

func (s *moveStep) leave() error {
	// Record the storage usage up to now before the namespace leaves. The target may have started to record usage later than this
	// shard, and would then not count all of the time since the last update.
	if err := s.m.accountUntilNow(s.m.noting(s.b), s.ns, s.ns.state.LiveBytes); err != nil {
		return err
	}
	s.enter(&internalv1.NamespaceMove{Changes: s.ns.move.GetChanges(), ClockMs: s.ns.clock(s.m)})
	if err := s.m.restLeases(s.b, s.ns.id); err != nil {
		return err
	}
	return s.reportCounters()
}

// unfollow stops tracking changes.
func (s *moveStep) unfollow() error {
	if id := s.req.GetBackup(); id != 0 {
		s.ns.backups = append(slices.Clone(s.ns.backups[max(len(s.ns.backups)+1-backupsMax, 0):]), id)
	}
	s.enter(&internalv1.NamespaceMove{})
	return nil
}

// undoLeave makes the source serve the namespace again. It first pauses the timers, because their times on the shard clock change.
func (s *moveStep) undoLeave() (err error) {
	if s.response.More, err = s.restTimers(); err != nil || s.response.GetMore() {
		return err
	}
	return s.startClock()
}

// resume starts the clock of a namespace that has arrived. Its timers are left to the next SETTLE step.
func (s *moveStep) resume() error {
	s.response.More = true
	return s.startClock()
}

// startClock lets the namespace's clock continue from where LEAVE has stopped it.
func (s *moveStep) startClock() error {
	s.ns.clockAhead = int64(s.ns.move.GetClockMs() - s.m.Clock())
	s.enter(&internalv1.NamespaceMove{})
	return s.m.resumeLeases(s.b, s.ns)
}

func (s *moveStep) receive() error {
	if s.response.To = s.ns.move.GetPlace(); !bytes.Equal(s.req.GetFrom(), s.response.GetTo()) || len(s.req.GetTo()) == 0 {
		return nil
	}
	if err := s.take(); err != nil {
		return err
	}
	s.response.To = s.req.GetTo()
	s.ns.move.Place = s.req.GetTo()
	s.m.namespaces.touch(s.ns)
	return nil
}

// open prepares the target shard to receive the namespace, and stores the first part if the step has one.
func (s *moveStep) open() error {
	if s.ns.drop != nil {
		if err := s.b.ReopenNamespace(s.ns.id); err != nil {
			return fmt.Errorf("take a namespace back: %w", err)
		}
	}
	s.ns.drop = nil
	// Reset the limits, so that they are the same as on a replica that has restarted since the old copy was dropped (R4).
	s.ns.limits, s.ns.messagesMax = mvcc.Quota{}, 0
	s.enter(&internalv1.NamespaceMove{})
	s.ns.notified = true // an incoming namespace has no watches to notify
	return s.receive()
}

func (s *moveStep) arrive() error {
	switch {
	case !bytes.Equal(s.req.GetFrom(), s.ns.move.GetPlace()):
		// The last part does not start where the stored parts end, because another mover has sent parts in the meantime.
		s.response.To = s.ns.move.GetPlace()
		return nil
	case s.req.GetState() == nil:
		return &mvcc.InvalidError{Field: "state", Message: "must be set"}
	}

	if err := s.take(); err != nil {
		return err
	}
	state := s.req.GetState()
	// This shard may have evicted responses while they arrived. Rows for evicted responses are not part of a backup.
	hasEvicted := s.ns.evictedUntilMS != 0 || state.GetEvictedUntilMs() != 0 && state.GetMove().GetStage() == stageLeft
	s.ns.restore(state)
	s.ns.evictedUntilMS = 0
	s.ns.written = s.ns.state.Revision
	s.ns.clockAhead = int64(state.GetMove().GetClockMs() - s.m.Clock())
	move := &internalv1.NamespaceMove{}
	if s.to == stageArrived {
		move.ClockMs = state.GetMove().GetClockMs()
	}
	s.enter(move)
	s.response.Arrived = true
	if state.GetMove().GetStage() == stageLeft { // a backup may be restored for another tenant
		if err := s.m.learnTenant(s.b, s.ns, TenantKey(state.GetTenant())); err != nil {
			return err
		}
	}
	if hasEvicted {
		if err := s.m.alone(s.b, s.ns).keepEvictedUntil(s.ns.clock(s.m) + groupKeptMS); err != nil {
			return err
		}
	}
	resume := s.m.resumeLeases
	// If the counters do not come from a LEAVE step, the namespace was restored from a backup. Its leases then get their full
	// TTLs, which gives their holders time to reconnect.
	if state.GetMove().GetStage() != stageLeft {
		resume = s.m.renewLeases
	}

	if err := resume(s.b, s.ns); err != nil {
		return err
	}
	if err := s.m.alone(s.b, s.ns).resumeTTLs(); err != nil { // they may have been paused when the backup was taken
		return err
	}
	if state.GetMove().GetStage() != stageLeft { // a backup may contain rows that were purged before its counters were read
		s.ns.state.History, s.ns.shortenedMS = mvcc.HistoryCount{}, 0
	}
	if s.ns.state.PurgedRevision != s.ns.state.CompactRevision || s.ns.state.History.Pending() {
		return s.m.listPurge(s.b, s.ns.id)
	}
	return nil
}

// settle applies the SETTLE step, which finishes a move. It reactivates the namespace's paused timers, and deletes the changes
// that were tracked for the move. Each step handles a limited number of rows, and the move ends when none are left.
func (s *moveStep) settle() error {
	s.ns.epoch = s.epoch
	s.m.namespaces.touch(s.ns)
	budget := max(int(s.req.GetRowsMax()), 1)
	timers, err := keysIn(s.b, TableTimers, s.ns.id, nil, nil, budget)
	if err != nil {
		return err
	}
	for _, key := range timers {
		if s.m.backgroundDone() {
			s.response.More = true
			return nil
		}
		if err := s.activateTimer(key); err != nil {
			return err
		}
	}

	changes, err := s.takeRows(TableChanges, budget-len(timers))
	if err != nil {
		return err
	}
	if s.response.More = len(timers)+len(changes) == budget; !s.response.GetMore() {
		s.m.setMove(s.ns, nil)
	}
	return nil
}

// activateTimer moves a paused timer to the shard's table.
func (s *moveStep) activateTimer(key []byte) error {
	if len(key) < restingTimerNameAt {
		return errBadTimer
	}
	s.m.meter.Write(len(key))
	s.m.countIndexRow(key)
	if err := s.b.DeleteRow(TableTimers, s.ns.id, key); err != nil {
		return fmt.Errorf("activate a timer: %w", err)
	}
	t := timerOf(key)
	if err := s.m.alone(s.b, s.ns).setTimer(t); err != nil || s.m.predatesCompleteSetBack() {
		return err
	}
	// No sweep sees a paused timer. The slack allows for the usual skew between the source and the target.
	return s.m.correctSchedule(s.b, s.ns.id, t.procedure, t.name, timeSlackMS)
}

// takeRows deletes at most the given number of the namespace's rows from the start of a table, and returns their keys.
func (s *moveStep) takeRows(table Table, most int) (keys [][]byte, err error) {
	if keys, err = keysIn(s.b, table, s.ns.id, nil, nil, most); err != nil {
		return nil, err
	}
	for _, key := range keys {
		s.m.meter.Write(len(key))
		if err := s.b.DeleteRow(table, s.ns.id, key); err != nil {
			return nil, fmt.Errorf("clean up after a move: %w", err)
		}
	}
	return keys, nil
}
