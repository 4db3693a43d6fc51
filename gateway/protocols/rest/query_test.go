package rest

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

func TestQueryOf(t *testing.T) {
	t.Parallel()
	of := func(query string) *http.Request {
		r := httptest.NewRequest(http.MethodGet, "/v1/kv", nil)
		r.URL.RawQuery = query
		return r
	}
	for query, want := range map[string]string{
		"":                              "",
		"&&":                            "",
		"prefix=a%2Fb+c&limit=3":        "a/b c",
		"prefix=%25%3B%26%3D%ff":        "%;&=\xff",
		"prefix=a=b":                    "a=b",
		"prefix=a&prefix=a":             "a",
		"name[]=a&name[]=b&prefix=list": "list",
	} {
		got, err := QueryOf(of(query))
		require.NoError(t, err, query)
		require.Equal(t, want, got.Get("prefix"), query)
	}
	for query, wrong := range map[string]string{
		"prefix=load/100%/":              `"prefix" has an invalid percent escape`,
		"prefix=%zz":                     `"prefix" has an invalid percent escape`,
		"limit=1&pre%fix=a":              `"pre%fix" has an invalid percent escape`,
		"prefix=a;b":                     `"prefix" has a semicolon`,
		"prefix=a;limit=3":               `"prefix" has a semicolon`,
		"prefix=a&prefix=b":              `"prefix" is given twice`,
		"prefix=a&prefix=":               `"prefix" is given twice`,
		strings.Repeat("x", 1000) + "=%": `x..." has an invalid percent escape`,
	} {
		_, err := QueryOf(of(query))
		require.ErrorAs(t, err, new(*mvcc.InvalidError), query)
		require.ErrorContains(t, err, wrong)
		require.Less(t, len(err.Error()), 300)
		_, err = asksToWatch(of(query), target{})
		require.ErrorContains(t, err, wrong, "ignoring the error would watch the wrong keys")
	}
}

func TestUnknownOrMalformedParametersAreRejected(t *testing.T) {
	t.Parallel()
	r := httptest.NewRequest(http.MethodGet, "/v1/kv?prefx=a&limit=-1&keys_only=maybe&revision=7&start_revision=x&prev_kv=2&start=&end", nil)
	require.ErrorContains(t, onlyParams(r, paramsNamed("limit", "keys_only", "revision", "prefix", "start_revision", "prev_kv", "start", "end")).err, `"prefx"`)
	require.ErrorContains(t, onlyParams(r, nil).err, "supported parameters: none")
	known := func() *params {
		query := onlyParams(r, paramsNamed("limit", "keys_only", "revision", "prefx", "start_revision", "prev_kv", "start", "end"))
		require.NoError(t, query.err)
		return query
	}
	for _, name := range []string{"limit", "start_revision"} {
		query := known()
		query.uint(name)
		require.ErrorContains(t, query.err, name)
	}
	for _, name := range []string{"keys_only", "prev_kv"} {
		query := known()
		query.bool(name)
		require.ErrorContains(t, query.err, name)
		query.uint("limit")
		require.ErrorContains(t, query.err, name, "only the first error is reported")
	}
	query := known()
	require.Equal(t, uint64(7), query.uint("revision"))
	for _, name := range []string{"start", "end", "none"} { // an empty parameter counts as absent, because URL templates produce them
		require.Zero(t, query.uint(name))
		require.False(t, query.bool(name))
	}
	require.NoError(t, query.err)
}

func paramsNamed(names ...string) (known []Param) {
	for _, name := range names {
		known = append(known, Param{Name: name})
	}
	return known
}
