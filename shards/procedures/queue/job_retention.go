package queue

import (
	"encoding/binary"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// Finished jobs are exempt from quotas, so that they never make a write fail. The limits below bound them instead (Q8). Jobs that
// finish together are listed in one batch with one timer, and a namespace's batches are numbered in the order of their creation.
const (
	finishedJobsMax  = 100_000
	finishedBytesMax = 32 << 20

	batchJobsMax = 32
	// batchOpenMS is how long a batch accepts further jobs, and therefore how much longer than its retention a job may be kept.
	batchOpenMS = 1000
	// evictionsPerJob bounds how many old jobs an operation evicts for each job that it finishes. A timer evicts the rest.
	evictionsPerJob = 2
	// evictionUnits reserves the work of those evictions, which run after an operation has checked its budget.
	evictionUnits = 4 * evictionsPerJob
)

// isExempt reports whether a row belongs to the finished jobs.
func isExempt(key []byte) bool {
	return key[0] >= finishedRows && key[0] <= rankRows
}

// finishedJobs is one operation's view of a namespace's finished jobs.
type finishedJobs struct {
	tx     procedure.Tx
	totals *internalv1.JobTotals
	// batch is the unsaved batch with the given number, or nil.
	batch  *internalv1.JobBatch
	number uint64
	added  int
	// shares holds the shares that the operation has loaded.
	shares []*share
}

func openFinished(tx procedure.Tx) *finishedJobs {
	totals := procedure.OrNew(procedure.ReadRow[internalv1.JobTotals](tx, []byte{totalsRow}))
	return &finishedJobs{tx: tx, totals: totals}
}

// storeFinished writes the record of a job whose message is gone, and schedules its deletion.
func (q *queue) storeFinished(j *job) {
	if q.others.finished == nil {
		q.others.finished = openFinished(q.tx)
	}
	f, key := q.others.finished, finishedKey(j.GetQueue(), j.GetState(), j.id)
	f.useBatch(q.GetJobBatch(), j.GetQueue(), q.tx.ClockMS()+j.GetRetentionMs())
	q.JobBatch = f.number

	j.Queue, j.RetentionMs = "", 0
	procedure.AddRow(q.tx, key, j.JobRecord)
	q.tx.Charge(evictionUnits)
	size := uint64(len(key) + wire.Size(j.JobRecord))
	f.batch.Ids, f.batch.States = append(f.batch.Ids, j.id), append(f.batch.States, byte(j.GetState()))
	f.batch.Bytes += size
	f.totals.Bytes += size
	f.totals.Jobs++
	f.added++
	if f.isListed(f.number) {
		f.shareOf(f.batch.GetQueue()).add(1, size)
	}
}

// useBatch selects the batch with the given number if the job fits into it, and otherwise starts a new batch.
func (f *finishedJobs) useBatch(number uint64, queue string, expiresMS uint64) {
	if number != f.number {
		f.saveBatch()
		f.number, f.batch = number, procedure.ReadRow[internalv1.JobBatch](f.tx, batchKey(number))
	}
	b := f.batch
	if b.GetQueue() == queue && len(b.GetIds()) < batchJobsMax && expiresMS <= b.GetExpiresMs() && b.GetExpiresMs() <= expiresMS+batchOpenMS {
		return
	}
	f.saveBatch()
	f.totals.LastBatch++
	f.number, f.batch = f.totals.GetLastBatch(), &internalv1.JobBatch{Queue: queue, ExpiresMs: expiresMS + batchOpenMS}
	f.tx.AddRow(batchKey(f.number), nil) // saves the lookup of an old row
	f.tx.WakeAt(f.batch.GetExpiresMs(), batchTimer(f.number))
}

func (f *finishedJobs) saveBatch() {
	if f.batch != nil {
		procedure.WriteRow(f.tx, batchKey(f.number), f.batch)
	}
}

// save evicts jobs beyond the limits, and stores the totals.
func (f *finishedJobs) save() {
	f.saveBatch()
	if most := max(1, evictionsPerJob*f.added); predatesJobShares(f.tx) {
		f.evictOldest(most)
	} else {
		f.evictFromLargest(most)
	}
	if f.overLimit() {
		f.tx.WakeAt(f.tx.ClockMS(), batchTimer(0))
	}
	if f.totals.GetJobs() == 0 {
		f.tx.DeleteRow([]byte{totalsRow})
	} else {
		procedure.WriteRow(f.tx, []byte{totalsRow}, f.totals)
	}
}

func (f *finishedJobs) overLimit() bool {
	return f.totals.GetJobs() > finishedJobsMax || f.totals.GetBytes() > finishedBytesMax
}

// seekFirst advances FirstBatch to the oldest stored batch, and reports whether there is one.
func (f *finishedJobs) seekFirst() bool {
	from := batchKey(f.totals.GetFirstBatch())
	if _, ok := f.tx.Row(from); ok { // a lookup is much cheaper than a seek
		return true
	}
	key, _, ok := f.tx.Next(from, []byte{batchRows + 1})
	if ok {
		f.totals.FirstBatch = binary.BigEndian.Uint64(key[1:])
	}
	return ok
}

// deleteBatch deletes a batch and its jobs, and returns their number. Nobody can be waiting for a finished job.
func (f *finishedJobs) deleteBatch(number uint64) int {
	b := procedure.ReadRow[internalv1.JobBatch](f.tx, batchKey(number))
	if b == nil {
		return 0
	}
	for i, id := range b.GetIds() {
		f.tx.DropRow(finishedKey(b.GetQueue(), flotillav1.JobState(b.GetStates()[i]), id), int(b.GetBytes())/len(b.GetIds()))
	}
	f.tx.DeleteRow(batchKey(number))
	f.tx.CancelWakeAt(b.GetExpiresMs(), batchTimer(number))
	f.totals.Jobs -= uint64(len(b.GetIds()))
	f.totals.Bytes -= b.GetBytes()
	if f.isListed(number) {
		f.unlist(number, b)
	}
	return len(b.GetIds())
}

// batchTimer returns the name of the timer that ends a batch's retention. The number 0 only continues an eviction.
func batchTimer(number uint64) []byte { return procedure.NumberedKey(timerJobs, "", number, 0) }

func wakeFinished(tx procedure.Tx, number uint64) {
	f := openFinished(tx)
	f.seekFirst() // keeps a later seek from passing over many deleted batches
	if f.deleteBatch(number) > 0 && number == f.totals.GetFirstBatch() {
		f.totals.FirstBatch++
	}
	f.save()
}
