package flotilla

import (
	"errors"
	"fmt"
	"strings"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// ErrJobNotFound means that the job is unknown, was not tracked, or that its record has been deleted.
const ErrJobNotFound = reason(flotillav1.Reason_REASON_JOB_NOT_FOUND)

var (
	// ErrJobNotTracked means that a message was sent, but its queue has no QueueSettings.JobRetention.
	ErrJobNotTracked = errors.New("flotilla: the message was sent, but its queue does not track jobs: set the queue's job retention")
	// ErrJobDead matches the JobError of a dead-lettered job.
	ErrJobDead = errors.New("flotilla: the job is dead")
	// ErrJobCanceled matches the JobError of a canceled, replaced or purged job.
	ErrJobCanceled = errors.New("flotilla: the job was canceled")
	// ErrJobExpired matches the JobError of a job that reached the queue's message retention.
	ErrJobExpired = errors.New("flotilla: the job expired")
)

// JobState is the state of a tracked message.
type JobState int

const (
	// JobDelayed means that the job is waiting for its delivery time, for a retry, or for a lease to end.
	JobDelayed = JobState(flotillav1.JobState_JOB_STATE_DELAYED)
	// JobReady means that the job is waiting for a consumer.
	JobReady = JobState(flotillav1.JobState_JOB_STATE_READY)
	// JobRunning means that the job was delivered to a consumer.
	JobRunning = JobState(flotillav1.JobState_JOB_STATE_RUNNING)
	// JobDone means that the job was acknowledged.
	JobDone = JobState(flotillav1.JobState_JOB_STATE_DONE)
	// JobDead means that the job was dead-lettered.
	JobDead = JobState(flotillav1.JobState_JOB_STATE_DEAD)
	// JobCanceled means that the job was canceled, replaced or purged.
	JobCanceled = JobState(flotillav1.JobState_JOB_STATE_CANCELED)
	// JobExpired means that the job was deleted at the end of the queue's message retention.
	JobExpired = JobState(flotillav1.JobState_JOB_STATE_EXPIRED)
)

// String returns the state's name, such as "running".
func (s JobState) String() string {
	return strings.ToLower(strings.TrimPrefix(flotillav1.JobState(s).String(), "JOB_STATE_"))
}

// Finished reports whether the job is done, dead, canceled or expired.
func (s JobState) Finished() bool { return s >= JobDone }

// JobInfo is the status of a tracked message.
type JobInfo struct {
	// ID is the message ID, which stays the same through retries, dead-lettering and redrive.
	ID uint64
	// Queue is where the job was sent. CurrentQueue holds its message, and is empty once that has been deleted.
	Queue, CurrentQueue string
	// State is the job's state.
	State JobState
	// SentAt, DueAt, StartedAt and FinishedAt are zero if they do not apply. StartedAt refers to the latest attempt.
	SentAt, DueAt, StartedAt, FinishedAt time.Time
	// Attempts counts all attempts, including a running attempt.
	Attempts int
	// Failures contains the last five failed attempts, oldest first.
	Failures []JobFailure
	// Progress and Result are set by Message.ReportProgress and Message.SetResult. Queue.Jobs omits the result.
	Progress, Result []byte
	// Reason is why the job was canceled, or why the result of a push request was not stored.
	Reason string
	// ReplacedBy is the ID of the job that replaced this job, or 0.
	ReplacedBy uint64
	// Summary is nil unless the caller may read the queue's messages.
	Summary *JobSummary
}

// JobSummary identifies what a job was sent with, even after its message has been deleted.
type JobSummary struct {
	// Kind is the kind of a typed job, and Group is the message group. Both may be empty.
	Kind, Group string
	// Arguments contains up to 256 bytes from the start of the message body.
	Arguments []byte
	// ArgumentsSize is the size of the whole body in bytes.
	ArgumentsSize int
}

// JobFailure describes a failed attempt.
type JobFailure struct {
	// Attempt starts at 1.
	Attempt int
	// StartedAt and FailedAt are the start and end of the attempt.
	StartedAt, FailedAt time.Time
	// Error is the handler's error, or describes a timeout. Above 512 bytes, its beginning and its end are kept.
	Error string
}

func jobInfo(j *flotillav1.Job) *JobInfo {
	info := &JobInfo{
		ID: j.GetId(), Queue: j.GetQueue(), CurrentQueue: j.GetCurrentQueue(), State: JobState(j.GetState()),
		SentAt: timeOf(j.GetSentAt()), DueAt: timeOf(j.GetDueAt()), StartedAt: timeOf(j.GetStartedAt()), FinishedAt: timeOf(j.GetFinishedAt()),
		Attempts: int(j.GetAttempts()), Progress: j.GetProgress(), Result: j.GetResult(), Reason: j.GetReason(), ReplacedBy: j.GetReplacedBy(),
	}
	if s := j.GetSummary(); s != nil {
		info.Summary = &JobSummary{Kind: s.GetKind(), Group: s.GetGroup(), Arguments: s.GetArguments(), ArgumentsSize: int(s.GetArgumentsSize())}
	}
	for _, f := range j.GetFailures() {
		info.Failures = append(info.Failures, JobFailure{
			Attempt: int(f.GetAttempt()), StartedAt: timeOf(f.GetStartedAt()), FailedAt: timeOf(f.GetFailedAt()), Error: f.GetError(),
		})
	}
	return info
}

// JobError means that a job finished without success. It matches ErrJobDead, ErrJobCanceled or ErrJobExpired.
type JobError struct {
	// Job is the finished job.
	Job *JobInfo
}

func (e *JobError) Error() string {
	job := e.Job
	text := fmt.Sprintf("flotilla: job %d is %s", job.ID, job.State)
	switch {
	case job.ReplacedBy != 0:
		return fmt.Sprintf("%s: replaced by job %d", text, job.ReplacedBy)
	case job.State == JobDead && len(job.Failures) > 0 && job.Failures[len(job.Failures)-1].Error != "":
		return text + ": " + job.Failures[len(job.Failures)-1].Error
	case job.Reason != "":
		return text + ": " + job.Reason
	}
	return text
}

// Unwrap returns the sentinel for the job's state.
func (e *JobError) Unwrap() error {
	return map[JobState]error{JobDead: ErrJobDead, JobCanceled: ErrJobCanceled, JobExpired: ErrJobExpired}[e.Job.State]
}
