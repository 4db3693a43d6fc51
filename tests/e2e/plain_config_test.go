package e2e

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestConfigsOverPlainHTTP(t *testing.T) {
	t.Parallel()
	c := curlOf(process.Shared(t))
	const path = "/v1/configs/app%2Flimits"
	c.get(t, path).refused(t, http.StatusNotFound, flotillav1.Reason_REASON_CONFIG_NOT_FOUND)
	for range 2 {
		require.JSONEq(t, `{"version":"1"}`, c.put(t, path, "max: 1", "Content-Type", "application/yaml", "If-None-Match", "*", "Idempotency-Key", "k").ok(t).body)
	}
	got := c.get(t, path).ok(t)
	require.Equal(t, []string{"max: 1", "application/yaml", "application/octet-stream"}, []string{got.body, got.header.Get("Flotilla-Content-Type"), got.header.Get("Content-Type")})
	c.put(t, path+"?comment=raised", `{"max":2}`, "If-Match", got.header.Get("ETag")).ok(t)
	for _, stale := range [][]string{{"If-Match", `"1"`}, {"If-Match", `"other"`}, {"If-None-Match", "*"}} {
		c.put(t, path, "{}", stale...).refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_VERSION_MISMATCH)
	}
	require.JSONEq(t, `{"max":1}`, c.get(t, path+"?version=1&format=json").ok(t).body)
	require.Regexp(t, `"version":"2".*"comment":"raised".*"more":true`, c.get(t, path+"/versions?limit=1").ok(t).body)
	c.do(t, http.MethodPost, path+"/rollback?version=1", "").ok(t)

	c.put(t, "/v1/configs/motd?content_type=text", "hello").ok(t)
	for i, invalid := range []answer{
		c.put(t, path, "{", "Content-Type", "application/x-www-form-urlencoded"), c.put(t, path, "{}", "If-Match", "*"), c.delete(t, path, "If-Match", `"1"`),
		c.get(t, path+"?labels=a"), c.get(t, path+"?version=1&wait=1s"), c.get(t, path+"?format=xml"), c.get(t, "/v1/configs/motd?format=json"),
	} {
		require.Equal(t, http.StatusBadRequest, invalid.status, "%d: %s", i, invalid.body)
	}

	c.post(t, "flotilla.v1.ConfigService/PublishConfig", `{"name":"app/limits","body":"e30=","rollout":{"labels":{"tier":"canary"}}}`).ok(t)
	require.Equal(t, "max: 1", c.get(t, path).ok(t).body)
	require.Equal(t, "{}", c.get(t, path+"?labels=zone=a,tier=canary").ok(t).body)
	c.put(t, path, "{}").refused(t, http.StatusConflict, flotillav1.Reason_REASON_ROLLOUT_DIFFERS)
	require.JSONEq(t, `{"configs":[{"name":"app/limits","current_version":"3","newest_version":"4","rolling_out":true}],"more":true}`, c.get(t, "/v1/configs?limit=1").ok(t).body)
	require.JSONEq(t, `{"deleted":true}`, c.delete(t, path).ok(t).body)
	require.JSONEq(t, `{"deleted":false}`, c.delete(t, path).ok(t).body)
}

func TestPlainHTTPConfigETagStillMatchesAfterAbortedRollouts(t *testing.T) {
	t.Parallel()
	c := curlOf(process.Shared(t))
	const path = "/v1/configs/app"
	abortRollout := func(version string) {
		c.post(t, "flotilla.v1.ConfigService/PublishConfig", `{"name":"app","body":"e30=","rollout":{"labels":{"tier":"canary"}}}`).ok(t)
		c.post(t, "flotilla.v1.ConfigService/EndRollout", `{"name":"app","version":"`+version+`"}`).ok(t)
	}
	c.put(t, path, "1").ok(t)
	abortRollout("2")
	abortRollout("3")
	tag := c.get(t, path).ok(t).header.Get("ETag")
	require.Equal(t, `"1"`, tag)
	c.put(t, path, "4", "If-Match", `"2"`).refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_VERSION_MISMATCH)
	for range 2 {
		require.JSONEq(t, `{"version":"4"}`, c.put(t, path, "4", "If-Match", tag, "Idempotency-Key", "k").ok(t).body)
	}
	c.put(t, path, "5", "If-Match", tag).refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_VERSION_MISMATCH)
	c.put(t, path, "5", "If-Match", tag, "Idempotency-Key", "k").refused(t, http.StatusUnprocessableEntity, flotillav1.Reason_REASON_REQUEST_ID_REUSED)

	abortRollout("5")
	require.JSONEq(t, `{"version":"6"}`, c.do(t, http.MethodPost, path+"/rollback?version=1", "", "If-Match", `"4"`).ok(t).body)
	abortRollout("7")
	require.JSONEq(t, `{"version":"8"}`, c.put(t, path, "8", "If-Match", `"7"`).ok(t).body, "the newest version matches too")
}

func TestConfigLongPollOverPlainHTTP(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		tag := c.put(t, "/v1/configs/c", "1").ok(t).header.Get("ETag")
		require.Equal(t, http.StatusNotModified, c.get(t, "/v1/configs/c?wait=1s&format=json", "If-None-Match", tag).status)
		published := make(chan answer, 1)
		time.AfterFunc(time.Second, func() {
			defer close(published)
			published <- c.put(t, "/v1/configs/c", "2")
		})
		require.Equal(t, "2", c.get(t, "/v1/configs/c?wait=1m", "If-None-Match", tag).ok(t).body)
		(<-published).ok(t)
	})
}
