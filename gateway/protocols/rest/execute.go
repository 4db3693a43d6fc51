package rest

import (
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// removal is the response to deleting a document or a schedule.
type removal struct {
	Deleted bool `json:"deleted" doc:"False if there was nothing to delete."`
}

// execute runs a request, unless a parameter that it was built from is invalid.
func execute[R proto.Message](h *Handler, r *http.Request, t target, req route.Request) (none R, _ error) {
	if t.query.err != nil {
		return none, t.query.err
	}
	return route.Do[R](r.Context(), h.exec, req)
}

// executeRead is execute for a read that is returned as JSON. It reserves memory for the response.
func executeRead[R proto.Message](h *Handler, r *http.Request, t target, req route.Request) (R, error) {
	response, err := execute[R](h, r, t, req)
	if err != nil {
		return response, err
	}
	intercept.HoldOf(r.Context()).Copies(intercept.CopiesOfJSON)
	return response, intercept.ReserveResponse(r.Context(), proto.Size(response))
}

// executeUnconditional is execute for a write that cannot evaluate conditional headers. Ignoring them could lose data.
func executeUnconditional[R proto.Message](h *Handler, r *http.Request, t target, req route.Request) (R, error) {
	for _, name := range []string{"If-Match", "If-None-Match"} {
		if len(r.Header.Values(name)) > 0 {
			t.query.refuse(&mvcc.InvalidError{Field: name, Message: "is not supported for this request"})
		}
	}
	return execute[R](h, r, t, req)
}
