package queue

import (
	"cmp"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// ResultBytesMax is the maximum size of a job's result.
const ResultBytesMax = 16 << 10

const (
	progressBytesMax = 1 << 10
	failuresMax      = 5
	// jobUnits is the work of decoding and encoding a record, or of computing a handle.
	jobUnits = 4
)

// A job is the record of a tracked message.
type job struct {
	id uint64
	*internalv1.JobRecord
	// retryMS is when the job's FIFO group retries it, in Unix milliseconds. Only findJob sets it.
	retryMS uint64
}

// liveJob returns the record of a job whose message is still stored, or nil.
func liveJob(rows procedure.Reader, id uint64) *job {
	if id == 0 {
		return nil
	}
	record := procedure.ReadRow[internalv1.JobRecord](rows, jobKey(id))
	if record == nil {
		return nil
	}
	rows.Charge(jobUnits + len(record.GetFailures()))
	return &job{id: id, JobRecord: record}
}

// jobID returns the ID of a tracked message, and 0 for any other message.
func jobID(m *internalv1.QueueMessage) uint64 {
	if !m.GetMessage().GetTracked() {
		return 0
	}
	return m.GetMessage().GetId()
}

func (j *job) currentQueue() string { return cmp.Or(j.GetMovedTo(), j.GetQueue()) }

func (q *queue) saveJob(j *job) { procedure.WriteRow(q.tx, jobKey(j.id), j.JobRecord) }

// newJob marks a new message as tracked, and returns its record, which is stored with the message. It returns nil if the queue
// does not track messages.
func (q *queue) newJob(sent *flotillav1.NewMessage, m *flotillav1.Message) *job {
	if len(q.GetHandleKey()) == 0 {
		return nil
	}
	q.rows.Charge(2 * jobUnits)
	m.Tracked = true
	j := &job{id: m.GetId(), JobRecord: &internalv1.JobRecord{
		Queue: q.name, Secret: q.secretFor(m.GetId()), SentMs: q.tx.TimeMS(), RetentionMs: ms(q.GetSettings().GetJobRetention()),
		Summary: summarize(q.tx, m),
	}}
	if sent.GetDedupId() != "" || sent.GetUniqueKey() != "" {
		j.ContentHash = q.contentHash(sent, q.comparedBody(sent, q.tx))
	}
	return j
}

// jobStored updates the record of a tracked message that was just written to a row (Q7).
func (q *queue) jobStored(key []byte, m *internalv1.QueueMessage, event jobEvent) {
	j, write := q.unsavedJob, procedure.AddRow
	if j != nil && j.id == jobID(m) {
		q.unsavedJob = nil
	} else if j, write = liveJob(q.rows, jobID(m)), procedure.WriteRow; j != nil {
		j.Delivery = 0
	} else {
		return
	}

	q.HasJobs = true
	j.Life, j.Location, j.MovedTo = q.GetLife(), q.locationOf(key), ""
	if q.name != j.GetQueue() {
		j.MovedTo = q.name
	}

	wasDead := j.GetState() == jobDead
	if m.GetMessage().GetDeadFrom() != "" {
		event = eventDeadLettered
	}
	j.advance(event)
	switch isDead := j.GetState() == jobDead; {
	case isDead && !wasDead:
		j.FinishedMs = q.tx.TimeMS()
		q.tx.AddRow(finishedKey(j.GetQueue(), jobDead, j.id), nil)
		q.tx.Signal(jobKey(j.id))
	case wasDead && !isDead:
		j.FinishedMs = 0
		q.tx.DeleteRow(finishedKey(j.GetQueue(), jobDead, j.id))
	}
	write(q.tx, jobKey(j.id), j.JobRecord)
}

// jobDelivered starts an attempt. Receiving a dead letter is not an attempt, and the job stays dead.
func (q *queue) jobDelivered(id, delivery uint64) {
	j := liveJob(q.rows, id)
	if j == nil {
		return
	}
	j.Delivery = delivery
	if j.advance(eventDelivered); j.GetState() == jobRunning {
		j.StartedMs, j.Progress = q.tx.TimeMS(), nil
		j.Attempts++
	}
	q.saveJob(j)
}

func (q *queue) jobProgressed(id uint64, progress []byte) {
	if j := liveJob(q.rows, id); j != nil && j.GetState() == jobRunning {
		j.Progress = progress
		q.saveJob(j)
	}
}

// jobReturned records why an attempt has failed.
func (q *queue) jobReturned(id uint64, why redelivery) {
	j := liveJob(q.rows, id)
	if j == nil || j.GetState() != jobRunning {
		return
	}
	if why.snoozes || why.untried && why.reason == (reason{}) {
		j.Attempts--
		j.StartedMs = 0
	} else {
		failure := jobReasonBeforeLevel13(q.tx, why.reason)
		j.Failures = append(j.GetFailures()[max(0, len(j.GetFailures())+1-failuresMax):], &flotillav1.JobFailure{
			Attempt: j.GetAttempts(), StartedAt: procedure.Time(j.GetStartedMs()), FailedAt: procedure.Time(q.tx.TimeMS()),
			Error: shortenFailure(q.tx, failure.text), Cause: failure.cause,
		})
	}
	q.saveJob(j)
}

// A jobEnd describes why a job's message was deleted.
type jobEnd struct {
	event  jobEvent
	result []byte
	// resultError says why the result of a push request was not stored.
	resultError string
	replacedBy  uint64
}

// end changes a record whose message is gone.
func (j *job) end(how jobEnd, timeMS uint64) {
	if why := j.advance(how.event); j.GetState() != jobDead {
		j.Result, j.Reason, j.Cause, j.ReplacedBy, j.FinishedMs = how.result, how.resultError, why.cause, how.replacedBy, timeMS
	}
	j.MovedTo, j.Life, j.Location, j.Delivery = "", 0, nil, 0
}

// endJob moves the record of a deleted message to the finished jobs, and wakes its waiters. It does nothing if id is 0.
func (q *queue) endJob(id uint64, how jobEnd) {
	j := liveJob(q.rows, id)
	if j == nil {
		return
	}
	if j.GetState() == jobDead {
		q.tx.DeleteRow(finishedKey(j.GetQueue(), jobDead, id))
	}
	j.end(how, q.tx.TimeMS())
	if j.GetCause() != noCause {
		why := jobReasonBeforeLevel13(q.tx, reason{cause: j.GetCause()})
		j.Reason, j.Cause = why.text, why.cause
	}
	q.tx.DeleteRow(jobKey(id))
	q.tx.Signal(jobKey(id))
	q.storeFinished(j)
}

// completeJob stores the result of an acknowledged message. Acknowledging an after_lease message withdraws it.
func (q *queue) completeJob(given *internalv1.QueueDelivered, result []byte, resultError string) {
	how := jobEnd{event: eventAcked, result: result, resultError: resultError}
	if given.GetPlace() >= leftPlaces {
		how = jobEnd{event: eventCanceled}
	}
	q.endJob(given.GetJob(), how)
}

// heldJob returns the record of a tracked message that is in this queue, or nil.
func (q *queue) heldJob(id uint64) *job {
	if !q.GetHasJobs() {
		return nil
	}
	if j := liveJob(q.rows, id); j != nil && j.GetLife() == q.GetLife() { // no two queues have the same generation number
		return j
	}
	return nil
}

// cancelRunning deletes a job's in-flight message, which makes its receipt stale.
func (q *queue) cancelRunning(j *job) {
	d := q.delivery(j.GetDelivery())
	at := -1
	if d != nil {
		at = slices.IndexFunc(d.GetMessages(), func(given *internalv1.QueueDelivered) bool { return given.GetJob() == j.id })
	}
	if at < 0 {
		procedure.Fail(errMessageMissing)
	}
	q.change()
	q.deleteDelivered(d.GetMessages()[at])
	d.Messages = slices.Delete(d.Messages, at, at+1)
	if q.orphaned(d) { // it is no longer attached to a lease, and wakeOrphans deletes it
		procedure.WriteRow(q.tx, q.deliveryKey(d.number), d.QueueDelivery)
	} else {
		q.goOn(d)
	}
}

// canceledJobs returns those of the given jobs that were canceled or purged.
func (q *queue) canceledJobs(ids []uint64) (canceled []uint64) {
	for _, id := range ids {
		if j := q.findJob(id); j != nil && j.GetState() == jobCanceled {
			canceled = append(canceled, id)
		}
	}
	return canceled
}
