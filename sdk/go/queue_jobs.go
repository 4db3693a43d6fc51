package flotilla

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/jsonvalue"
)

// jobWaitDefault limits a wait whose context has no deadline.
const jobWaitDefault = 5 * time.Minute

// A JobRef identifies a job. It is a *SendResult, a JobID or a JobHandle.
type JobRef interface {
	identify(*flotillav1.GetJobRequest) error
}

// JobID is a message ID. A lookup by ID requires the queue-receive or inspect permission.
type JobID uint64

func (id JobID) identify(req *flotillav1.GetJobRequest) error {
	req.Id = uint64(id)
	return nil
}

// JobHandle is an unguessable reference to a job. A lookup by handle requires the queue-send or inspect permission.
type JobHandle string

func (h JobHandle) identify(req *flotillav1.GetJobRequest) error {
	req.Handle = string(h)
	return nil
}

func (r *SendResult) identify(req *flotillav1.GetJobRequest) error {
	switch {
	case r == nil:
		return invalid("job", "is nil: check the error of the send")
	case r.Handle != "":
		return r.Handle.identify(req)
	case r.Duplicate:
		return JobID(r.ID).identify(req)
	}
	return ErrJobNotTracked
}

// Job returns a job's status in constant time, or ErrJobNotFound. See QueueSettings.JobRetention.
func (q *Queue) Job(ctx context.Context, ref JobRef) (*JobInfo, error) {
	req := &flotillav1.GetJobRequest{Namespace: q.namespace, Queue: q.name}
	if err := ref.identify(req); err != nil {
		return nil, err
	}
	response, err := readWithRetry(ctx, q.client, req, q.client.jobs.GetJob)
	if err != nil {
		return nil, err
	}
	return jobInfo(response.GetJob()), nil
}

// WaitJob waits until a job is done, and returns it with its result. It returns a JobError if the job finishes in any
// other state. The wait continues through outages until ctx is done, or for five minutes if ctx has no deadline.
// Ending the wait does not cancel the job.
func (q *Queue) WaitJob(ctx context.Context, ref JobRef) (*JobInfo, error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, jobWaitDefault)
		defer cancel()
	}
	job, loop := &JobInfo{}, q.client.newRetryLoop(false)
	defer loop.finish()
	for !job.State.Finished() {
		var err error
		if job, err = q.awaitJob(ctx, ref, loop); err != nil {
			return nil, err
		}
	}
	if job.State != JobDone {
		return nil, &JobError{Job: job}
	}
	return job, nil
}

// awaitJob waits on the client's stream of waits, or else makes one long poll. The job may still be unfinished.
func (q *Queue) awaitJob(ctx context.Context, ref JobRef, loop *retryLoop) (*JobInfo, error) {
	c, req, response := q.client, &flotillav1.GetJobRequest{Namespace: q.namespace, Queue: q.name}, &flotillav1.GetJobResponse{}
	if err := ref.identify(req); err != nil {
		return nil, err
	}
	waitRequest, err := anypb.New(req)
	if err != nil {
		return nil, err
	}
	var wait *durationpb.Duration
	asked := time.Now()
	packed, err := c.waits.await(ctx, q.namespace, waitRequest)
	switch {
	case err == nil && packed != nil:
		err = packed.UnmarshalTo(response)
		return jobInfo(response.GetJob()), err
	case errors.Is(err, errNoStream):
		wait = durationpb.New(awaitFor)
	case err != nil:
		if time.Since(asked) > awaitFor { // the server had accepted the wait
			loop.succeeded()
		}
		// After any other error, the read below gets the final response, for example with a renewed token.
		if pause, again := loop.shouldRetry(err); ctx.Err() != nil || again && !c.backOff(ctx, pause) {
			return nil, c.stopped(ctx, err)
		}
	}
	err = c.persist(ctx, awaitMax, loop, func(ctx context.Context) (err error) {
		req := proto.CloneOf(req) // a hedged request may still be reading the previous one
		req.Wait = wait
		response, err = readState(ctx, c, req, wait != nil, c.jobs.GetJob)
		wait = nil // after a failure, detect recovery immediately
		return err
	})
	if err != nil {
		return nil, err
	}
	return jobInfo(response.GetJob()), nil
}

// JobResult is like Queue.WaitJob, and decodes the result as JSON. See HandleJobResult.
//
//	sent, err := queue.SendJob(ctx, Resize{Image: "cat.png"}, nil)
//	thumbnail, err := flotilla.JobResult[Thumbnail](ctx, queue, sent)
func JobResult[R any](ctx context.Context, q *Queue, ref JobRef) (R, error) {
	var result R
	job, err := q.WaitJob(ctx, ref)
	if err != nil {
		return result, err
	}
	if len(job.Result) == 0 {
		return result, fmt.Errorf("flotilla: job %d is done, but has no result: %s", job.ID, cmp.Or(job.Reason, "it was acknowledged without one"))
	}
	if err := jsonvalue.Decode(job.Result, &result); err != nil {
		return result, fmt.Errorf("flotilla: cannot decode the result of job %d: %w", job.ID, err)
	}
	return result, nil
}

// Jobs iterates over the queue's jobs in one state, without their results. Finished jobs are listed by descending ID.
// Iteration stops after an error.
func (q *Queue) Jobs(ctx context.Context, state JobState) iter.Seq2[*JobInfo, error] {
	return func(yield func(*JobInfo, error) bool) {
		for token := ""; ; {
			req := &flotillav1.ListJobsRequest{Namespace: q.namespace, Queue: q.name, State: flotillav1.JobState(state), PageToken: token}
			page, err := readWithRetry(ctx, q.client, req, q.client.jobs.ListJobs)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, job := range page.GetJobs() {
				if !yield(jobInfo(job), nil) {
					return
				}
			}
			if token = page.GetNextPageToken(); token == "" {
				return
			}
		}
	}
}

// CancelJob cancels a job, even if it is running, and deletes its message. The handler's context is canceled at its
// next heartbeat, and the job is not retried. It returns ErrMessageNotFound if the message has already been deleted.
func (q *Queue) CancelJob(ctx context.Context, ref JobRef) error {
	job, err := q.jobWithMessage(ctx, ref)
	if err != nil {
		return err
	}
	req := &flotillav1.CancelMessageRequest{Namespace: q.namespace, RequestId: q.client.ids.next(), Queue: job.CurrentQueue, Id: job.ID, Running: true}
	_, err = callWithRetry(ctx, q.client, req, q.client.queues.CancelMessage)
	return err
}

// RetryJob makes a dead or delayed job ready now. It returns ErrMessageInFlight if the job is running, and
// ErrMessageNotFound if its message has been deleted.
func (q *Queue) RetryJob(ctx context.Context, ref JobRef) error {
	job, err := q.jobWithMessage(ctx, ref)
	if err != nil {
		return err
	}
	holder := &Queue{client: q.client, namespace: q.namespace, name: job.CurrentQueue}
	if job.State == JobDead {
		return holder.RedriveMessage(ctx, job.ID, job.Queue)
	}
	return holder.Reschedule(ctx, job.ID, nil)
}

func (q *Queue) jobWithMessage(ctx context.Context, ref JobRef) (*JobInfo, error) {
	job, err := q.Job(ctx, ref)
	if err == nil && job.CurrentQueue == "" {
		return nil, &Error{
			Code: connect.CodeNotFound, Reason: flotillav1.Reason_REASON_MESSAGE_NOT_FOUND,
			Message: fmt.Sprintf("job %d is %s, and its message has been deleted", job.ID, job.State),
		}
	}
	return job, err
}
