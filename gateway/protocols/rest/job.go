package rest

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

type jobStatus struct {
	ID             uint64       `json:"id,string" doc:"The message ID."`
	State          string       `json:"state" doc:"delayed, ready, running, done, dead, canceled or expired."`
	Finished       bool         `json:"finished" doc:"Whether the job is done, dead, canceled or expired."`
	CurrentQueue   string       `json:"current_queue,omitempty" doc:"The queue that holds the message, unless it was deleted."`
	SentAt         time.Time    `json:"sent_at" doc:"When the job was sent."`
	DueAt          *time.Time   `json:"due_at,omitempty" doc:"When a delayed job becomes ready."`
	StartedAt      *time.Time   `json:"started_at,omitempty" doc:"When the latest attempt started."`
	FinishedAt     *time.Time   `json:"finished_at,omitempty" doc:"When the job finished."`
	Attempts       uint32       `json:"attempts" doc:"The number of attempts."`
	Failures       []jobFailure `json:"failures,omitempty" doc:"The last five failed attempts, oldest first."`
	Progress       string       `json:"progress,omitempty" doc:"The progress, if it is UTF-8."`
	ProgressBase64 []byte       `json:"progress_base64,omitempty" doc:"The progress, if it is not UTF-8."`
	Result         string       `json:"result,omitempty" doc:"The result, if it is UTF-8."`
	ResultBase64   []byte       `json:"result_base64,omitempty" doc:"The result, if it is not UTF-8."`
	Reason         string       `json:"reason,omitempty" doc:"Why the job was canceled, or why the result of a push request was not stored."`
	ReplacedBy     string       `json:"replaced_by,omitempty" doc:"The ID of the message that replaced the job."`
	Summary        *jobSummary  `json:"summary,omitempty" doc:"What the job was sent with, if the caller may read the queue's messages."`
}

type jobSummary struct {
	Kind            string `json:"kind,omitempty" doc:"The job's kind."`
	Group           string `json:"group,omitempty" doc:"The message group ID."`
	Arguments       string `json:"arguments,omitempty" doc:"Up to 256 bytes from the start of the body, if they are UTF-8."`
	ArgumentsBase64 []byte `json:"arguments_base64,omitempty" doc:"The same bytes, if they are not UTF-8."`
	ArgumentsSize   uint32 `json:"arguments_size" doc:"The size of the whole body in bytes."`
}

type jobFailure struct {
	Attempt  uint32    `json:"attempt" doc:"The number of the attempt."`
	FailedAt time.Time `json:"failed_at" doc:"When it failed."`
	Error    string    `json:"error" doc:"Why it failed."`
}

// getJob serves GET /v1/queues/{queue}/jobs/{job}.
func (h *Handler) getJob(w http.ResponseWriter, r *http.Request, t target) error {
	req := &flotillav1.GetJobRequest{Namespace: t.namespace, Queue: t.name, Handle: t.id, Wait: t.query.wait()}
	if id, err := strconv.ParseUint(t.id, 10, 64); err == nil {
		req.Id, req.Handle = id, ""
	}
	response, err := executeRead[*flotillav1.GetJobResponse](h, r, t, req)
	if err != nil {
		return err
	}
	j := response.GetJob()
	status := jobStatus{
		ID: j.GetId(), State: strings.ToLower(strings.TrimPrefix(j.GetState().String(), "JOB_STATE_")),
		Finished: j.GetState() >= flotillav1.JobState_JOB_STATE_DONE, CurrentQueue: j.GetCurrentQueue(),
		SentAt: j.GetSentAt().AsTime(), DueAt: optionalTime(j.GetDueAt()), StartedAt: optionalTime(j.GetStartedAt()), FinishedAt: optionalTime(j.GetFinishedAt()),
		Attempts: j.GetAttempts(), Reason: j.GetReason(), ReplacedBy: optionalNumber(j.GetReplacedBy()),
	}
	status.Progress, status.ProgressBase64 = text(j.GetProgress())
	status.Result, status.ResultBase64 = text(j.GetResult())
	if s := j.GetSummary(); s != nil {
		status.Summary = &jobSummary{Kind: s.GetKind(), Group: s.GetGroup(), ArgumentsSize: s.GetArgumentsSize()}
		status.Summary.Arguments, status.Summary.ArgumentsBase64 = text(s.GetArguments())
	}
	for _, f := range j.GetFailures() {
		status.Failures = append(status.Failures, jobFailure{Attempt: f.GetAttempt(), FailedAt: f.GetFailedAt().AsTime(), Error: f.GetError()})
	}
	return writeJSON(w, status)
}

// completeJob serves POST /v1/queues/{queue}/messages/{receipt}/result.
func (h *Handler) completeJob(w http.ResponseWriter, r *http.Request, t target) (err error) {
	req := &flotillav1.AckMessagesRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name, Receipts: []string{t.id}, Fence: t.query.fence(),
	}
	if req.Results, err = h.bodyOfReceipt(w, r, t); err != nil {
		return err
	}
	return settle[*flotillav1.AckMessagesResponse](h, w, r, req)
}

// reportProgress serves POST /v1/queues/{queue}/messages/{receipt}/progress.
func (h *Handler) reportProgress(w http.ResponseWriter, r *http.Request, t target) (err error) {
	req := &flotillav1.ExtendMessagesRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name, Receipts: []string{t.id},
		Visibility: t.query.duration("visibility"), Fence: t.query.fence(),
	}
	if req.Progress, err = h.bodyOfReceipt(w, r, t); err != nil {
		return err
	}
	return settle[*flotillav1.ExtendMessagesResponse](h, w, r, req)
}

// bodyOfReceipt returns the body as the value for a request's only receipt. It also reports errors in the parsed parameters.
func (h *Handler) bodyOfReceipt(w http.ResponseWriter, r *http.Request, t target) ([][]byte, error) {
	if err := cmp.Or(t.query.err, checkContent(r)); err != nil {
		return nil, err
	}
	body, err := h.readBody(w, r, t.limits)
	return [][]byte{body}, err
}
