package rest

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/config"
	"github.com/flotillakv/flotilla/shards/procedures/config/document"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// contentTypeHeader holds a document's media type. As Content-Type, it could make a browser execute the document.
const contentTypeHeader = "Flotilla-Content-Type"

var errConfigChanged = &refusal.Error{
	Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.Aborted, HTTPStatus: http.StatusPreconditionFailed,
	Message: "the document matches none of these ETags", Advice: "omit If-Match, or use the version parameter",
}

type configList struct {
	Configs []configInfo `json:"configs" doc:"The documents, sorted by name."`
	More    bool         `json:"more,omitempty" doc:"More documents follow: pass the last name as after."`
}

type configInfo struct {
	Name           string `json:"name" doc:"The document's name."`
	CurrentVersion uint64 `json:"current_version,string" doc:"The version served to clients outside a rollout."`
	NewestVersion  uint64 `json:"newest_version,string" doc:"The latest version, which may be rolling out or aborted."`
	RollingOut     bool   `json:"rolling_out,omitempty" doc:"Whether a rollout is active."`
}

type configHistory struct {
	Versions []configVersion `json:"versions" doc:"The versions, newest first."`
	More     bool            `json:"more,omitempty" doc:"More versions follow: pass the last version as before."`
}

type configVersion struct {
	Version     uint64    `json:"version,string" doc:"The version number."`
	PublishTime time.Time `json:"publish_time" doc:"When it was published."`
	Author      string    `json:"author" doc:"The credential that published it."`
	Comment     string    `json:"comment,omitempty" doc:"The publisher's description of the change."`
	Aborted     bool      `json:"aborted,omitempty" doc:"Whether its rollout was aborted or replaced."`
}

// getConfig serves GET /v1/configs/{document}.
func (h *Handler) getConfig(w http.ResponseWriter, r *http.Request, t target) error {
	asJSON, read := t.query.Has("format"), h.servedConfig
	if asJSON && t.query.Get("format") != "json" {
		return &mvcc.InvalidError{Field: "format", Message: "must be json"}
	}
	if t.query.Has("version") {
		read = h.configAtVersion
	}
	doc, err := read(r, t)
	body, contentType := doc.GetBody(), doc.GetContentType()
	switch {
	case err != nil:
		return err
	case doc.GetVersion() == 0:
		return config.ErrNotFound
	case asJSON && !document.HasMeaning(contentType):
		return &mvcc.InvalidError{Field: "format", Message: "requires a JSON, YAML or TOML document"}
	case asJSON:
		if contentType = document.JSON; len(doc.GetJson()) > 0 {
			body = doc.GetJson()
		}
	}
	if ended, err := notModified(w, r, doc.GetVersion(), errConfigChanged); ended || err != nil {
		return err
	}
	if err := intercept.ReserveResponse(r.Context(), proto.Size(doc)); err != nil {
		return err
	}
	w.Header().Set(contentTypeHeader, contentType)
	w.Header().Set("Content-Type", bytesType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	_, _ = w.Write(body) // fails only if the client disconnected
	return nil
}

func (h *Handler) configAtVersion(r *http.Request, t target) (*flotillav1.ConfigDocument, error) {
	if t.query.Has("subject") || t.query.Has("labels") || t.query.Has("wait") {
		return nil, &mvcc.InvalidError{Field: "version", Message: "cannot be combined with subject, labels or wait"}
	}
	got, err := execute[*flotillav1.GetConfigResponse](h, r, t, &flotillav1.GetConfigRequest{Namespace: t.namespace, Name: t.name, Version: t.query.uint("version")})
	return got.GetDocument(), err
}

// servedConfig returns the caller's version. If the caller already has that version, it can wait for another.
func (h *Handler) servedConfig(r *http.Request, t target) (*flotillav1.ConfigDocument, error) {
	req := &flotillav1.FetchConfigsRequest{Namespace: t.namespace, Names: []string{t.name}, Subject: t.query.text("subject"), Labels: t.query.labels()}
	wait := t.query.wait()
	fetched, err := execute[*flotillav1.FetchConfigsResponse](h, r, t, proto.CloneOf(req))
	if err != nil {
		return nil, err
	}
	doc := fetched.GetDocuments()[0]
	if wait.AsDuration() == 0 || doc.GetVersion() == 0 || !matches(headerOf(r, "If-None-Match"), doc.GetVersion(), true) {
		return doc, nil
	}
	req.KnownSerials, req.Wait = []uint64{doc.GetSerial()}, wait
	unchanged := &flotillav1.ConfigDocument{Version: doc.GetVersion(), ContentType: doc.GetContentType()} // frees the body during the wait
	if fetched, err = execute[*flotillav1.FetchConfigsResponse](h, r, t, req); err != nil || len(fetched.GetDocuments()) == 0 {
		return unchanged, err
	}
	return fetched.GetDocuments()[0], nil
}

// labels parses comma-separated name=value pairs.
func (p *params) labels() map[string]string {
	labels := make(map[string]string)
	for pair := range strings.FieldsFuncSeq(p.text("labels"), func(r rune) bool { return r == ',' }) {
		name, value, ok := strings.Cut(pair, "=")
		if _, twice := labels[name]; !ok || twice {
			p.refuse(&mvcc.InvalidError{Field: "labels", Message: "must be pairs with different names, such as zone=a,tier=canary"})
		}
		labels[name] = value
	}
	return labels
}

// listConfigs serves GET /v1/configs.
func (h *Handler) listConfigs(w http.ResponseWriter, r *http.Request, t target) error {
	page, err := executeRead[*flotillav1.ListConfigsResponse](h, r, t, &flotillav1.ListConfigsRequest{
		Namespace: t.namespace, Prefix: t.query.text("prefix"), After: t.query.text("after"), Limit: t.query.uint32("limit"),
	})
	if err != nil {
		return err
	}
	list := configList{Configs: []configInfo{}, More: page.GetMore()}
	for _, c := range page.GetConfigs() {
		list.Configs = append(list.Configs, configInfo{
			Name: c.GetName(), CurrentVersion: c.GetCurrentVersion(), NewestVersion: c.GetNewestVersion(), RollingOut: c.GetRollout() != nil,
		})
	}
	return writeJSON(w, list)
}

// listConfigVersions serves GET /v1/configs/{document}/versions.
func (h *Handler) listConfigVersions(w http.ResponseWriter, r *http.Request, t target) error {
	page, err := executeRead[*flotillav1.ListConfigVersionsResponse](h, r, t, &flotillav1.ListConfigVersionsRequest{
		Namespace: t.namespace, Name: t.name, Before: t.query.uint("before"), Limit: t.query.uint32("limit"),
	})
	if err != nil {
		return err
	}
	history := configHistory{Versions: []configVersion{}, More: page.GetMore()}
	for _, v := range page.GetVersions() {
		history.Versions = append(history.Versions, configVersion{
			Version: v.GetVersion(), PublishTime: v.GetPublishTime().AsTime(), Author: v.GetAuthor(), Comment: v.GetComment(), Aborted: v.GetAborted(),
		})
	}
	return writeJSON(w, history)
}
