package placement

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/catalog"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// moverEvery is how often the mover looks for moves, besides whenever one has succeeded.
	moverEvery = 500 * time.Millisecond
	// movesAtOnce is how many namespaces move at a time.
	movesAtOnce = 2
	// partBytes is how large a part of a namespace is that goes from one shard to the other: others' writes
	// wait for it some milliseconds.
	partBytes = 256 << 10
	// keptEvery is how often it is written down how many keys were copied.
	keptEvery = 2 * time.Second
	// lastPartBytes is how large a part may be for which callers wait.
	lastPartBytes = 3 << 20
	// nearlyFor is how long the last part may have taken before the namespace's callers have to wait for the
	// rest, and nearlyMore how much longer after each one that took too long: busy shards never come as close.
	nearlyFor  = 50 * time.Millisecond
	nearlyMore = 5 * time.Millisecond
	// pauseMax is for how long they wait before the move is given up.
	pauseMax = 2 * time.Second
	// triedAgainMax is how long it takes at most until a move is tried again that has failed.
	triedAgainMax = time.Minute
	// stepTimeout bounds one step.
	stepTimeout = 10 * time.Second
)

// Moves are the records of namespaces that move, and the steps that shards take for it; they are the catalog.
type Moves interface {
	Moves(ctx context.Context) ([]catalog.Move, error)
	KeepMove(ctx context.Context, m *catalog.Move) error
	PrepareMove(ctx context.Context, m *catalog.Move) (finish func(context.Context) error, err error)
	GiveMoveUp(ctx context.Context, m *catalog.Move, reason string) error
	LetStay(ctx context.Context, m *catalog.Move, rowsMax uint32) error
	EndMove(ctx context.Context, m *catalog.Move, text string) error
	TakeMoveStep(ctx context.Context, at catalog.Route, step *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error)
	Export(ctx context.Context, at catalog.Route, req *internalv1.ExportNamespace) (*internalv1.ExportNamespaceResponse, error)
	DropMoved(ctx context.Context, at catalog.Route, rowsMax uint32) (more bool, err error)

	Removals(ctx context.Context) ([]catalog.Removal, error)
	EmptyShard(ctx context.Context, id shards.ShardID, after string, most int) (next string, err error)
	DropShard(ctx context.Context, id shards.ShardID) (done bool, err error)

	Records(ctx context.Context) (*catalog.Records, error)
	FindNamespace(ctx context.Context, id tenancy.NamespaceID) (tenant tenancy.TenantID, name string, err error)
	BeginMove(ctx context.Context, tenant tenancy.TenantID, name string, to shards.ShardID, reason string) error
}

// Mover moves live namespaces between shards: see machine.moveNamespace. It runs on the system shard's
// leader. Progress is stored in the catalog and on both shards, so another Mover can resume at any point,
// and two can safely run at once.
type Mover struct {
	self    string
	leaders Leaders
	moves   Moves
	loads   *Loads
	log     *slog.Logger
	now     func() time.Time

	// mu guards what is known of the moves that are worked on, or were.
	mu    sync.Mutex
	tries map[tenancy.NamespaceID]*tries

	// nudged has Run look at once.
	nudged chan struct{}

	removals removals
	relieved time.Time // when it was looked for busy shards last
}

// tries is how a move has gone until now.
type tries struct {
	going    bool
	failures int
	again    time.Time // not before it is the next one made
	last     time.Time // when the last one began
}

// NewMover makes the mover of the node self.
func NewMover(self string, leaders Leaders, moves Moves, loads *Loads, now func() time.Time, log *slog.Logger) *Mover {
	return &Mover{
		self: self, leaders: leaders, moves: moves, loads: loads, now: now, log: log,
		tries: make(map[tenancy.NamespaceID]*tries), nudged: make(chan struct{}, 1),
	}
}

// Run works while this node leads the system shard, until ctx ends.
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
				m.relieve(ctx, moves)
			}
		}
		pause(ctx, reaperPause) // others' writes go before
		select {
		case <-ctx.Done():
		case <-m.nudged:
		case <-time.After(moverEvery):
		}
	}
	return nil
}

// nudge says that there may be more to do. A small namespace moves in a fraction of moverEvery.
func (m *Mover) nudge() {
	select {
	case m.nudged <- struct{}{}:
	default:
	}
}

// isBackup reports whether the move is a backup that its client is still running.
func (m *Mover) isBackup(move catalog.Move) bool {
	copying := move.Record.GetState() == internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_COPYING
	return copying && move.Record.GetToShardId() == 0 && uint64(m.now().UnixMilli()) <= move.Record.GetUntilMs()
}

func (m *Mover) leads() bool {
	leader, _ := m.leaders.Leader(shards.SystemShard)
	return leader == m.self
}

// next chooses the moves to work on now: those that were tried longest ago, so that none whose shard has no quorum keeps
// others back.
func (m *Mover) next(moves []catalog.Move) []catalog.Move {
	m.mu.Lock()
	defer m.mu.Unlock()
	known, going := make(map[tenancy.NamespaceID]*tries, len(moves)), 0
	var ready []catalog.Move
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
	for id, t := range m.tries { // it has ended, and its worker is about to
		if t.going && known[id] == nil {
			known[id] = t
			going++
		}
	}
	m.tries = known
	slices.SortStableFunc(ready, func(a, b catalog.Move) int { return known[a.Namespace].last.Compare(known[b.Namespace].last) })
	ready = ready[:min(len(ready), max(movesAtOnce-going, 0))]
	for _, move := range ready {
		known[move.Namespace].going, known[move.Namespace].last = true, time.Now()
	}
	return ready
}

// tried notes how a try has ended.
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
	t.again = time.Now().Add(min(moverEvery<<min(t.failures, 10), triedAgainMax))
	t.failures++
}

// work takes a move as far as it can.
func (m *Mover) work(ctx context.Context, move *catalog.Move) {
	w := &moving{Mover: m, Move: move}
	var err error
	defer func() {
		if m.tried(move.Namespace, err); err == nil && move.Record.GetState() == internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_MOVED {
			m.nudge()
		}
	}()
	if move.Record.GetState() == internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_COPYING {
		if err = w.copy(ctx); err != nil && ctx.Err() == nil && m.leads() && !errors.Is(err, catalog.ErrMoveOver) {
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

// tidy ends a move that is decided.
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

// moving is one move that is worked on.
type moving struct {
	*Mover
	*catalog.Move
	// left means that the source no longer serves the namespace.
	left   bool
	keptAt time.Time
}

// from and to are the two shards, under an epoch that is later than that of the beginning by more.
func (w *moving) from(more uint64) catalog.Route {
	return catalog.Route{Namespace: w.Namespace, Shard: shards.ShardID(w.Record.GetFromShardId()), Epoch: w.Record.GetEpoch() + more}
}

func (w *moving) to(more uint64) catalog.Route {
	return catalog.Route{Namespace: w.Namespace, Shard: shards.ShardID(w.Record.GetToShardId()), Epoch: w.Record.GetEpoch() + more}
}

func (w *moving) step(ctx context.Context, at catalog.Route, step *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return w.moves.TakeMoveStep(ctx, at, step)
}

// drop removes what a shard has of the namespace that another one serves.
func (w *moving) drop(ctx context.Context, at catalog.Route) error {
	for at.Shard != 0 { // it came from a backup, or went to one
		more, err := bounded(ctx, func(ctx context.Context) (bool, error) { return w.moves.DropMoved(ctx, at, sliceRows) })
		if err != nil || !more {
			return err
		}
		pause(ctx, reaperPause)
	}
	return nil
}

// copy copies the namespace while it is served, and then has its callers wait for the rest.
func (w *moving) copy(ctx context.Context) error {
	if uint64(w.now().UnixMilli()) > w.Record.GetUntilMs() {
		return errMoveTime
	}
	if err := w.follow(ctx); err != nil {
		return err
	}
	place, arrived, err := w.open(ctx)
	if err != nil {
		return err
	}
	for nearly := nearlyFor; !w.left && !arrived; {
		began := time.Now()
		part, _, err := w.part(ctx, &place, partBytes)
		if err != nil {
			return err
		}
		if !part.GetMore() {
			if time.Since(began) < nearly {
				break
			}
			nearly += nearlyMore
		} else if !part.GetCopied() {
			pause(ctx, time.Since(began)/2) // others' writes go before
		}
		if err := w.keep(ctx, part); err != nil {
			return err
		}
	}
	return w.change(ctx, place, arrived)
}

var errMoveTime = errors.New("the move timed out")

// follow has the shard note what changes, unless the namespace has left it already.
func (w *moving) follow(ctx context.Context) error {
	_, err := w.step(ctx, w.from(0), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
	if late, ok := errors.AsType[*machine.WrongEpochError](err); ok && late.Epoch == w.Record.GetEpoch()+1 {
		w.left = true
		return nil
	}
	return err
}

// open has the other shard expect the namespace. It returns where the exports have come to, and whether the shard
// has all of it.
func (w *moving) open(ctx context.Context) (place []byte, arrived bool, err error) {
	receive := &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE}
	opened, err := w.step(ctx, w.to(1), receive)
	if mvcc.IsRefusal(err) && !w.left { // what an earlier move has left there, maybe
		if err := w.drop(ctx, w.to(0)); err != nil {
			return nil, false, err
		}
		opened, err = w.step(ctx, w.to(1), receive)
	}
	return opened.GetTo(), opened.GetArrived(), err
}

// part brings the next part of the namespace to the other shard, and reports whether it was the last one.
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
	*place = answer.GetTo() // another mover may have brought more
	return part, answer.GetArrived(), nil
}

// keep writes down how far the copy is, now and then.
func (w *moving) keep(ctx context.Context, part *internalv1.ExportNamespaceResponse) error {
	if time.Since(w.keptAt) < keptEvery {
		return nil
	}
	if uint64(w.now().UnixMilli()) > w.Record.GetUntilMs() {
		return errMoveTime
	}
	w.keptAt = time.Now()
	w.Record.KeysDone, w.Record.Keys = part.GetKeysDone(), part.GetKeys()
	return inTime(ctx, func(ctx context.Context) error { return w.moves.KeepMove(ctx, w.Move) })
}

// change has the other shard serve the namespace. From the first step on its callers wait.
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
	if !w.left {
		if _, err := w.step(ctx, w.from(1), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE}); err != nil {
			return err
		}
		w.left = true
	}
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

// handleFailure gives a move up that has failed, if its callers wait or if it cannot succeed; else it is tried again.
func (w *moving) handleFailure(ctx context.Context, failed error) error {
	if !w.left && !mvcc.IsRefusal(failed) && !errors.Is(failed, errMoveTime) {
		return failed
	}
	return inTime(ctx, func(ctx context.Context) error { return w.moves.GiveMoveUp(ctx, w.Move, failed.Error()) })
}

// tidyMoved ends a move that is done.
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
	if w.Record.GetFromShardId() == 0 {
		return w.end(ctx, fmt.Sprintf("restored %s on shard %d", w.Name(), w.Record.GetToShardId()))
	}
	return w.end(ctx, fmt.Sprintf("moved %s from shard %d to shard %d", w.Name(), w.Record.GetFromShardId(), w.Record.GetToShardId()))
}

// tidyGivenUp ends a move that was given up.
func (w *moving) tidyGivenUp(ctx context.Context) error {
	if err := inTime(ctx, func(ctx context.Context) error { return w.moves.LetStay(ctx, w.Move, sliceRows) }); err != nil {
		return err
	}
	if err := w.drop(ctx, w.to(2)); err != nil {
		return err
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
	return inTime(ctx, func(ctx context.Context) error { return w.moves.EndMove(ctx, w.Move, what) })
}
