package rest

import (
	"net/http"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/flotillakv/flotilla/gateway/apierr"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// An endpoint is a path below /v1/, or below /v1/ns/{namespace}/, with a handler for each method. A part in braces stands for any one segment.
type endpoint struct {
	path              string
	get, post, delete func(*Handler, http.ResponseWriter, *http.Request) error
}

// endpoints are all paths but those of keys (targetOf), of metrics, and of sending, receiving and acknowledging (queueOf).
//
//nolint:gochecknoglobals // a table that nothing changes
var endpoints = []endpoint{
	{path: "queues/{queue}/messages/{receipt}/extend", post: (*Handler).extend},
	{path: "queues/{queue}/messages/{receipt}/nack", post: (*Handler).nack},
	{path: "locks/{lock}", get: (*Handler).showLock, post: (*Handler).takeLock},
	{path: "locks/{lock}/{token}", delete: (*Handler).releaseLock},
	{path: "locks/{lock}/{token}/renew", post: (*Handler).renewLock},
	{path: "services", get: (*Handler).listTargets},
}

// A match is an endpoint with what a path has in the places of its braces, still percent-encoded.
type match struct {
	*endpoint

	values map[string]string
}

// endpointOf finds the endpoint of a path as it was sent.
func endpointOf(escapedPath string) (match, bool) {
	rest, namespace := strings.TrimPrefix(escapedPath, "/v1/"), ""
	if after, ok := strings.CutPrefix(rest, "ns/"); ok {
		if namespace, rest, _ = strings.Cut(after, "/"); namespace == "" {
			return match{}, false
		}
	}
	if strings.HasPrefix(rest, "kv") { // most requests
		return match{}, false
	}
	for i := range endpoints {
		if values, ok := endpoints[i].values(rest); ok {
			values["namespace"] = namespace
			return match{&endpoints[i], values}, true
		}
	}
	return match{}, false
}

func (e *endpoint) values(path string) (map[string]string, bool) {
	if strings.Count(path, "/") != strings.Count(e.path, "/") {
		return nil, false
	}
	values, segments := make(map[string]string), strings.Split(path, "/")
	for i, wanted := range strings.Split(e.path, "/") {
		if name, ok := strings.CutPrefix(wanted, "{"); ok && segments[i] != "" {
			values[strings.TrimSuffix(name, "}")] = segments[i]
		} else if segments[i] != wanted {
			return nil, false
		}
	}
	return values, true
}

// Route is a path without what its caller has chosen and without its namespace, such as "locks/{lock}"; "" for keys, and for sending, receiving and acknowledging.
func Route(escapedPath string) string {
	if m, ok := endpointOf(escapedPath); ok {
		return m.path
	}
	return ""
}

// handler is nil for a method that the endpoint does not take.
func (e *endpoint) handler(method string) func(*Handler, http.ResponseWriter, *http.Request) error {
	switch method {
	case http.MethodGet, http.MethodHead:
		return e.get
	case http.MethodPost:
		return e.post
	case http.MethodDelete:
		return e.delete
	default:
		return nil
	}
}

// serve calls the handler, which reads the parts of the path by Request.PathValue.
func (m match) serve(h *Handler, w http.ResponseWriter, r *http.Request) error {
	handle := m.handler(r.Method)
	if handle == nil {
		var allowed []string
		for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodPost, http.MethodDelete} {
			if m.handler(method) != nil {
				allowed = append(allowed, method)
			}
		}
		return &apierr.MethodError{Allow: strings.Join(allowed, ", ")}
	}
	for name, escaped := range m.values {
		value, err := url.PathUnescape(escaped)
		if err != nil || !utf8.ValidString(value) {
			return &mvcc.InvalidError{Field: name, Message: "must be UTF-8"}
		}
		r.SetPathValue(name, value)
	}
	return handle(h, w, r)
}
