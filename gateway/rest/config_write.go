package rest

import (
	"cmp"
	"net/http"
	"strings"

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
	published, err := execute[*flotillav1.PublishConfigResponse](h, r, t, req)
	if err != nil {
		return err
	}
	w.Header().Set("ETag", etag(published.GetVersion()))
	return writeJSON(w, publishedConfig{Version: published.GetVersion(), Warnings: published.GetWarnings()})
}

// rollbackConfig serves POST /v1/configs/{document}/rollback.
func (h *Handler) rollbackConfig(w http.ResponseWriter, r *http.Request, t target) error {
	published, err := execute[*flotillav1.RollbackConfigResponse](h, r, t, &flotillav1.RollbackConfigRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Name: t.name, Comment: t.query.text("comment"), Fence: t.query.fence(),
		Version: t.query.uint("version"), ExpectedVersion: t.query.expectedVersion(r),
	})
	if err != nil {
		return err
	}
	w.Header().Set("ETag", etag(published.GetVersion()))
	return writeJSON(w, publishedConfig{Version: published.GetVersion()})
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
