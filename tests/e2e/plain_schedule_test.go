package e2e

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestSchedulesOverPlainHTTP(t *testing.T) {
	t.Parallel()
	c := curlOf(process.Shared(t))
	const path = "/v1/schedules/a%2Fb"
	for _, query := range []string{"", "cron=never", "cron=@daily&every=1h", "at=tomorrow", "every=1h&overlap=no", "every=1h&priority=4294967296", "cron=@daily&zone=Mars"} {
		require.Equal(t, http.StatusBadRequest, c.put(t, path+"?queue=q&"+query, "").status, query)
	}
	require.Equal(t, http.StatusBadRequest, c.put(t, path+"?queue=q&every=1h", "", "If-None-Match", "*").status)
	c.get(t, path).refused(t, http.StatusNotFound, flotillav1.Reason_REASON_SCHEDULE_NOT_FOUND)

	saved := c.put(t, path+"?queue=q&at=2099-01-31T09:00:00%2B01:00&overlap=queue-one&catch_up=0&group=g&priority=3", "{}", "Flotilla-Attributes", `{"kind":"report"}`)
	require.JSONEq(t, `{"next_at":"2099-01-31T08:00:00Z"}`, saved.ok(t).body)
	c.do(t, http.MethodPost, path+"/pause", "")
	require.Contains(t, c.get(t, "/v1/schedules?prefix=a/").ok(t).body, `"paused":true`)
	c.do(t, http.MethodPost, path+"/resume", "")
	require.JSONEq(t, `{"name":"a/b","paused":false,"queue":"q","at":"2099-01-31T08:00:00Z","overlap":"queue-one","catch_up":0,"body":"{}",
		"attributes":{"kind":"report"},"group":"g","priority":3,"next":["2099-01-31T08:00:00Z"]}`, c.get(t, path).ok(t).body)

	for range 2 {
		c.do(t, http.MethodPost, path+"/runs", "", "Idempotency-Key", "k").ok(t)
	}
	require.Regexp(t, `^\{"runs":\[\{[^{]*"manual":true[^{]*$`, c.get(t, path+"/runs").ok(t).body)
	require.Contains(t, c.do(t, http.MethodPost, "/v1/queues/q/receive", "").ok(t).header.Get("Flotilla-Attributes"), `"kind":"report"`)
	require.JSONEq(t, `{"deleted":true}`, c.delete(t, path).ok(t).body)
	require.JSONEq(t, `{"schedules":[]}`, c.get(t, "/v1/schedules").ok(t).body)
}
