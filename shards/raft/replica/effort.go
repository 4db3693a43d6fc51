package replica

import (
	"time"

	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/work"
)

// A batch is committed between two entries once it has reached either of these limits. That bounds the memory of a replica that
// applies a long backlog, and the time for which the results of early entries wait for later entries.
const (
	batchBytesFull  = work.LargeBytes
	batchEffortFull = work.EntryUnits / 2
)

// Effort describes what applying an entry has cost this replica. It differs between replicas, so it may affect only scheduling.
type Effort struct {
	// Commands holds each command's units of work, plus the steps that the store took over deleted data.
	Commands []int
	// UnitTime is the time that one of these units took, on average over the entry's batch and including the commit.
	UnitTime time.Duration
	// EndedRound is the state machine's EndedRound after the batch.
	EndedRound uint64
}

// Effort returns the effort of the entry that is being passed to Listener.Applied. It is valid only during that call.
func (r *Replica) Effort() Effort { return r.effort }

// LimitLargeBatches makes the replica hold a slot of a semaphore while it applies a large amount of data. The replicas of a node
// share the semaphore, so that its memory does not have to grow with the number of shards. Call it before Open.
func (r *Replica) LimitLargeBatches(slots chan struct{}) { r.meter.largeSlots = slots }

// batchMeter measures the batch that is being applied.
type batchMeter struct {
	largeSlots chan struct{}
	holdsSlot  bool

	batch           *store.Batch
	began           time.Time
	commands        []int // the effort of each command
	effort, skipped int
	unitTime        time.Duration
}

func (m *batchMeter) begin(batch *store.Batch) {
	*m = batchMeter{largeSlots: m.largeSlots, batch: batch, began: time.Now(), commands: m.commands[:0]}
}

// finishCommand implements machine.Monitor.Finished.
func (m *batchMeter) finishCommand(units int) {
	effort := max(units, 1) + m.batch.Skipped() - m.skipped
	m.commands, m.effort, m.skipped = append(m.commands, effort), m.effort+effort, m.batch.Skipped()
	if m.batch.Len() >= 2*batchBytesFull { // ordinary entries end a batch before this
		m.acquireSlot()
	}
}

// acquireSlot implements machine.Monitor.Large. The tenants are not charged for the wait.
func (m *batchMeter) acquireSlot() {
	if m.holdsSlot || m.largeSlots == nil {
		return
	}
	waiting := time.Now()
	m.largeSlots <- struct{}{}
	m.holdsSlot, m.began = true, m.began.Add(time.Since(waiting))
}

func (m *batchMeter) full() bool {
	return m.batch.Len() >= batchBytesFull || m.effort >= batchEffortFull
}

func (m *batchMeter) end() {
	if m.holdsSlot {
		<-m.largeSlots
	}
	m.batch, m.unitTime = nil, time.Since(m.began)/time.Duration(max(m.effort, 1))
}
