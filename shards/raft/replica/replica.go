// Package replica adapts a shard's state machine and store to the Raft library's on-disk state machine.
package replica

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/statemachine"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/watch"
)

// Listener is notified of the entries that a replica has applied. It is called on the replica's apply goroutine, so it must not
// block. It must not retain the slices.
type Listener interface {
	// Applied delivers the results of one log entry, in the order of its
	// commands, after they became readable.
	Applied(header machine.Header, results []machine.Result)
	// Signaled delivers the signals that wake waiting calls, after the entries that raised them became readable.
	Signaled(signals []machine.Signal)
	// Halted reports that the replica cannot continue. The stored state is intact as of the last batch that was committed.
	Halted(err error)
	// Unsent reports that sending a snapshot to another replica has failed. Raft will send another snapshot later.
	Unsent(err error)
}

// A Replica applies committed entries of one shard to its store.
//
//	R1: the applied index is written in the same batch as the effects. The store has no write-ahead log of its own, so a crash
//	    loses the newest batches. Replaying the Raft log from the applied index then produces the same state again.
//	R2: results and changes are published only after the batch is readable. Watches get the changes before callers get the
//	    results, so a watch that starts after a write was acknowledged does not report that write.
//	R3: Update returns an error only if the replica cannot continue. The batch is discarded, and Update must not be called again.
//
// The entries that dragonboat passes to one call of Update share a batch until it is large, so that the fixed cost of a commit is
// paid once for many commands. An entry with a HashRows command also ends its batch, so that all replicas hash the same state. An
// entry is never split between batches.
type Replica struct {
	shard    *store.Shard
	machine  *machine.Machine
	listener Listener
	recorder *watch.Recorder
	clock    *Clock
	applied  atomic.Uint64
	bytes    atomic.Int64
	events   atomic.Int64
	clockMS  atomic.Uint64
	timeMS   atomic.Uint64
	expiry   atomic.Uint64
	leases   atomic.Int64
	level    atomic.Uint32
	lostUpTo atomic.Uint64
	backlog  atomic.Pointer[machine.Backlog]

	snapshotReader func(io.Reader, <-chan struct{}) io.Reader

	record      atomic.Pointer[internalv1.QuarantineRecord]
	quarantines atomic.Pointer[[]*internalv1.Quarantine]

	// These buffers are reused by each call of Update, which is never called concurrently.
	results []machine.Result
	ends    []int // results[ends[i-1]:ends[i]] belong to entry i
	changes []machine.Change
	signals []machine.Signal
	// histories holds the machine's history hash after each entry.
	histories []uint64
	work      []machine.Work
	meter     batchMeter
	effort    Effort
	// round is the round of the last entry that had one.
	round uint64

	past   past
	hashes hashes
	sizes  Sizes
}

// New creates a replica on top of a shard's store. As the replica applies entries, it advances the given clock and notifies
// the watches in the given hub.
func New(shard *store.Shard, clock *Clock, listener Listener, watches *watch.Hub) *Replica {
	r := &Replica{
		shard: shard, machine: machine.New(), clock: clock,
		listener: listener, recorder: watch.NewRecorder(watches),
	}
	r.machine.SetMonitor(machine.Monitor{Large: r.meter.acquireSlot, Finished: r.meter.finishCommand})
	r.expiry.Store(NoExpiry)
	r.hashes.added = make(chan struct{})
	return r
}

// AppliedIndex is the index of the last entry whose effects are readable.
func (r *Replica) AppliedIndex() uint64 { return r.applied.Load() }

// AppliedBytes returns the total size of the log entries applied since the replica started.
func (r *Replica) AppliedBytes() int64 { return r.bytes.Load() }

// AppliedEvents returns the number of key changes applied since the replica started.
func (r *Replica) AppliedEvents() int64 { return r.events.Load() }

// NoExpiry is the value that NextExpiry returns for a shard that has no leases or timers.
const NoExpiry = math.MaxUint64

// NextExpiry returns the earliest shard clock value, in milliseconds, at which a lease may expire or a timer may be due.
func (r *Replica) NextExpiry() uint64 { return r.expiry.Load() }

// ClockMS is the shard's clock as of the last entry applied, in milliseconds.
func (r *Replica) ClockMS() uint64 { return r.clockMS.Load() }

// TimeMS returns the wall clock time in the last applied entry, as the leader recorded it, in milliseconds since 1970. It
// returns 0 if no entry has been applied.
func (r *Replica) TimeMS() uint64 { return r.timeMS.Load() }

// Leases is the number of leases of the shard.
func (r *Replica) Leases() int64 { return r.leases.Load() }

// Level returns the shard's feature level, or 0 if it was never raised.
func (r *Replica) Level() uint32 { return r.level.Load() }

// LostUpTo returns the floor of the last SkipLost command that has covered the whole shard, or 0.
func (r *Replica) LostUpTo() uint64 { return r.lostUpTo.Load() }

// Backlog returns the shard's pending maintenance work. It is empty until the replica is open.
func (r *Replica) Backlog() machine.Backlog {
	if backlog := r.backlog.Load(); backlog != nil {
		return *backlog
	}
	return machine.Backlog{}
}

// Work returns the number of commands that were applied to each namespace in each batch of the last Update. It may be called
// only on the goroutine that calls Update.
func (r *Replica) Work() []machine.Work { return r.work }

// Sizes returns the sizes of the replica's tenants.
func (r *Replica) Sizes() *Sizes { return &r.sizes }

// noteTime copies the state machine's clocks, next expiry, lease count, feature level, quarantines and backlog to atomic fields,
// so that other goroutines can read them.
func (r *Replica) noteTime() {
	r.clockMS.Store(r.machine.Clock())
	r.timeMS.Store(r.machine.Now())
	expiry, ok := r.machine.NextExpiry()
	if !ok {
		expiry = NoExpiry
	}
	r.expiry.Store(expiry)
	r.leases.Store(int64(r.machine.Leases()))
	r.level.Store(r.machine.ShardLevel())
	r.lostUpTo.Store(r.machine.LostUpTo())
	if !slices.Equal(r.machine.Quarantines(), r.Quarantines()) {
		r.quarantines.Store(new(r.machine.Quarantines()))
	}
	if r.machine.Backlog() != r.Backlog() {
		r.backlog.Store(new(r.machine.Backlog()))
	}
}

// Open implements statemachine.IOnDiskStateMachine.
func (r *Replica) Open(<-chan struct{}) (uint64, error) {
	record, err := r.shard.QuarantineRecord()
	if err != nil {
		return 0, fmt.Errorf("open the replica: %w", err)
	}
	r.record.Store(record)
	return r.load()
}

func (r *Replica) load() (uint64, error) {
	view := r.shard.NewView()
	applied, err := r.machine.Load(view)
	if err := errors.Join(err, view.Close()); err != nil {
		return 0, fmt.Errorf("open the replica: %w", err)
	}
	r.applied.Store(applied)
	r.sizes.reset()
	r.past.begin(applied, r.machine.History())
	r.clock.Observe(0, r.machine.Clock())
	r.noteTime()
	return applied, nil
}

// Update implements statemachine.IOnDiskStateMachine.
func (r *Replica) Update(entries []statemachine.Entry) ([]statemachine.Entry, error) {
	r.work = r.work[:0]
	for rest := entries; len(rest) > 0; rest = rest[len(r.ends):] {
		err := r.apply(rest)
		if _, tooLarge := errors.AsType[*store.TooLargeError](err); tooLarge && len(r.ends) > 0 {
			// An entry from before work was limited may fit only into a batch of its own, as it did on the leader.
			err = r.reapply(rest[:len(r.ends)])
		}
		if err != nil {
			r.listener.Halted(err)
			return nil, err
		}
		r.publish(rest[:len(r.ends)])
	}
	return entries, nil
}

// reapply applies entries whose batch was discarded.
func (r *Replica) reapply(entries []statemachine.Entry) error {
	r.signals = r.machine.TakeSignals(r.signals[:0])
	if _, err := r.load(); err != nil {
		return err
	}
	return r.apply(entries)
}

// publish delivers the changes and results of the entries that were just applied.
func (r *Replica) publish(entries []statemachine.Entry) {
	r.recorder.Publish(r.changes)
	r.signals = r.machine.TakeSignals(r.signals[:0])
	for _, c := range r.changes {
		if c.Dropped {
			r.signals = append(r.signals, machine.Signal{Namespace: c.Namespace})
		}
	}
	r.listener.Signaled(r.signals)
	start := 0
	for i := range entries {
		results := r.results[start:r.ends[i]]
		r.effort = Effort{Commands: r.meter.commands[start:r.ends[i]], UnitTime: r.meter.unitTime, EndedRound: r.machine.EndedRound()}
		start = r.ends[i]
		entries[i].Result = statemachine.Result{Value: uint64(len(results))}
		if len(results) > 0 {
			// The machine has already decoded this header, so decoding cannot fail.
			header, _, _ := machine.DecodeHeader(entries[i].Cmd)
			r.listener.Applied(header, results)
		}
	}
}

// apply applies entries in one batch and commits it. It may stop early, so len(r.ends)
// gives the number of entries that it has applied. It leaves their results in r.results, and their changes in r.changes.
func (r *Replica) apply(entries []statemachine.Entry) (err error) {
	clear(r.results)
	r.results, r.ends, r.changes, r.histories = r.results[:0], r.ends[:0], r.changes[:0], r.histories[:0]
	batch := r.shard.NewBatch()
	r.meter.begin(batch)
	defer r.meter.end()
	defer func() { err = errors.Join(err, batch.Close()) }()
	recorded := r.recorder.Begin(batch)
	size := 0
	var toHash []*internalv1.RowSlice
	for i := 0; i < len(entries) && len(toHash) == 0; i++ {
		first := len(r.results)
		size += len(entries[i].Cmd)
		if err := r.applyQuarantines(recorded, entries[i].Index, entries[i].Cmd); err != nil {
			return err
		}
		if err := r.guard(entries[i].Index, entries[i].Cmd, func() (err error) {
			r.results, err = r.machine.Apply(recorded, entries[i].Index, entries[i].Cmd, r.results)
			return err
		}); err != nil {
			return err
		}
		r.ends = append(r.ends, len(r.results))
		r.histories = append(r.histories, r.machine.History())
		toHash = slicesToHash(r.results[first:])
		if r.startsRound(entries[i].Cmd) || r.meter.full() {
			break
		}
	}

	entries = entries[:len(r.ends)]
	if err := r.guard(r.machine.Applied(), nil, func() (err error) {
		r.changes, err = r.machine.Finish(batch, r.changes)
		return err
	}); err != nil {
		return err
	}
	if err := batch.Commit(); err != nil {
		return fmt.Errorf("commit entries up to %d: %w", r.machine.Applied(), err)
	}

	for _, slice := range toHash {
		r.startHash(slice)
	}
	r.applied.Store(r.machine.Applied())
	r.past.mu.Lock()
	for i := range entries {
		r.past.add(entries[i].Index, r.histories[i])
	}

	r.past.mu.Unlock()
	for i := range entries {
		if header, _, err := machine.DecodeHeader(entries[i].Cmd); err == nil { // Raft's internal entries have no header
			r.clock.Observe(header.Proposer, header.ClockMS)
		}
	}

	r.work = append(r.work, r.machine.Work()...)
	r.sizes.update(r.machine.Sizes())
	r.bytes.Add(int64(size))
	r.events.Add(int64(batch.EventsPut()))
	r.noteTime()
	return nil
}

// startsRound reports whether an entry is the first of its round. Its commands have already waited for an expensive request, so
// their results must not wait for the next entry, which may hold another.
func (r *Replica) startsRound(entry []byte) bool {
	header, _, _ := machine.DecodeHeader(entry) // Raft's internal entries have no header, and so no round
	if header.Round == 0 || header.Round == r.round {
		return false
	}
	r.round = header.Round
	return true
}

// Lookup implements statemachine.IOnDiskStateMachine. It is unused, because the host reads the store directly once Raft has
// confirmed that the replica is up to date.
func (r *Replica) Lookup(any) (any, error) {
	return nil, errors.New("reads go through the host")
}

// Sync implements statemachine.IOnDiskStateMachine. When it returns, the effects of all entries applied so far are durable, so
// those entries may be dropped from the log.
func (r *Replica) Sync() error { return r.shard.Flush() }

// PrepareSnapshot implements statemachine.IOnDiskStateMachine.
func (r *Replica) PrepareSnapshot() (any, error) { return r.shard.Snapshot(), nil }

// SaveSnapshot implements statemachine.IOnDiskStateMachine. It runs concurrently with Update, and writes the state as it was when
// PrepareSnapshot was called.
//
// If SaveSnapshot returns any error other than those that dragonboat defines, dragonboat terminates the process, and with it all
// shards of the node. A failure to send a snapshot affects only the receiving replica, so SaveSnapshot converts every such
// failure to one of dragonboat's errors.
func (r *Replica) SaveSnapshot(prepared any, w io.Writer, stop <-chan struct{}) error {
	snapshot, ok := prepared.(*store.Snapshot)
	if !ok {
		return fmt.Errorf("save a snapshot: unexpected type %T", prepared)
	}
	err := errors.Join(snapshot.WriteTo(w, stop), snapshot.Close())
	switch {
	case err == nil:
		return nil
	case errors.Is(err, store.ErrStopped), errors.Is(err, statemachine.ErrSnapshotStopped):
		return statemachine.ErrSnapshotStopped
	case errors.Is(err, statemachine.ErrSnapshotStreaming): // the receiver has disconnected
		return statemachine.ErrSnapshotStreaming
	default:
		r.listener.Unsent(err)
		return statemachine.ErrSnapshotAborted
	}
}

// ReadSnapshotsThrough wraps the reader of each incoming snapshot. The wrapper may block until stop is closed, and must then return
// store.ErrStopped. Call it before Open.
func (r *Replica) ReadSnapshotsThrough(wrap func(from io.Reader, stop <-chan struct{}) io.Reader) {
	r.snapshotReader = wrap
}

// RecoverFromSnapshot implements statemachine.IOnDiskStateMachine.
func (r *Replica) RecoverFromSnapshot(from io.Reader, stop <-chan struct{}) error {
	if r.snapshotReader != nil {
		from = r.snapshotReader(from, stop)
	}
	err := r.shard.Restore(from, stop)
	if errors.Is(err, store.ErrStopped) {
		return statemachine.ErrSnapshotStopped // the comment on SaveSnapshot explains why this error is used
	}
	if err != nil {
		return fmt.Errorf("recover from a snapshot: %w", err)
	}
	_, err = r.load()
	r.recorder.Restored()
	return err
}

// Close implements statemachine.IOnDiskStateMachine. It leaves the store open, because the store belongs to the node.
func (r *Replica) Close() error { return nil }
