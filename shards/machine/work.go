package machine

import (
	"maps"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// EntryCost returns the work of the last entry that was applied.
func (m *Machine) EntryCost() work.Cost { return m.entryCost }

// A Monitor follows the physical cost of commands, which differs between replicas and cannot affect their results. Its functions
// may be nil.
type Monitor struct {
	// Large is called while a command is running, once it has handled work.LargeBytes. It may block until memory is available.
	Large func()
	// Finished is called after each command, with the command's units of work.
	Finished func(units int)
}

// SetMonitor sets the machine's monitor.
func (m *Machine) SetMonitor(o Monitor) { m.monitor = o }

// SetOverhead makes each transaction start with the given units of work. Tests use it to reach the work limits with little data.
func (m *Machine) SetOverhead(units int) { m.overhead = units }

// countCommand adds the work of a finished command to its entry and its result.
func (m *Machine) countCommand(r Result) Result {
	if r.Units = m.meter.Units(); r.Err == nil {
		r.RewrittenBytes, r.WrittenBytes = m.meter.RewrittenBytes, m.writtenBytes()
	}
	m.entryCost.Add(m.meter.Cost)
	m.budget.spend(&m.command, r.Units)
	if m.monitor.Finished != nil {
		m.monitor.Finished(r.Units)
	}
	return r
}

// backgroundWork holds the units that one command has spent on the timers and expired leases of each namespace.
type backgroundWork map[tenancy.NamespaceID]int

func (w backgroundWork) list() (list []*internalv1.NamespaceWork) {
	for _, id := range slices.Sorted(maps.Keys(w)) {
		list = append(list, &internalv1.NamespaceWork{NamespaceId: uint64(id), Units: uint64(w[id])})
	}
	return list
}

// backgroundDone reports whether a maintenance command has used its budget.
func (m *Machine) backgroundDone() bool {
	return !m.predatesWorkLimits() && m.meter.Units() >= work.BackgroundUnits
}

// Meter implements mvcc.Hooks.
func (s *scope) Meter() *work.Meter { return &s.m.meter }

// Spent implements procedure.Tx.
func (t *tx) Spent() int { return t.s.m.meter.Units() - t.unitsBefore }

// Charge implements procedure.Reader.
func (t *tx) Charge(units int) { t.s.m.meter.Rows += units }

// Rewrote implements procedure.Tx.
func (t *tx) Rewrote(bytes int) { t.s.m.meter.RewrittenBytes += bytes }

// countRead counts a row that a procedure reads, and aborts a request that exceeds its limits.
func (t *tx) countRead(bytes int) {
	t.s.m.meter.Read(bytes)
	t.checkWork()
}

// countWrite is like countRead, for a row that the transaction will write when it commits.
func (t *tx) countWrite(bytes int) {
	t.s.m.meter.Write(bytes)
	t.checkWork()
}

func (t *tx) checkWork() {
	if err := mvcc.CheckWork(&t.s.m.meter); err != nil {
		procedure.Fail(err)
	}
}
