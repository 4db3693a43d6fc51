package machine

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// stateFormat is the version of this package's stored data. A shard with a newer version is rejected.
const stateFormat = 1

// Result is a command's outcome: a flotilla.v1 or internal.v1 response, or a rejection.
type Result struct {
	Response proto.Message
	// Err is nil or a rejection (mvcc.IsRefusal), which changes nothing.
	Err error
	// Units is the command's work, and RewrittenBytes is the size of the stored values that it wrote again. See package work.
	Units, RewrittenBytes int
	// WrittenBytes is the size of all rows that the command wrote, including its stored response. It is known only on a replica.
	WrittenBytes int
}

// Change reports that a namespace has advanced to a new revision.
type Change struct {
	Namespace tenancy.NamespaceID
	Revision  mvcc.Revision
	// Dropped is set instead of Revision if the namespace was deleted, moved away or put to sleep.
	Dropped bool
}

// A Machine applies log entries. Everything that it keeps in memory is a cache, which Load rebuilds from the stored rows. The
// cache holds the counters of recently used namespaces, the index of stored responses, the maintenance backlog, and all leases
// except those of keys with a TTL.
// The index has a fixed maximum size, and the number of leases is bounded by the tenants' limits.
//
// A Machine is not safe for concurrent use, because entries are applied one after another.
type Machine struct {
	// procedures is the package's table. Code that the table's own operations call must use this field, which avoids an
	// initialization cycle.
	procedures *procedure.Table
	shard      internalv1.ShardState
	namespaces *namespaceCache
	requests   *requestIndex
	leases     *leaseTable
	backlog    backlog
	// timers has one queue for timers on the shard clock, and one for calendar timers.
	timers      [2]timerQueue
	firstTimers firstTimers
	signals     []Signal // raised since the last TakeSignals
	// terms holds the tenant limits that the current command carries, for the namespaces whose schedules may be due.
	terms map[tenancy.NamespaceID]*internalv1.NamespaceTerms
	// sent lists the messages that schedules have sent in the current command, and sentCount is their number.
	sent      []*internalv1.NamespaceSent
	sentCount int
	// expiredKeys counts the keys whose key leases have expired in the current command.
	expiredKeys uint64
	command     internalv1.Command // the command that is being applied; Apply reuses this message
	encoded     []byte             // the encoded command, while it is being applied
	scope       scope              // the scope of that command, if it changes a namespace
	memory      txMemory
	meter       work.Meter // the work of that command
	keptBytes   int        // the size of the response that it has stored
	entryCost   work.Cost  // the work of the entry's finished commands
	budget      entryBudget
	monitor     Monitor
	overhead    int  // see SetOverhead
	inCommand   bool // set while a command is being applied; see Interrupted
	// maintained is the namespace that a shard-wide command, such as a purge, is currently working on. Interrupted reports it if
	// the command fails.
	maintained tenancy.NamespaceID
}

// New creates a machine. Call Load before using it.
func New() *Machine {
	m := &Machine{procedures: procedures, namespaces: newNamespaceCache(namespacesCachedMax), requests: newRequestIndex(answersKeptMax), leases: newLeaseTable()}
	m.forgetTimers(noTimer)
	return m
}

// Load discards the machine's in-memory state and rebuilds it from the shard's rows. It is called when a replica opens, and after
// a snapshot was installed. It returns the index of the last applied entry, or 0 for a new shard.
func (m *Machine) Load(rows Rows) (applied uint64, err error) {
	m.shard.Reset()
	m.namespaces = newNamespaceCache(namespacesCachedMax)
	m.requests = newRequestIndex(m.requests.max)
	m.leases = newLeaseTable()
	m.backlog = backlog{oldest: noAge()}
	m.firstTimers = firstTimers{}
	m.forgetTimers(0)

	value, ok, err := rows.Row(TableState, shardRows, nil)
	if err != nil {
		return 0, fmt.Errorf("load the shard's state: %w", err)
	}
	if !ok {
		m.forgetTimers(noTimer)
		m.shard.Format = stateFormat
		return 0, nil
	}

	if err := proto.Unmarshal(value, &m.shard); err != nil {
		return 0, fmt.Errorf("decode the shard's state: %w", err)
	}
	if m.shard.GetFormat() > stateFormat {
		return 0, fmt.Errorf("the shard's state has format %d, this version knows %d: start the newer version again", m.shard.GetFormat(), stateFormat)
	}
	if m.shard.GetLevel() > Level {
		return 0, fmt.Errorf("the shard is at feature level %d, this version knows %d: start the newer version again", m.shard.GetLevel(), Level)
	}

	if err := m.requests.load(rows); err != nil {
		return 0, err
	}
	if err := m.loadBacklog(rows); err != nil {
		return 0, err
	}
	if err := m.leases.load(rows, func(ns tenancy.NamespaceID) (int64, bool, error) { return m.leaseClock(rows, ns) }); err != nil {
		return 0, err
	}
	if err := m.firstTimers.load(rows); err != nil {
		return 0, err
	}
	if err := m.loadTimers(rows); err != nil {
		return 0, err
	}
	return m.shard.GetAppliedIndex(), nil
}

// Applied is the index of the last applied entry.
func (m *Machine) Applied() uint64 { return m.shard.GetAppliedIndex() }

// ShardLevel returns the shard's feature level, or 0 if it was never raised.
func (m *Machine) ShardLevel() uint32 { return m.shard.GetLevel() }

// Clock is the shard's clock in milliseconds as of the entries applied so far.
// It never goes backwards.
func (m *Machine) Clock() uint64 { return m.shard.GetClockMs() }

// Apply runs the commands of the entry at index, and appends their results to dst. Raft's own empty entries have no commands. The
// effects are written to the batch, which Finish completes.
func (m *Machine) Apply(b Batch, index uint64, entry []byte, dst []Result) ([]Result, error) {
	if index <= m.shard.GetAppliedIndex() {
		return nil, fmt.Errorf("entry %d after %d was applied", index, m.shard.GetAppliedIndex())
	}
	previous := m.shard.GetAppliedIndex()
	m.shard.AppliedIndex, m.entryCost = index, work.Cost{}
	if len(entry) == 0 {
		return dst, nil
	}

	header, commands, err := DecodeHeader(entry)
	if err != nil {
		return nil, fmt.Errorf("entry %d: %w", index, err)
	}
	if err := m.recordProposer(b, previous, header.Proposer); err != nil {
		return nil, fmt.Errorf("entry %d: %w", index, err)
	}
	if err := m.setTime(b, header.TimeMS); err != nil {
		return nil, fmt.Errorf("entry %d: %w", index, err)
	}

	m.shard.ClockMs = max(m.shard.GetClockMs(), header.ClockMS)
	m.requests.key, m.budget = header.Proposer, m.newBudget(header.Round)
	for raw, err := range splitCommands(commands) {
		if err != nil {
			return nil, fmt.Errorf("entry %d: %w", index, err)
		}
		m.inCommand, m.maintained, m.keptBytes, m.meter = true, 0, 0, work.Meter{OnLarge: m.monitor.Large}
		result, err := m.applyCommand(m.noting(b), raw)
		if err == nil {
			err = m.hashCommandEffect(b)
		}
		if err != nil {
			return nil, fmt.Errorf("entry %d: %w", index, err)
		}
		m.inCommand = false
		dst = append(dst, m.countCommand(result))
	}
	if !m.predatesWorkLimits() && m.budget.full() {
		m.shard.EndedRound = header.Round
	}

	if err := m.storeAnswers(b, index); err != nil {
		return nil, fmt.Errorf("entry %d: %w", index, err)
	}
	m.hashEntry(index, entry)
	return dst, nil
}

// Interrupted returns the namespace and the operation of the command in which Apply has failed or panicked. The operation is
// "unknown" if the failure was not in a command, or if the command's type is not recognized.
func (m *Machine) Interrupted() (namespace tenancy.NamespaceID, operation string) {
	operation = "unknown"
	if !m.inCommand {
		return 0, operation
	}
	command := m.command.ProtoReflect()
	if op := procedures.OpOf(m.command.GetCall()); op != nil {
		operation = string(proto.MessageName(op.Request()).Name())
	} else if field := command.WhichOneof(command.Descriptor().Oneofs().ByName("operation")); field != nil {
		operation = string(field.Message().Name())
	}
	return cmp.Or(tenancy.NamespaceID(m.command.GetNamespaceId()), m.maintained), strings.TrimSuffix(operation, "Request")
}

// Finish writes the applied index (R1), and the counters that have changed since the last Finish. It appends the namespaces that
// have new revisions to dst. The caller then commits the batch.
func (m *Machine) Finish(b Batch, dst []Change) ([]Change, error) {
	dst, err := m.namespaces.flush(b, dst)
	if err != nil {
		return nil, err
	}
	value, err := proto.Marshal(&m.shard)
	if err != nil {
		return nil, fmt.Errorf("encode the shard's state: %w", err)
	}
	return dst, b.SetRow(TableState, shardRows, nil, value)
}

// Work returns the number of commands that the last finished batch applied to each namespace. The slice is valid until the next
// call of Finish.
func (m *Machine) Work() []Work { return m.namespaces.work }

// TakeSignals appends the pending signals to dst and clears them. Deliver them only once the batch is readable.
func (m *Machine) TakeSignals(dst []Signal) []Signal {
	dst = append(dst, m.signals...)
	clear(m.signals)
	m.signals = m.signals[:0]
	return dst
}

// applyCommand runs one encoded command. If the command is rejected, the rejection is returned in Result.Err and not as the
// error.
func (m *Machine) applyCommand(b Batch, raw []byte) (Result, error) {
	// The Command message is not needed after this call, so it is reused. The messages inside it are allocated anew for each
	// command.
	m.command.Reset()
	if err := decodeCommand(raw, &m.command); err != nil {
		return Result{}, fmt.Errorf("%w: %w", ErrBadEntry, err)
	}
	if level := m.command.GetLevel(); level > Level {
		return Result{}, fmt.Errorf("%w: a command needs feature level %d, this version knows %d: a newer version wrote it", ErrBadEntry, level, Level)
	}
	if m.blockedByQuarantine(&m.command) {
		return Result{Err: ErrQuarantined}, nil
	}
	if !m.predatesWorkLimits() && !m.budget.admits(&m.command) {
		return Result{Err: ErrDeferred}, nil
	}
	m.encoded, m.sent, m.sentCount, m.expiredKeys = raw, nil, 0, 0
	response, err := m.dispatch(b, &m.command)
	m.encoded, m.scope = nil, scope{}
	m.memory.reset()
	switch {
	case err == nil:
		return Result{Response: response}, nil
	case mvcc.IsRefusal(err):
		return Result{Err: err}, nil
	default:
		return Result{}, err
	}
}

// dispatch runs a command's handler. An unknown command halts the replica, because skipping it would make the replica diverge.
func (m *Machine) dispatch(b Batch, c *internalv1.Command) (proto.Message, error) {
	switch op := c.GetOperation().(type) {
	case *internalv1.Command_Put:
		return mutate(m, b, c, op.Put, kindPut, putKey)
	case *internalv1.Command_Delete:
		return mutate(m, b, c, op.Delete, kindDelete, deleteKeys)
	case *internalv1.Command_Txn:
		return mutate(m, b, c, op.Txn, kindTxn, runTxn)
	case *internalv1.Command_Compact:
		return mutate(m, b, c, op.Compact, kindCompact, fenced(c, compact))
	case *internalv1.Command_PurgeSlice:
		return m.purgeSlice(b, op.PurgeSlice)
	case *internalv1.Command_CompactAged:
		return m.compactAged(b, op.CompactAged)
	case *internalv1.Command_GrantLease:
		return mutate(m, b, c, op.GrantLease.GetRequest(), kindGrantLease, fenced(c, grantLease(op.GrantLease)))
	case *internalv1.Command_KeepAlive:
		return m.keepAlive(b, c, op.KeepAlive)
	case *internalv1.Command_RevokeLease:
		return mutate(m, b, c, op.RevokeLease, kindRevokeLease, fenced(c, revokeLease))
	case *internalv1.Command_ExpireLeases:
		return m.expireLeases(b, op.ExpireLeases)
	case *internalv1.Command_DropNamespaceSlice:
		return m.dropNamespaceSlice(b, c, op.DropNamespaceSlice)
	case *internalv1.Command_Call:
		return mutate(m, b, c, op.Call, kindCall, fenced(c, runCall))
	case *internalv1.Command_RaiseLevel:
		return m.raiseLevel(b, op.RaiseLevel)
	case *internalv1.Command_MoveNamespace:
		return m.moveNamespace(b, c, op.MoveNamespace)
	case *internalv1.Command_SetMark:
		return m.setMark(b, op.SetMark)
	case *internalv1.Command_ReleaseNamespace:
		return op.ReleaseNamespace, m.release(b, tenancy.NamespaceID(c.GetNamespaceId()))
	case *internalv1.Command_SkipLost:
		return m.skipLost(b, op.SkipLost)
	case *internalv1.Command_UpdateZone:
		return m.updateZone(b, tenancy.NamespaceID(c.GetNamespaceId()), op.UpdateZone)
	case *internalv1.Command_HashRows:
		// The machine only returns which rows to hash. The replica computes the hash after it has committed the entry.
		return &internalv1.RowSlice{Start: op.HashRows.GetStart(), BytesMax: op.HashRows.GetBytesMax(), Index: m.Applied()}, nil
	default:
		return nil, fmt.Errorf("%w: unknown command: a newer version wrote it", ErrBadEntry)
	}
}
