package sqs

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The until method repeats a call until it returns the given error code. If the code is empty, it repeats the call until it succeeds.
func (q queue) until(code, action string, params ...obj) {
	q.t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(patience); ; <-tick.C {
		_, answer := q.call(q.t, action, q.with(params...))
		if text(answer, "Error", "Code") == code {
			return
		}
		require.True(q.t, time.Now().Before(deadline), "%s never returns %q: %v", action, code, answer)
	}
}

//nolint:thelper // the functions are the tests
func TestTenantLimitsApplyToSQSRequests(t *testing.T) {
	t.Parallel()
	const throttled = "RequestThrottled"
	node, e := start(t)
	// The tenant function creates a tenant with a queue that holds one message, and then sets the tenant's limits.
	tenant := func(t *testing.T, name string, limits ...string) queue {
		mustRun(t, node.Home, "tenant", "create", name)
		own := endpoint{e.url, pairOf(t, node.Home, "key", "create", "--aws", "--tenant", name)}
		q := user{t, own.viaJSON()}.create(long())
		q.send("work")
		args := []string{"tenant", "set-limits", name}
		for _, limit := range limits {
			args = append(args, "--limit", limit)
		}
		if len(limits) > 0 {
			mustRun(t, node.Home, args...)
		}
		return q
	}
	each(t, map[string]func(*testing.T){
		"a call with several steps counts once toward the rate limit": func(t *testing.T) {
			q := tenant(t, "steps", "requests_per_second=1", "requests_burst=1")
			q.until(throttled, "ListQueueTags")
			q.until("", "PurgeQueue")
			require.Empty(t, q.poll(obj{"WaitTimeSeconds": 1}))
		},
		"each call is billed as one request": func(t *testing.T) {
			q := tenant(t, "billed")
			q.do("PurgeQueue")
			require.Empty(t, q.poll(obj{"WaitTimeSeconds": 1}))
			const calls = "4" // includes CreateQueue and SendMessage
			usage := decoded(t, []byte(mustRun(t, node.Home, "tenant", "usage", "billed", "-o", "json")))
			require.Equal(t, calls, fmt.Sprint(at(usage, "total", "requests")))
		},
		"a receive over the connection limit is empty": func(t *testing.T) {
			q := tenant(t, "crowded", "connections_max=1")
			var limited atomic.Bool
			for deadline, last := time.Now().Add(patience), false; !last; {
				require.True(t, time.Now().Before(deadline), "the limit was never reached")
				last = limited.Load()
				var calls sync.WaitGroup
				for range 3 {
					calls.Go(func() {
						if status, answer := q.call(t, "ReceiveMessage", q.with(obj{"WaitTimeSeconds": 1})); status != http.StatusOK {
							t.Errorf("a receive failed with %d: %v", status, answer)
						}
					})
					calls.Go(func() {
						if _, answer := q.call(t, "ListQueueTags", q.with()); text(answer, "Error", "Code") == "OverLimit" {
							limited.Store(true)
						}
					})
				}
				calls.Wait()
			}
		},
		"a purge succeeds in a full namespace": func(t *testing.T) {
			q := tenant(t, "full", "stored_bytes_max=1")
			q.until("OverLimit", "SendMessage", body("m"))
			q.do("PurgeQueue")
		},
		"a throttled receive waits until the rate limit allows it": func(t *testing.T) {
			q := tenant(t, "waits", "requests_per_second=1", "requests_burst=1")
			q.until(throttled, "ListQueueTags")
			require.Equal(t, []string{"work"}, bodies(q.poll(obj{"WaitTimeSeconds": 20})))
		},
		"a URL is returned while the tenant stays throttled": func(t *testing.T) {
			q := tenant(t, "looks-up")
			sender := endpoint{e.url, pairOf(t, node.Home, "key", "create", "--aws", "--tenant", "looks-up", "--allow", "queue-send:default:")}
			lookedUp, uncached, deleted := q.create(long()), q.create(long()), q.create(long())
			lookedUp.until("", "GetQueueUrl", obj{"QueueName": lookedUp.name})
			deleted.send("work")
			deleted.do("DeleteQueue")
			mustRun(t, node.Home, "tenant", "set-limits", "looks-up", "--limit", "bytes_per_second=1", "--limit", "bytes_burst=1")
			q.until(throttled, "SendMessage", body(strings.Repeat("x", 1000)))
			lookUp := func(u user, name string) string {
				_, response := u.call(t, "GetQueueUrl", obj{"QueueName": name})
				return text(response, "QueueUrl") + text(response, "Error", "Code")
			}
			require.Equal(t, q.url, lookUp(q.user, q.name))
			require.Equal(t, lookedUp.url, lookUp(q.user, lookedUp.name))
			require.Equal(t, uncached.url, lookUp(q.user, uncached.name))
			require.Contains(t, lookUp(q.user, deleted.name), "NonExistentQueue")
			require.Contains(t, lookUp(q.user, "unknown"), "NonExistentQueue")
			require.Equal(t, throttled, lookUp(user{t, sender.viaJSON()}, q.name), "only consumers may look up a URL while throttled")
		},
		"a worker can start while the tenant stays throttled": func(t *testing.T) {
			q := tenant(t, "starts")
			inspector := endpoint{e.url, pairOf(t, node.Home, "key", "create", "--aws", "--tenant", "starts", "--allow", "inspect:default:")}
			mustRun(t, node.Home, "tenant", "set-limits", "starts", "--limit", "bytes_per_second=1", "--limit", "bytes_burst=1")
			q.until(throttled, "SendMessage", body(strings.Repeat("x", 1000)))
			require.Contains(t, fmt.Sprint(q.must("ListQueues", obj{})), q.url)
			attributes := q.must("GetQueueAttributes", q.with(obj{"AttributeNames": []any{"QueueArn"}}))
			require.Contains(t, text(attributes, "Attributes", "QueueArn"), q.name)
			_, response := user{t, inspector.viaJSON()}.call(t, "ListQueues", obj{})
			require.Equal(t, throttled, text(response, "Error", "Code"), "only consumers have an allowance")
		},
		"a receive that stays throttled is empty": func(t *testing.T) {
			q := tenant(t, "owes", "bytes_per_second=1", "bytes_burst=1")
			q.until(throttled, "SendMessage", body(strings.Repeat("x", 1000)))
			began := time.Now()
			require.Empty(t, q.poll())
			require.GreaterOrEqual(t, time.Since(began), time.Second)
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, node.Info.OpsURL+"/metrics", http.NoBody)
			require.NoError(t, err)
			_, _, metrics := exchange(t, r)
			require.Contains(t, string(metrics), `{code="resource_exhausted",procedure="sqs ReceiveMessage"}`)
		},
	})
}
