package placement

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// moverEvery is how often the mover polls the catalog for pending moves. It also polls as soon as a move has succeeded.
	moverEvery = 500 * time.Millisecond
	// movesAtOnce limits the namespaces that move concurrently.
	movesAtOnce = 2
	// partBytes is the size of one part of the copy. Applying a part delays the target shard's other writes by a few
	// milliseconds.
	partBytes = 256 << 10
	// saveProgressEvery is how often the numbers of copied keys and rows are saved in the catalog.
	saveProgressEvery = 2 * time.Second
	// lastPartBytes is the size of the parts that are copied during the cutover to the target shard. These parts are larger
	// than usual, because the namespace's requests are blocked until the copy is complete.
	lastPartBytes = 3 << 20
	// The cutover begins once the target has caught up with the source and copying the last part took less than caughtUpWithin.
	// Each time that copying the last part takes longer than that, the threshold is raised, because a busy shard or a slow
	// network might otherwise never meet it. See raisedThreshold.
	caughtUpWithin    = 50 * time.Millisecond
	caughtUpIncrement = 5 * time.Millisecond
	// pauseMax is how long the cutover may block requests before the move is aborted.
	pauseMax = 2 * time.Second
	// moveRetryMax is the maximum delay before a failed move is retried.
	moveRetryMax = time.Minute
	// stepTimeout limits one step on a shard.
	stepTimeout = 10 * time.Second
)

// Moves manages the records of namespace moves, and sends their steps to the shards. It is implemented by the catalog.
type Moves interface {
	Moves(ctx context.Context) ([]namespaces.Move, error)
	KeepMove(ctx context.Context, m *namespaces.Move) error
	PrepareMove(ctx context.Context, m *namespaces.Move) (finish func(context.Context) error, err error)
	GiveMoveUp(ctx context.Context, m *namespaces.Move, reason string) error
	LetStay(ctx context.Context, m *namespaces.Move, rowsMax uint32) error
	EndMove(ctx context.Context, m *namespaces.Move, text string) error
	TakeMoveStep(ctx context.Context, at namespaces.Route, step *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error)
	Export(ctx context.Context, at namespaces.Route, req *internalv1.ExportNamespace) (*internalv1.ExportNamespaceResponse, error)
	DropMoved(ctx context.Context, at namespaces.Route, rowsMax uint32) (more bool, err error)

	Removals(ctx context.Context) ([]namespaces.Removal, error)
	EmptyShard(ctx context.Context, id shards.ShardID, after string, most int) (next string, err error)
	DropShard(ctx context.Context, id shards.ShardID) (done bool, err error)

	Records(ctx context.Context) (*cluster.Records, error)
	FindNamespace(ctx context.Context, id tenancy.NamespaceID) (tenant tenancy.TenantID, name string, err error)
	BeginMove(ctx context.Context, tenant tenancy.TenantID, name string, to shards.ShardID, reason string) error
}

// Mover moves namespaces between shards while they are in use. It runs on the system shard's leader.
//
// # Steps
//
// Each step is a catalog transaction, or a command in the Raft log of the source or the target shard (shards/machine/move.go).
// Let e be the namespace's epoch when the move begins. Commands carry an epoch, and a shard rejects those below its own.
//
//  1. BeginMove creates a move record in the state COPYING. The catalog's route is still (source, e).
//  2. FOLLOW, on the source at e, starts tracking the namespace's changes, and stops purging its history.
//  3. The mover exports parts from the source: first the existing data, then the changes. RECEIVE, on the target at e+1, stores
//     each part together with the export position after it. The target does not serve the namespace yet.
//  4. LEAVE, on the source at e+1, stops serving the namespace and stops its clock. This begins the cutover.
//  5. The mover copies the rest. ARRIVE, on the target at e+1, stores the last part with the namespace's counters and clock.
//  6. One catalog transaction sets the route to (target, e+1) and the record to MOVED. This is the commit point.
//  7. SETTLE activates the timers on the target. The mover then drops the source's copy, and deletes the record.
//
// Until step 6, the move can be aborted by a transaction that sets the route to (source, e+3) and the record to GIVEN_UP. STAY
// (e+2) and SETTLE (e+3) then reactivate the source, and the target's copy is dropped (e+2). If the source has not left, a client's
// write at e+3 can arrive before STAY, and then takes its place. shards/machine/move_stage.go has the state table.
//
// # Requests during a move
//
// In steps 1 to 3, the source serves everything as usual, but delays writes if they are faster than the copy
// (shards/host/move_throttle.go). In steps 4 and 5, it rejects requests with a WrongEpochError, which changes nothing. From step 6
// on, the target serves them, and the source keeps rejecting those that use the old route.
//
//   - A write that precedes LEAVE in the source's log is applied there and copied. A later one is rejected. The gateway then
//     rereads the route and retries until the request's deadline (Executor.follow in gateway/pipeline/route).
//   - A read is rejected and retried in the same way. A linearizable read on the source cannot miss a write on the target: that
//     write was acknowledged after LEAVE was committed, so the read sees LEAVE and is rejected. A serializable read may still be
//     served by a source replica that has not applied LEAVE, and is stale as on any lagging replica. A target replica that has
//     not applied ARRIVE rejects reads, so a partial copy is never visible.
//   - A watch is ended by the source replica when it applies LEAVE. The gateway finds the new shard, and resumes the watch at
//     the first revision that it has not delivered (gateway/pipeline/watching). The history is copied with its revisions, so no event
//     is skipped or repeated. A watch that is cut off in the middle of a revision cannot be resumed this way. It is canceled
//     with the revision from which the client must restart it (watch.Answer.Lost).
//   - A lease is granted, renewed and revoked by writes. Its deadline is stored by the namespace's clock, which stands still
//     from LEAVE until STAY, or until the target gets its first write or SETTLE, both of which follow step 6. The lease cannot
//     expire in that time, and continues with the time that it had left.
//
// # No acknowledged write is lost or applied twice
//
//  1. At most one shard accepts writes. Gateways learn of the target only in step 6, which follows LEAVE. After LEAVE, the source
//     accepts writes again only after STAY, which follows an abort. Commit and abort are both a compare-and-set on the record
//     in the state COPYING, so at most one of them succeeds.
//  2. The target has every write that the source applied. It accepts a part only if the part begins at its stored position, so
//     parts are neither skipped nor repeated. ARRIVE needs the final counters, which an export returns only if it sees LEAVE and
//     has reached the end of the changes. No write follows LEAVE.
//  3. A copy is dropped only after the catalog has decided for the other one. An aborted target has never served a request.
//  4. The move copies stored rows, and does not execute commands again. A write that the gateway reroutes was rejected, so it
//     was not applied. If an attempt's outcome is unknown, a retry is recognized by its request ID, because the stored responses
//     move with the namespace. If the retries end with a WrongEpochError, the caller gets the unknown outcome rather than a
//     claim that nothing was applied (Executor.finish).
//
// # The mover can crash at any step
//
// All progress is stored in the move record and on the two shards. The next mover reads the record, and for COPYING starts again
// at step 2. Repeating a step has no effect (M1 in shards/machine/move.go), and the responses show how far the move has come:
// FOLLOW fails with the epoch e+1 if the source has left, and RECEIVE returns the target's position, or that it has everything.
// For MOVED and GIVEN_UP, only the cleanup remains, and the record is deleted last.
//
// A deposed mover that is still running is harmless too. Each of its steps either repeats a step that was already applied, or is
// rejected for its epoch because the shard has seen the abort or a later move. A late LEAVE that precedes STAY is undone by STAY.
//
// A crash can only cost availability. If it happens during the cutover, requests stay blocked until the next mover commits or
// aborts the move. pauseMax limits only one mover's attempt at the cutover, so it does not limit the time until the next mover
// takes over.
type Mover struct {
	self    string
	leaders Leaders
	moves   Moves
	log     *slog.Logger
	now     func() time.Time

	// mu guards the tries map and its values.
	mu    sync.Mutex
	tries map[tenancy.NamespaceID]*tries

	// A signal on nudged makes Run look for work immediately.
	nudged chan struct{}

	removals removals
	relief   relief
}

// tries is the retry state of one move.
type tries struct {
	going    bool
	failures int
	again    time.Time // the earliest time for the next attempt
	last     time.Time // when the last attempt began
}

// NewMover returns the mover for the node with the given ID. It also moves namespaces off hot shards if loads is not nil and moves
// is a *catalog.Catalog.
func NewMover(self string, leaders Leaders, moves Moves, loads *Loads, now func() time.Time, log *slog.Logger) *Mover {
	m := &Mover{
		self: self, leaders: leaders, moves: moves, now: now, log: log,
		tries: make(map[tenancy.NamespaceID]*tries), nudged: make(chan struct{}, 1),
	}
	if cat, ok := moves.(*catalog.Catalog); ok && loads != nil {
		m.relief.steering = NewSteering(cat, loads, now)
	}
	return m
}

// Run carries out moves whenever this node leads the system shard, until ctx is done.
func (m *Mover) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	for ctx.Err() == nil {
		if m.leads() {
			moves, err := bounded(ctx, m.moves.Moves)
			if err != nil {
				m.log.Debug("cannot list namespace moves", "err", err)
			}
			moves = slices.DeleteFunc(moves, m.isBackup)
			for _, move := range m.next(moves) {
				workers.Go(func() { m.work(ctx, &move) })
			}
			if err == nil {
				m.empty(ctx, moves)
				m.relieve(ctx)
			}
		}

		pacing.Sleep(ctx, reaperPause) // pause to let other writes to the system shard through
		select {
		case <-ctx.Done():
		case <-m.nudged:
		case <-time.After(moverEvery):
		}
	}
	return nil
}

// nudge wakes Run to look for more work. A small namespace moves in a fraction of moverEvery, so polling alone would be slow.
func (m *Mover) nudge() {
	select {
	case m.nudged <- struct{}{}:
	default:
	}
}

// isBackup reports whether a move record belongs to a namespace backup that is still in progress. Backups use move records too,
// but their client drives them, so the mover leaves them alone until they time out.
func (m *Mover) isBackup(move namespaces.Move) bool {
	copying := move.Record.GetState() == internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_COPYING
	return copying && move.Record.GetToShardId() == 0 && !move.TimedOut(m.now())
}

func (m *Mover) leads() bool {
	leader, _ := m.leaders.Leader(shards.SystemShard)
	return leader == m.self
}

// next chooses the moves to work on now. It prefers the moves whose last attempt is the oldest, so that a move whose shard has no
// quorum does not starve the others.
func (m *Mover) next(moves []namespaces.Move) []namespaces.Move {
	m.mu.Lock()
	defer m.mu.Unlock()
	known, going := make(map[tenancy.NamespaceID]*tries, len(moves)), 0
	var ready []namespaces.Move
	for _, move := range moves {
		t := m.tries[move.Namespace]
		if t == nil {
			t = &tries{}
		}
		known[move.Namespace] = t
		switch {
		case t.going:
			going++
		case !time.Now().Before(t.again):
			ready = append(ready, move)
		}
	}

	// A worker may still be running after its move record was deleted. It still counts toward the concurrency limit.
	for id, t := range m.tries {
		if t.going && known[id] == nil {
			known[id] = t
			going++
		}
	}

	m.tries = known
	slices.SortStableFunc(ready, func(a, b namespaces.Move) int { return known[a.Namespace].last.Compare(known[b.Namespace].last) })
	ready = ready[:min(len(ready), max(movesAtOnce-going, 0))]
	for _, move := range ready {
		known[move.Namespace].going, known[move.Namespace].last = true, time.Now()
	}
	return ready
}

// tried records the result of an attempt, and backs off after a failure.
func (m *Mover) tried(id tenancy.NamespaceID, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.tries[id]
	if t == nil {
		return
	}
	t.going = false
	if err == nil {
		t.failures = 0
		return
	}
	t.again = time.Now().Add(pacing.Backoff{First: moverEvery, Max: moveRetryMax}.Delay(t.failures))
	t.failures++
}

// work advances a move until it is finished or a step fails.
func (m *Mover) work(ctx context.Context, move *namespaces.Move) {
	w := &moving{Mover: m, Move: move}
	var err error
	defer func() {
		if m.tried(move.Namespace, err); err == nil && move.Record.GetState() == internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_MOVED {
			m.nudge()
		}
	}()
	if move.Record.GetState() == internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_COPYING {
		if err = w.copy(ctx); err != nil && ctx.Err() == nil && m.leads() && !errors.Is(err, namespaces.ErrMoveOver) {
			m.log.Info("namespace move is not making progress", "namespace_id", uint64(move.Namespace), "err", err)
			err = w.handleFailure(ctx, err)
		}
	}
	if err == nil {
		err = w.tidy(ctx)
	}
	if err != nil {
		m.log.Debug("retrying a namespace move", "namespace_id", uint64(move.Namespace), "err", err)
	}
}

// tidy cleans up after a move that was committed or aborted.
func (w *moving) tidy(ctx context.Context) error {
	switch w.Record.GetState() {
	case internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_MOVED:
		return w.tidyMoved(ctx)
	case internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_GIVEN_UP:
		return w.tidyGivenUp(ctx)
	case internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_UNSPECIFIED, internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_COPYING:
	}
	return nil
}

// moving is the state of one attempt at a move.
type moving struct {
	*Mover
	*namespaces.Move
	// left is set once the source shard has stopped serving the namespace.
	left   bool
	keptAt time.Time
}

// from returns the route to the source shard, and moving.to returns the route to the target shard. The route's epoch is the
// move's initial epoch plus the given offset.
func (w *moving) from(more uint64) namespaces.Route {
	return namespaces.Route{Namespace: w.Namespace, Shard: shards.ShardID(w.Record.GetFromShardId()), Epoch: w.Record.GetEpoch() + more}
}

func (w *moving) to(more uint64) namespaces.Route {
	return namespaces.Route{Namespace: w.Namespace, Shard: shards.ShardID(w.Record.GetToShardId()), Epoch: w.Record.GetEpoch() + more}
}

func (w *moving) step(ctx context.Context, at namespaces.Route, step *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return w.moves.TakeMoveStep(ctx, at, step)
}

// drop deletes the namespace's data from the shard in the given route. That shard must not be serving the namespace.
func (w *moving) drop(ctx context.Context, at namespaces.Route) error {
	for at.Shard != 0 { // a restore has no source shard, and a backup has no target shard
		more, err := bounded(ctx, func(ctx context.Context) (bool, error) { return w.moves.DropMoved(ctx, at, sliceRows) })
		if err != nil || !more {
			return err
		}
		pacing.Sleep(ctx, reaperPause)
	}
	return nil
}

// copy copies the namespace while the source still serves it, and performs the cutover once little remains.
func (w *moving) copy(ctx context.Context) error {
	// A backup gets here only after it has timed out. A second check could disagree if its deadline was too far in the future.
	if w.Record.GetToShardId() == 0 || w.TimedOut(w.now()) {
		return errMoveTime
	}
	if err := w.follow(ctx); err != nil {
		return err
	}

	place, arrived, err := w.open(ctx)
	if err != nil {
		return err
	}
	for nearly := caughtUpWithin; !w.left && !arrived; {
		began := time.Now()
		part, _, err := w.part(ctx, &place, partBytes)
		if err != nil {
			return err
		}
		if !part.GetMore() {
			if time.Since(began) < nearly {
				break
			}
			nearly = raisedThreshold(nearly)
		} else if !part.GetCopied() {
			pacing.Sleep(ctx, time.Since(began)/2) // pause to let the shards apply other writes
		}
		if err := w.keep(ctx, part); err != nil {
			return err
		}
	}
	return w.change(ctx, place, arrived)
}

// raisedThreshold raises the cutover threshold quickly while the cutover would still fit into pauseMax. Beyond that, it is better to
// wait for a slow period to end than to attempt a cutover that is likely to abort the move.
func raisedThreshold(threshold time.Duration) time.Duration {
	if threshold < pauseMax/3 {
		return threshold + threshold/8
	}
	return threshold + caughtUpIncrement
}

var errMoveTime = errors.New("the move timed out")

// follow makes the source shard track the namespace's changes. If an earlier attempt has already begun the cutover, it sets
// w.left instead.
func (w *moving) follow(ctx context.Context) error {
	_, err := w.step(ctx, w.from(0), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
	if late, ok := errors.AsType[*machine.WrongEpochError](err); ok && late.Epoch == w.Record.GetEpoch()+1 {
		w.left = true
		return nil
	}
	return err
}

// open prepares the target to receive the namespace. It returns the export position that the target has reached, and whether the
// target already has the whole namespace.
func (w *moving) open(ctx context.Context) (place []byte, arrived bool, err error) {
	receive := &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE}
	opened, err := w.step(ctx, w.to(1), receive)
	if mvcc.IsRefusal(err) && !w.left { // the target may hold data from an earlier move
		if err := w.drop(ctx, w.to(0)); err != nil {
			return nil, false, err
		}
		opened, err = w.step(ctx, w.to(1), receive)
	}
	return opened.GetTo(), opened.GetArrived(), err
}

// part copies the next part of the namespace to the target, and reports whether the target now has all of it.
func (w *moving) part(ctx context.Context, place *[]byte, bytesMax uint32) (part *internalv1.ExportNamespaceResponse, arrived bool, err error) {
	part, err = bounded(ctx, func(ctx context.Context) (*internalv1.ExportNamespaceResponse, error) {
		return w.moves.Export(ctx, w.from(0), &internalv1.ExportNamespace{From: *place, BytesMax: bytesMax})
	})
	if err != nil {
		return nil, false, err
	}
	received := &internalv1.MoveNamespace{
		Step: internalv1.MoveStep_MOVE_STEP_RECEIVE, From: *place, To: part.GetTo(), Rows: part.GetRows(), Answers: part.GetAnswers(),
	}
	if part.GetState() != nil {
		received.Step, received.State = internalv1.MoveStep_MOVE_STEP_ARRIVE, part.GetState()
	}
	answer, err := w.step(ctx, w.to(1), received)
	if err != nil {
		return nil, false, err
	}
	*place = answer.GetTo() // another mover may have copied further
	return part, answer.GetArrived(), nil
}

// keep saves the move's progress in the catalog, at most once per saveProgressEvery. It fails if the move has timed out, or has
// already been committed or aborted.
func (w *moving) keep(ctx context.Context, part *internalv1.ExportNamespaceResponse) error {
	w.Record.RowsDone += uint64(len(part.GetRows()))
	if time.Since(w.keptAt) < saveProgressEvery {
		return nil
	}
	if w.TimedOut(w.now()) {
		return errMoveTime
	}
	w.keptAt = time.Now()
	w.Record.KeysDone, w.Record.Keys = part.GetKeysDone(), part.GetKeys()
	return withTimeout(ctx, func(ctx context.Context) error { return w.moves.KeepMove(ctx, w.Move) })
}

// change performs the cutover to the target. Requests are blocked from LEAVE until the new route is committed.
func (w *moving) change(ctx context.Context, place []byte, arrived bool) error {
	finish, err := bounded(ctx, func(ctx context.Context) (func(context.Context) error, error) {
		return w.moves.PrepareMove(ctx, w.Move)
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeoutCause(ctx, pauseMax, errPause)
	defer cancel()
	began := time.Now()
	// LEAVE is repeated after an earlier attempt, because only its success proves that the source has stopped serving.
	if _, err := w.step(ctx, w.from(1), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE}); err != nil {
		return err
	}
	w.left = true

	for !arrived {
		if _, arrived, err = w.part(ctx, &place, lastPartBytes); err != nil {
			return err
		}
	}

	if err := finish(ctx); err != nil {
		return fmt.Errorf("record the new location of namespace %d: %w", w.Namespace, err)
	}
	w.log.Info("a namespace has moved", "namespace_id", uint64(w.Namespace), "shard_id", w.Record.GetToShardId(), "pause", time.Since(began))
	return nil
}

var errPause = errors.New("its callers would have waited for too long")

// handleFailure aborts a failed move if it is blocking requests or cannot succeed. Otherwise it returns the error, and the move
// is retried.
func (w *moving) handleFailure(ctx context.Context, failed error) error {
	if !w.left && !mvcc.IsRefusal(failed) && !errors.Is(failed, errMoveTime) {
		return failed
	}
	return withTimeout(ctx, func(ctx context.Context) error { return w.moves.GiveMoveUp(ctx, w.Move, failed.Error()) })
}

// tidyMoved cleans up after a committed move. It activates the namespace's timers on the target shard (the SETTLE step), deletes
// the source's copy, and deletes the move record.
func (w *moving) tidyMoved(ctx context.Context) error {
	for more := true; more; {
		done, err := w.step(ctx, w.to(1), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_SETTLE, RowsMax: sliceRows})
		if err != nil {
			return err
		}
		more = done.GetMore()
	}
	if err := w.drop(ctx, w.from(1)); err != nil {
		return err
	}
	if w.ByRecovery() {
		return w.end(ctx, fmt.Sprintf("routed %s to shard %d", w.Name(), w.Record.GetToShardId()))
	}
	if w.Record.GetFromShardId() == 0 {
		return w.end(ctx, fmt.Sprintf("restored %s on shard %d", w.Name(), w.Record.GetToShardId()))
	}
	return w.end(ctx, fmt.Sprintf("moved %s from shard %d to shard %d", w.Name(), w.Record.GetFromShardId(), w.Record.GetToShardId()))
}

// tidyGivenUp cleans up after an aborted move. It reactivates the source, deletes the target's copy, and deletes the move record.
func (w *moving) tidyGivenUp(ctx context.Context) error {
	if err := withTimeout(ctx, func(ctx context.Context) error { return w.moves.LetStay(ctx, w.Move, sliceRows) }); err != nil {
		return err
	}
	if err := w.drop(ctx, w.to(2)); err != nil {
		return err
	}
	if w.ByRecovery() {
		return w.end(ctx, fmt.Sprintf("routed %s to shard %d", w.Name(), w.Record.GetFromShardId()))
	}
	if w.Record.GetToShardId() == 0 {
		return w.end(ctx, fmt.Sprintf("ended a backup of %s", w.Name()))
	}
	return w.end(ctx, fmt.Sprintf("left %s on shard %d, it does not move to shard %d", w.Name(), w.Record.GetFromShardId(), w.Record.GetToShardId()))
}

func (w *moving) end(ctx context.Context, what string) error {
	if reason := w.Record.GetReason(); reason != "" {
		what += ": " + reason
	}
	return withTimeout(ctx, func(ctx context.Context) error { return w.moves.EndMove(ctx, w.Move, what) })
}
