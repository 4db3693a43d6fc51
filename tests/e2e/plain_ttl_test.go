package e2e

import (
	"math"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestTTLsOverPlainHTTP(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	c := curlOf(node)
	const path = "/v1/ttl/sessions/7"
	hoursLeft := func(read answer) int {
		require.Equal(t, "eve", read.ok(t).body)
		seconds, err := strconv.ParseFloat(read.header.Get("Flotilla-TTL"), 64)
		require.NoError(t, err)
		return int(math.Round(seconds / 3600))
	}
	for _, missing := range []answer{c.get(t, path), c.do(t, http.MethodPost, path, ""), c.put(t, path+"?ttl=1h", ""), c.delete(t, path)} {
		missing.refused(t, http.StatusNotFound, flotillav1.Reason_REASON_KEY_NOT_FOUND)
	}

	tag := c.put(t, "/v1/kv/sessions/7?ttl=1h", "eve").ok(t).header.Get("ETag")
	for _, invalid := range []answer{
		c.put(t, path, ""), c.put(t, path+"?ttl=0s", ""), c.put(t, path+"?ttl=2h", "a value"),
		c.do(t, http.MethodPost, path, "ttl=5h"), c.do(t, http.MethodPost, "/v1/ratelimits/b?rate=10", "cost=5"),
	} {
		invalid.refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)
	}
	require.Equal(t, 1, hoursLeft(c.get(t, path)))
	require.Equal(t, 3, hoursLeft(c.do(t, http.MethodPost, path+"?ttl=3h", "")))
	c.put(t, path+"?ttl=2h", "", "If-Match", tag).ok(t)
	require.Equal(t, http.StatusPreconditionFailed, c.do(t, http.MethodDelete, path, "", "If-Match", tag).status)
	require.Equal(t, 2, hoursLeft(c.get(t, path)))
	c.delete(t, path).ok(t)
	require.Empty(t, c.get(t, path).ok(t).header.Get("Flotilla-TTL"))

	revision := c.put(t, path+"?ttl=1s", "").ok(t).header.Get("Flotilla-Revision")
	events := descriptionOf(t, node).open(t, "watchKeys", http.MethodGet, "/v1/kv?watch=true&start_revision="+revision, "", http.Header{})
	for line := ""; !strings.Contains(line, `"expired":true`); {
		var err error
		line, err = events.ReadString('\n')
		require.NoError(t, err)
	}
}

func TestTTLCommands(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	for _, step := range [][2]string{
		{"put s eve --ttl 90m", "revision 2"},
		{"ttl s", `^1h\d+m`},
		{"extend s 150m", "^eve$"},
		{"ttl s -o json", `"value":"eve".*"mod_revision":"2".*"remaining_ttl":"2h`},
		{"remove-ttl s", "revision 3"},
		{"ttl s", "^none\n$"},
		{"set-ttl s 1s --if-revision 3", "revision 4"},
		{"watch s --from 5 --count 1", "^5 delete s\n$"},
		{"watch s --from 5 --count 1 -o json", `"type":"delete".*"expired":true`},
	} {
		result := node.Home.Run(t, strings.Fields("kv "+step[0])...)
		require.Zero(t, result.Code, result.Stderr)
		require.Regexp(t, step[1], result.Stdout, step[0])
	}
}
