package rest

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestFenceParameterIsParsed(t *testing.T) {
	t.Parallel()
	of := func(query string) (*flotillav1.Fence, error) {
		params := onlyParams(httptest.NewRequest(http.MethodPut, "/v1/kv/a?"+query, nil), []Param{{Name: "fence"}})
		require.NoError(t, params.err)
		return params.fence(), params.err
	}
	for query, want := range map[string]*flotillav1.Fence{
		"": nil, "fence=reports:7": {Lock: "reports", Token: 7}, "fence=a%3Ab%C3%A9:18446744073709551615": {Lock: "a:bé", Token: 1<<64 - 1},
	} {
		got, err := of(query)
		require.NoError(t, err, query)
		require.Equal(t, want, got, query)
	}
	for _, query := range []string{"fence", "fence=", "fence=7", "fence=:7", "fence=reports", "fence=reports:", "fence=reports:-1", "fence=%ff:1"} {
		_, err := of(query)
		require.ErrorContains(t, err, "as in reports:7", query)
	}
}

// TestTimes checks that parameters accept the same time formats as the CLI.
func TestTimes(t *testing.T) {
	t.Parallel()
	of := func(text string) (*durationpb.Duration, error) {
		p := &params{Values: url.Values{"ttl": {text}}}
		return p.duration("ttl"), p.err
	}
	for text, want := range map[string]time.Duration{
		"30": 30 * time.Second, "30s": 30 * time.Second, "15m": 15 * time.Minute, "12h": 12 * time.Hour, "7d": 7 * 24 * time.Hour, "2w": 14 * 24 * time.Hour,
	} {
		got, err := of(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got.AsDuration(), text)
	}
	for _, text := range []string{"", "-5", "-5s", "1d-5h", "5x"} {
		_, err := of(text)
		require.ErrorContains(t, err, "must be a duration such as 30s, 5m or 7d", text)
	}
}

func TestTargetOf(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]target{
		"/v1/kv":              {},
		"/v1/kv/":             {},
		"/v1/kv/a":            {key: []byte("a")},
		"/v1/kv/a/b":          {key: []byte("a/b")},
		"/v1/kv/a//b":         {key: []byte("a//b")},
		"/v1/kv/../b":         {key: []byte("../b")},
		"/v1/kv/a%2Fb%00%ff":  {key: []byte("a/b\x00\xff")},
		"/v1/kv/ns/x":         {key: []byte("ns/x")},
		"/v1/ns/prod/kv":      {namespace: "prod"},
		"/v1/ns/prod/kv/kv/a": {namespace: "prod", key: []byte("kv/a")},
	} {
		got := matchOf(httptest.NewRequest(http.MethodGet, path, nil))
		require.NoError(t, got.err, path)
		require.Equal(t, want, got.target, path)
	}
	for _, path := range []string{"/v1/kvs", "/v1/ns/", "/v1/ns/prod", "/v1/ns//kv/a", "/v1/ns/prod/keys"} {
		require.ErrorIs(t, matchOf(httptest.NewRequest(http.MethodGet, path, nil)).err, apierr.ErrNoSuchPath, path)
	}
}
