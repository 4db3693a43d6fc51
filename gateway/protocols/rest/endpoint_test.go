package rest

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
)

// TestRouting checks which operation or error status each request maps to. It includes unusual paths, such as those with empty segments,
// because released versions accept them.
func TestRouting(t *testing.T) {
	t.Parallel()
	for request, want := range map[string]string{
		"GET /v1/kv/":                            "listKeys",
		"HEAD /v1/kv/a?watch=true":               "getKey",
		"GET /v1/kv/a?watch=false":               "getKey",
		"GET /v1/kv/a?watch=true":                "watchKey",
		"GET /v1/ns/n/kv?watch=1":                "watchKeys",
		"GET /v1/kv/a?watch=maybe":               "400",
		"POST /v1/kv/a?add=1":                    "addToKey",
		"POST /v1/kv/a":                          "405 GET, HEAD, PUT, DELETE",
		"PATCH /v1/kv/a?add=1":                   "405 GET, HEAD, PUT, DELETE",
		"PUT /v1/kv":                             "405 GET, HEAD, DELETE",
		"POST /v1/queues/q/messages/":            "sendMessage",
		"POST /v1/queues//messages":              "sendMessage",
		"POST /v1/ns//queues/q/receive/":         "receiveMessage",
		"POST /v1/queues/q/receive/more":         "404",
		"PUT /v1/queues/%FF/messages":            "400",
		"GET /v1/queues/q/messages/7?watch=true": "showMessage",
		"GET /v1/queues/q/messages/1f-0-k":       "405 DELETE",
		"PUT /v1/queues/q/messages/7":            "405 GET, HEAD, DELETE",
		"DELETE /v1/queues/q/messages/a/b":       "deleteMessage",
		"POST /v1/queues/q/messages/1f-0-k/nack": "nackMessage",
		"GET /v1/queues/q":                       "404",
		"POST /v1/locks/a%2Fb":                   "takeLock",
		"POST /v1/locks/a/b":                     "405 DELETE",
		"POST /v1/locks/a/":                      "404",
		"POST /v1/locks/":                        "404",
		"POST /v1/ns//locks/a":                   "404",
		"GET /v1/ns/n/metrics":                   "404",
	} {
		method, path, _ := strings.Cut(request, " ")
		m := matchOf(httptest.NewRequest(method, path, nil))
		if m.err == nil {
			require.Equal(t, want, m.operation.Name, request)
			continue
		}
		got := strconv.Itoa(apierr.HTTPStatus(m.err))
		if refused, ok := errors.AsType[*apierr.MethodError](m.err); ok {
			got += " " + refused.Allow
		}
		require.Equal(t, want, got, request)
	}
}

// No route is shadowed by an earlier route, and each route documents its path parameters.
func TestEveryOperationCanBeReached(t *testing.T) {
	t.Parallel()
	part := regexp.MustCompile(`\{\w+\}`)
	for _, e := range Endpoints() {
		var described []string
		for _, p := range e.Params {
			described = append(described, "{"+p.Name+"}")
		}
		require.Equal(t, part.FindAllString(e.Path, -1), described)
		path := Base + part.ReplaceAllString(e.Path, "7")
		require.True(t, Serves(path), path)
		require.Equal(t, Base+e.Path, Route(path))
		for _, op := range e.Operations {
			r := httptest.NewRequest(op.Method, path+"?add=1", nil)
			if op.Stream {
				r.Header.Set("Accept", "text/event-stream")
			}
			m := matchOf(r)
			require.NoError(t, m.err, op.Name)
			require.Equal(t, op.Name, m.operation.Name)
		}
	}
}

// Metric labels never contain text from the request path. Otherwise clients could create any number of time series.
func TestMetricLabelsContainNoTextFromTheRequestPath(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{
		"/v1/ns/n/mine": "other /v1/kv", "/v1/ns/n/": "other /v1/kv", "/v1/locks/a/b/c/d": "other /v1/locks", "/v1/locks/a/b": "other /v1/locks",
		"/v1/ns/n/locks/mine": "GET /v1/locks/{lock}",
	} {
		r := httptest.NewRequest(http.MethodGet, path, nil)
		m := matchOf(r)
		require.Equal(t, want, m.procedure(r), path)
	}
}
