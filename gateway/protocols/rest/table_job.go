package rest

import "net/http"

// jobEndpoints must precede queueEndpoints, whose last path matches everything below a message.
func jobEndpoints() []Endpoint {
	var (
		queue   = Param{Name: "queue", Doc: "The queue. Slashes in its name are sent as %2F."}
		message = []Param{queue, {Name: "receipt", Doc: "The message's receipt."}}
		once    = []Param{idempotencyKey()}
	)
	return []Endpoint{
		{Path: "queues/{queue}/jobs/{job}", Params: []Param{queue, {Name: "job", Doc: "The job's handle, or its ID."}}, Operations: []Operation{{
			Name: "showJob", Method: http.MethodGet, serve: (*Handler).getJob, waits: true, Doc: "Returns a job's state and result, and can wait for it to finish.",
			Query:   []Param{{Name: "wait", Kind: Span, Doc: "How long to wait for the job to finish, up to 1m. The wait ends after 50s at the latest."}},
			Answers: []Answer{{Status: http.StatusOK, Doc: "The job, which may be unfinished.", JSON: jobStatus{}}},
		}}},
		{Path: "queues/{queue}/messages/{receipt}/result", Params: message, Operations: []Operation{{
			Name: "completeJob", Method: http.MethodPost, serve: (*Handler).completeJob, Doc: "Acknowledges a received message, and stores its result.",
			Query: []Param{fenceParam()}, Headers: once, Body: "The result, up to 16 KiB.",
			Answers: []Answer{{Status: http.StatusNoContent, Doc: "The message is acknowledged."}},
		}}},
		{Path: "queues/{queue}/messages/{receipt}/progress", Params: message, Operations: []Operation{{
			Name: "setJobProgress", Method: http.MethodPost, serve: (*Handler).reportProgress, Doc: "Stores a job's progress, and restarts its visibility timeout.",
			Query:   []Param{{Name: "visibility", Kind: Span, Doc: "The new visibility timeout, from now. The default is the queue's setting."}, fenceParam()},
			Headers: once, Body: "The progress, up to 1 KiB.",
			Answers: []Answer{{Status: http.StatusNoContent, Doc: "The job is still running."}},
		}}},
	}
}
