package machine

import (
	"github.com/flotillakv/flotilla/internal/work"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

var (
	_ mvcc.MeterHooks   = (*scope)(nil)
	_ procedure.Metered = procedureTx{}
)

// limitsWork reports whether the shard has reached the feature level from which results depend on counted work.
func (m *Machine) limitsWork() bool { return m.shard.GetLevel() >= work.Level }

// EntryCost returns the work of the last entry that was applied.
func (m *Machine) EntryCost() work.Cost { return m.entryCost }

// Meter implements mvcc.MeterHooks.
func (s *scope) Meter() *work.Meter { return &s.m.meter }

// Meter implements procedure.Metered.
func (t *tx) Meter() *work.Meter { return &t.s.m.meter }

// Spent implements procedure.Metered.
func (t *tx) Spent() int { return t.Meter().Units() - t.unitsBefore }

// countRead counts a row that a procedure reads, and aborts a request that exceeds its limits.
func (t *tx) countRead(bytes int) {
	t.Meter().Read(bytes)
	t.checkWork()
}

// countWrite is like countRead, for a row that the transaction will write when it commits.
func (t *tx) countWrite(bytes int) {
	t.Meter().Write(bytes)
	t.checkWork()
}

func (t *tx) checkWork() {
	if err := mvcc.CheckWork(t.Meter()); err != nil {
		procedure.Fail(err)
	}
}
