package machine

import (
	"container/list"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// namespacesCachedMax limits the namespaces whose counters are cached, at about 200 bytes each. An idle namespace is evicted, and
// then uses no memory.
const namespacesCachedMax = 32_768

// WrongEpochError rejects a command that was routed with outdated information, because the namespace has moved to another
// shard or was deleted.
type WrongEpochError struct {
	// Epoch is the namespace's epoch on this shard.
	Epoch uint64
	// Deleted is set if the namespace was deleted rather than moved, as far as this shard knows.
	Deleted bool
}

func (e *WrongEpochError) Error() string {
	return fmt.Sprintf("the namespace is at epoch %d here: the route is stale", e.Epoch)
}

// Refusal marks the error as a rejection.
func (e *WrongEpochError) Refusal() {}

// ClientError returns the client-facing error.
func (*WrongEpochError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_SHARD_MOVING, Code: codes.Unavailable,
		Message: "the namespace is moving", Advice: "nothing was applied, try again", RetryAfter: 50 * time.Millisecond,
	}
}

// namespace holds the cached counters of one namespace.
type namespace struct {
	id        tenancy.NamespaceID
	epoch     uint64
	ageBucket uint64
	// tenant is 0 until it is known. See tenant.go.
	tenant TenantKey
	// historySeconds is the history retention in the last command that wrote to the namespace. See noteAge.
	historySeconds uint64
	// wroteMS is when the revision last increased, and markedMS is when noteMoment last recorded a write. backups holds the IDs
	// of recent backups, on which an incremental backup can build.
	wroteMS, markedMS uint64
	backups           []uint64
	leases            uint64 // the number of leases in TableLeases
	state             mvcc.State
	// keyLeases is nil until the namespace gets its first key lease.
	keyLeases *internalv1.KeyLeaseState
	// keepsLeases is set while leases are renewed instead of expiring, because the tenant is still being restored.
	keepsLeases bool
	// triggers is the number of triggers. See triggers.go.
	triggers uint32
	// byteMS is the storage usage in byte-milliseconds during the hour that contains accountedMS, up to that time. See
	// account.go.
	byteMS, accountedMS uint64
	// token is the last fencing token issued.
	token uint64
	// lostUpTo is the result of procedure.Tx.LostUpTo.
	lostUpTo uint64
	// shortenedMS is the time before which history was last compacted ahead of its retention, and exemptBytes is the size of the
	// procedure rows that stored_bytes_max leaves out. reported is the last Size that a flush has returned. See size.go.
	shortenedMS, exemptBytes uint64
	reported                 Size
	// invalidation is the cursor of an unfinished invalidation after lost writes, or empty. See skip_lost.go.
	invalidation []byte
	// limits and messagesMax are the quotas in the last command that could add data. They are remembered for background work,
	// such as schedules, which has no command from the tenant to take them from.
	limits      mvcc.Quota
	messagesMax uint64
	// forgotten is the position up to which the namespace's stored responses have been evicted.
	forgotten forgottenAnswers
	// evictedUntilMS is when the last row of TableEvicted expires, or 0 if there are no rows.
	evictedUntilMS uint64
	// drop is the progress of the namespace's deletion, or nil. A dropped namespace's counters are reset, except for epoch,
	// tenant, forgotten and clockAhead.
	drop *internalv1.NamespaceDrop
	// move is the progress of a move, or nil if the namespace is not moving.
	move *internalv1.NamespaceMove
	// clockAhead is how far the namespace's clock is ahead of the shard clock, in milliseconds.
	clockAhead int64
	// changedIn is the backup mark under which the namespace is listed in TableChanged, or 0 if it is not listed. See mark.go.
	changedIn uint64
	// notified is set once the namespace's watches have been notified that this shard no longer serves it.
	notified bool
	// asleep is set while the namespace sleeps (see sleep.go), and sleeps is the sequence number of its latest sleep. fellAsleep
	// is set from when the namespace falls asleep until its watches have been notified.
	asleep, fellAsleep bool
	sleeps             uint64
	// quarantined is set while the namespace rejects requests after an internal error. See quarantine.go.
	quarantined bool
	// commands and commandBytes count the commands since the counters were last flushed, and their encoded size.
	commands, commandBytes int
	// writtenBytes is what commands have written since the last Size was reported. It is not stored.
	writtenBytes uint64
	// written is the revision at the last flush.
	written mvcc.Revision
	dirty   bool
	lru     *list.Element
}

// DecodeNamespaceState decodes a namespace's row for readers. If the namespace has no row, the caller must use NewState instead.
// It returns a *WrongEpochError if the namespace was dropped, or if this shard does not serve it because of a move. For a
// quarantined namespace, it returns the state together with ErrQuarantined.
func DecodeNamespaceState(row []byte) (state mvcc.State, epoch uint64, err error) {
	var rec internalv1.NamespaceState
	if err := proto.Unmarshal(row, &rec); err != nil {
		return mvcc.State{}, 0, fmt.Errorf("decode a namespace's state: %w", err)
	}
	if rec.GetDrop() != nil || isElsewhere(rec.GetMove()) {
		return mvcc.State{}, 0, &WrongEpochError{Epoch: rec.GetEpoch(), Deleted: rec.GetDrop() != nil && !rec.GetDrop().GetMoved()}
	}
	if rec.GetQuarantined() {
		err = ErrQuarantined
	}
	return StateOf(&rec), rec.GetEpoch(), err
}

// clockOf converts a shard clock value to a namespace's clock, which the stored deadlines of its leases use.
func clockOf(rows Rows, id tenancy.NamespaceID, clockMS uint64) (uint64, error) {
	var rec internalv1.NamespaceState
	if err := readState(rows, id, &rec); err != nil {
		return 0, err
	}
	return clockIn(&rec, clockMS), nil
}

// clockIn is like clockOf, for a namespace whose record was already read.
func clockIn(rec *internalv1.NamespaceState, clockMS uint64) uint64 {
	if rec.GetMove().GetStage() == stageArrived {
		return rec.GetMove().GetClockMs()
	}
	return clockMS + uint64(rec.GetClockAheadMs())
}

// StateOf extracts the mvcc counters from a namespace's record.
func StateOf(rec *internalv1.NamespaceState) mvcc.State {
	return mvcc.State{
		Revision:        mvcc.Revision(rec.GetRevision()),
		CompactRevision: mvcc.Revision(rec.GetCompactRevision()),
		PurgedRevision:  mvcc.Revision(rec.GetPurgedRevision()),
		PurgeCursor:     mvcc.EventPosition{Revision: mvcc.Revision(rec.GetPurgeCursorRevision()), Sub: rec.GetPurgeCursorSub()},
		DeletionsFrom:   mvcc.Revision(rec.GetDeletionsFrom()),
		Keys:            rec.GetKeys(),
		LiveBytes:       rec.GetLiveBytes(),

		BackupRevision:   mvcc.Revision(rec.GetBackupRevision()),
		RestoredRevision: mvcc.Revision(rec.GetRestoredRevision()),

		History: mvcc.HistoryCount{
			Enabled: rec.GetCountsHistory(), Bytes: rec.GetHistoryBytes(), Until: mvcc.Revision(rec.GetUncountedUntil()),
			Next:     mvcc.EventPosition{Revision: mvcc.Revision(rec.GetUncountedRevision()), Sub: rec.GetUncountedSub()},
			KeyBytes: rec.GetKeyBytes(),
		},
	}
}

// StateProto returns a record that contains only the mvcc counters.
func StateProto(state mvcc.State) *internalv1.NamespaceState {
	return &internalv1.NamespaceState{
		Revision:        uint64(state.Revision),
		CompactRevision: uint64(state.CompactRevision),
		PurgedRevision:  uint64(state.PurgedRevision),
		DeletionsFrom:   uint64(state.DeletionsFrom),
		Keys:            state.Keys,
		LiveBytes:       state.LiveBytes,

		BackupRevision:   uint64(state.BackupRevision),
		RestoredRevision: uint64(state.RestoredRevision),

		PurgeCursorRevision: uint64(state.PurgeCursor.Revision),
		PurgeCursorSub:      state.PurgeCursor.Sub,

		CountsHistory: state.History.Enabled, HistoryBytes: state.History.Bytes, UncountedUntil: uint64(state.History.Until),
		UncountedRevision: uint64(state.History.Next.Revision), UncountedSub: state.History.Next.Sub, KeyBytes: state.History.KeyBytes,
	}
}

// Counters returns the same record as StateProto, but also fills in the namespace's leases, triggers and move.
func Counters(rows Rows, id tenancy.NamespaceID, state mvcc.State) (*internalv1.NamespaceState, error) {
	var stored internalv1.NamespaceState
	row, _, err := rows.Row(TableState, id, nil)
	if err == nil {
		err = proto.Unmarshal(row, &stored)
	}
	if err != nil {
		return nil, fmt.Errorf("read a namespace's state: %w", err)
	}
	counters := StateProto(state)
	counters.Leases, counters.Move = stored.GetLeases(), stored.GetMove()
	counters.KeepsLeases, counters.Triggers = stored.GetKeepsLeases(), stored.GetTriggers()
	counters.ShortenedMs, counters.ExemptBytes = stored.GetShortenedMs(), stored.GetExemptBytes()
	_, counters.TriggersBehind, err = unsentChanges(rows, id, stored.GetTriggers())
	return counters, err
}

func (n *namespace) record() *internalv1.NamespaceState {
	if n.drop != nil {
		return &internalv1.NamespaceState{
			Epoch: n.epoch, Drop: n.drop, AnswersForgottenIndex: n.forgotten.entry, AnswersForgotten: n.forgotten.upTo, ClockAheadMs: n.clockAhead,
			Tenant: uint64(n.tenant),
		}
	}
	rec := StateProto(n.state)
	rec.Epoch, rec.AgeBucket, rec.HistorySeconds, rec.Leases = n.epoch, n.ageBucket, n.historySeconds, n.leases
	rec.KeyLeases, rec.KeepsLeases, rec.Triggers = n.keyLeases, n.keepsLeases, n.triggers
	rec.ByteMs, rec.AccountedMs = n.byteMS, n.accountedMS
	rec.FencingToken, rec.LostUpTo, rec.InvalidationCursor = n.token, n.lostUpTo, n.invalidation
	rec.KeysMax, rec.StoredBytesMax, rec.MessagesMax = n.limits.KeysMax, n.limits.StoredBytesMax, n.messagesMax
	rec.AnswersForgottenIndex, rec.AnswersForgotten = n.forgotten.entry, n.forgotten.upTo
	rec.EvictedUntilMs, rec.Tenant = n.evictedUntilMS, uint64(n.tenant)
	rec.Asleep, rec.Sleeps, rec.Quarantined = n.asleep, n.sleeps, n.quarantined
	rec.Move, rec.ClockAheadMs, rec.ChangedIn = n.move, n.clockAhead, n.changedIn
	rec.WroteMs, rec.MarkedMs, rec.Backups = n.wroteMS, n.markedMS, n.backups
	rec.ShortenedMs, rec.ExemptBytes = n.shortenedMS, n.exemptBytes
	return rec
}

// restore loads the counters from a record. It skips the fields that are specific to a shard, such as the epoch.
func (n *namespace) restore(rec *internalv1.NamespaceState) {
	n.ageBucket, n.historySeconds = rec.GetAgeBucket(), rec.GetHistorySeconds()
	n.wroteMS, n.markedMS, n.backups = rec.GetWroteMs(), rec.GetMarkedMs(), rec.GetBackups()
	n.shortenedMS, n.exemptBytes = rec.GetShortenedMs(), rec.GetExemptBytes()
	n.leases, n.triggers, n.state = rec.GetLeases(), rec.GetTriggers(), StateOf(rec)
	n.keyLeases, n.keepsLeases = proto.CloneOf(rec.GetKeyLeases()), rec.GetKeepsLeases()
	n.byteMS, n.accountedMS = rec.GetByteMs(), rec.GetAccountedMs()
	n.token, n.lostUpTo, n.invalidation = rec.GetFencingToken(), rec.GetLostUpTo(), rec.GetInvalidationCursor()
	n.asleep, n.sleeps, n.evictedUntilMS = rec.GetAsleep(), rec.GetSleeps(), rec.GetEvictedUntilMs()
	n.limits, n.messagesMax = mvcc.Quota{KeysMax: rec.GetKeysMax(), StoredBytesMax: rec.GetStoredBytesMax()}, rec.GetMessagesMax()
}

// namespaceCache is an LRU cache of namespace counters. Dirty entries are not evicted until they are flushed to the batch.
type namespaceCache struct {
	max   int
	byID  map[tenancy.NamespaceID]*namespace
	used  *list.List // a list of *namespace values, most recently used first
	dirty []*namespace
	// work holds the number of commands per namespace that the last flush counted.
	work []Work
	// sizes holds the sizes that the last flush found to have changed.
	sizes []Size
}

// Work is the number of commands that a batch applied to a namespace. Namespaces that did not change are not reported.
type Work struct {
	Namespace tenancy.NamespaceID
	Commands  int
	// Bytes is the encoded size of the commands.
	Bytes int
}

func newNamespaceCache(max int) *namespaceCache {
	return &namespaceCache{max: max, byID: make(map[tenancy.NamespaceID]*namespace), used: list.New()}
}

// get returns a namespace's counters, and loads them from its row if they are not cached.
func (c *namespaceCache) get(rows Rows, id tenancy.NamespaceID) (*namespace, error) {
	if ns, ok := c.byID[id]; ok {
		c.used.MoveToFront(ns.lru)
		return ns, nil
	}
	row, ok, err := rows.Row(TableState, id, nil)
	if err != nil {
		return nil, fmt.Errorf("load a namespace's state: %w", err)
	}

	ns := &namespace{id: id, state: NewState(id)}
	_, ns.token = BeginsAt(id)
	if ok {
		var rec internalv1.NamespaceState
		if err := proto.Unmarshal(row, &rec); err != nil {
			return nil, fmt.Errorf("decode a namespace's state: %w", err)
		}
		ns.epoch, ns.drop, ns.move = rec.GetEpoch(), rec.GetDrop(), rec.GetMove()
		ns.notified, ns.quarantined = !ns.here(), rec.GetQuarantined()
		ns.forgotten = forgottenAnswers{rec.GetAnswersForgottenIndex(), rec.GetAnswersForgotten()}
		ns.clockAhead, ns.changedIn, ns.tenant = rec.GetClockAheadMs(), rec.GetChangedIn(), TenantKey(rec.GetTenant())
		if ns.drop == nil {
			ns.restore(&rec)
		}
	}

	ns.written = ns.state.Revision
	ns.lru = c.used.PushFront(ns)
	c.byID[id] = ns
	return ns, nil
}

// touch marks a namespace's counters as changed.
func (c *namespaceCache) touch(ns *namespace) {
	if !ns.dirty {
		ns.dirty = true
		c.dirty = append(c.dirty, ns)
	}
}

// flush writes the changed counters, and then shrinks the cache to its limit. It writes the counters in the order of their
// namespace IDs. The stored state would be the same in any order, but a fixed order makes the batch itself reproducible.
func (c *namespaceCache) flush(b Batch, changes []Change) ([]Change, error) {
	slices.SortFunc(c.dirty, func(a, b *namespace) int {
		if a.id < b.id {
			return -1
		}
		return 1
	})

	c.work, c.sizes = c.work[:0], c.sizes[:0]
	for _, ns := range c.dirty {
		if ns.commands > 0 {
			c.work = append(c.work, Work{ns.id, ns.commands, ns.commandBytes})
			ns.commands, ns.commandBytes = 0, 0
		}
		rec := ns.record()
		if size := SizeOf(ns.id, rec); size.differsFrom(ns.reported) || ns.writtenBytes >= sizeStepBytes {
			ns.reported = size
			size.WrittenBytes, ns.writtenBytes = ns.writtenBytes, 0
			c.sizes = append(c.sizes, size)
		}
		row, err := proto.Marshal(rec)
		if err != nil {
			return nil, fmt.Errorf("encode a namespace's state: %w", err)
		}
		if err := b.SetRow(TableState, ns.id, nil, row); err != nil {
			return nil, fmt.Errorf("store a namespace's state: %w", err)
		}
		ns.dirty = false
		if ns.state.Revision != ns.written {
			changes = append(changes, Change{Namespace: ns.id, Revision: ns.state.Revision})
			ns.written = ns.state.Revision
		}
		// This change is appended last, so that watches receive the namespace's final revision before they end.
		if !ns.here() && !ns.notified || ns.fellAsleep {
			changes = append(changes, Change{Namespace: ns.id, Dropped: true})
			ns.notified, ns.fellAsleep = !ns.here(), false
		}
	}

	clear(c.dirty)
	c.dirty = c.dirty[:0]
	for len(c.byID) > c.max {
		if ns, ok := c.used.Remove(c.used.Back()).(*namespace); ok {
			delete(c.byID, ns.id)
		}
	}
	return changes, nil
}
