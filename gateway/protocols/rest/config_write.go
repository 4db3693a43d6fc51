package rest

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// publishedConfig is the response to a publish or a rollback.
type publishedConfig struct {
	Version  uint64   `json:"version,string" doc:"The new version number."`
	Warnings []string `json:"warnings,omitempty" doc:"Values that may not mean what their author intended."`
}

// putConfig serves PUT /v1/configs/{document}.
func (h *Handler) putConfig(w http.ResponseWriter, r *http.Request, t target) error {
	req := &flotillav1.PublishConfigRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Name: t.name, Comment: t.query.text("comment"), Fence: t.query.fence(),
		ContentType: cmp.Or(t.query.text("content_type"), declaredType(r)), ExpectedVersion: t.query.expectedVersion(r),
	}
	err := cmp.Or(t.query.err, checkContent(r))
	if err != nil {
		return err
	}
	if req.Body, err = h.readBody(w, r, t.limits); err != nil {
		return err
	}
	published, err := executeIfMatch[*flotillav1.PublishConfigResponse](h, r, t, req, req.ExpectedVersion)
	if err != nil {
		return err
	}
	w.Header().Set("ETag", etag(published.GetVersion()))
	return writeJSON(w, publishedConfig{Version: published.GetVersion(), Warnings: published.GetWarnings()})
}

// rollbackConfig serves POST /v1/configs/{document}/rollback.
func (h *Handler) rollbackConfig(w http.ResponseWriter, r *http.Request, t target) error {
	req := &flotillav1.RollbackConfigRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Name: t.name, Comment: t.query.text("comment"), Fence: t.query.fence(),
		Version: t.query.uint("version"), ExpectedVersion: t.query.expectedVersion(r),
	}
	published, err := executeIfMatch[*flotillav1.RollbackConfigResponse](h, r, t, req, req.ExpectedVersion)
	if err != nil {
		return err
	}
	w.Header().Set("ETag", etag(published.GetVersion()))
	return writeJSON(w, publishedConfig{Version: published.GetVersion()})
}

// executeIfMatch runs a publish or a rollback. expected points to the request's expected version, or is nil.
//
// The state machine compares that with the newest version. After an aborted rollout, the ETag of the served document is older,
// so the request is repeated with the aborted version. The retry of a request that succeeded in this way takes the same path,
// except that its first attempt differs from the request that is stored under its idempotency key.
func executeIfMatch[R proto.Message](h *Handler, r *http.Request, t target, req route.Request, expected *uint64) (R, error) {
	response, err := execute[R](h, r, t, req)
	if err == nil || expected == nil {
		return response, err
	}
	if reason := apierr.ReasonOf(err); reason != flotillav1.Reason_REASON_VERSION_MISMATCH && reason != flotillav1.Reason_REASON_REQUEST_ID_REUSED {
		return response, err
	}
	history, listErr := execute[*flotillav1.ListConfigVersionsResponse](h, r, t, &flotillav1.ListConfigVersionsRequest{Namespace: t.namespace, Name: t.name})
	if listErr != nil && apierr.ReasonOf(listErr) != flotillav1.Reason_REASON_PERMISSION_DENIED {
		return response, listErr
	}
	if aborted := lastAbortedAfter(history.GetVersions(), *expected); aborted != 0 {
		*expected = aborted
		return execute[R](h, r, t, req)
	}
	return response, err
}

// lastAbortedAfter returns the last of the aborted versions that directly follow a served version, or 0 if there is none. The
// history is sorted from newest to oldest.
func lastAbortedAfter(history []*flotillav1.ConfigDocument, served uint64) (aborted uint64) {
	i := slices.IndexFunc(history, func(v *flotillav1.ConfigDocument) bool { return v.GetVersion() == served && !v.GetAborted() })
	for ; i > 0 && history[i-1].GetAborted(); i-- {
		aborted = history[i-1].GetVersion()
	}
	return aborted
}

// deleteConfig serves DELETE /v1/configs/{document}.
func (h *Handler) deleteConfig(w http.ResponseWriter, r *http.Request, t target) error {
	response, err := executeUnconditional[*flotillav1.DeleteConfigResponse](h, r, t, &flotillav1.DeleteConfigRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Name: t.name, Fence: t.query.fence(),
	})
	if err != nil {
		return err
	}
	return writeJSON(w, removal{Deleted: response.GetDeleted()})
}

// declaredType ignores the types that curl and generated clients send by default, which would skip syntax checks.
func declaredType(r *http.Request) string {
	declared := strings.ToValidUTF8(r.Header.Get("Content-Type"), "?")
	if kind, _, _ := strings.Cut(strings.ToLower(declared), ";"); kind == bytesType || kind == "application/x-www-form-urlencoded" {
		return ""
	}
	return declared
}

// expectedVersion converts the conditional headers of a publish. It returns nil if there is no condition.
func (p *params) expectedVersion(r *http.Request) *uint64 {
	switch c, err := conditionOf(r); {
	case err != nil:
		p.refuse(err)
	case c.weak, len(c.revisions) > 1, c.noneOf && len(c.revisions) > 0:
		p.refuse(&mvcc.InvalidError{Field: "If-Match", Message: "must be one ETag without W/; the only other condition for documents is If-None-Match: *"})
	case len(c.revisions) == 1:
		return &c.revisions[0]
	case !c.noneOf:
		return new(uint64(neverRevision))
	}
	return nil
}
