package e2e

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	lockHeld   = flotillav1.Reason_REASON_LOCK_HELD
	tokenStale = flotillav1.Reason_REASON_FENCING_TOKEN_STALE
)

func takeByHTTP(t *testing.T, c curl, path string, headers ...string) (token string) {
	t.Helper()
	return c.do(t, http.MethodPost, path, "", headers...).ok(t).header.Get("Flotilla-Token")
}

func leaseCount(t *testing.T, c curl) int {
	t.Helper()
	var listed struct{ IDs []string }
	c.post(t, "flotilla.v1.LeaseService/ListLeases", "{}").ok(t).decode(t, &listed)
	return len(listed.IDs)
}

// TestLocksOverPlainHTTP uses locks as a shell script would, and checks that no lease is leaked.
func TestLocksOverPlainHTTP(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		const lock = "/v1/locks/jobs%2Fnightly"
		token := takeByHTTP(t, c, lock+"?ttl=1h")
		c.do(t, http.MethodPost, lock, "").refused(t, http.StatusConflict, lockHeld)
		c.do(t, http.MethodPost, lock+"?wait=100ms", "").refused(t, http.StatusConflict, lockHeld)
		require.Contains(t, c.get(t, lock).ok(t).body, `"token":"`+token+`"`)
		require.JSONEq(t, `{"fence":"jobs/nightly:`+token+`","token":"`+token+`","ttl_seconds":3600}`, c.do(t, http.MethodPost, lock+"/"+token+"/renew", "").ok(t).body)
		c.put(t, "/v1/kv/k?fence=jobs/nightly:"+token, "v").ok(t)
		require.Equal(t, 1, leaseCount(t, c))

		for range 2 {
			require.Equal(t, http.StatusNoContent, c.delete(t, lock+"/"+token, "Idempotency-Key", "release").status)
		}
		c.delete(t, lock+"/"+token).refused(t, http.StatusPreconditionFailed, tokenStale)
		c.do(t, http.MethodPost, lock+"/"+token+"/renew", "").refused(t, http.StatusPreconditionFailed, tokenStale)
		require.JSONEq(t, `{"holders":[],"waiting":0}`, c.get(t, lock).ok(t).body)
		require.Zero(t, leaseCount(t, c))

		for _, path := range []string{lock + "?ttl=0s", lock + "?wait=2h", lock + "?shared=maybe", lock + "?lease=1", lock + "/seven/renew", "/v1/locks/%FF"} {
			c.do(t, http.MethodPost, path, "").refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)
		}
		require.Equal(t, "GET, HEAD, POST", c.delete(t, lock).header.Get("Allow"))
		for _, path := range []string{"/v1/locks/jobs/nightly", "/v1/locks/jobs/nightly/eu"} {
			require.Contains(t, c.do(t, http.MethodPost, path, "").body, "%2F")
		}
		require.Zero(t, leaseCount(t, c))

		reader := takeByHTTP(t, c, lock+"?shared=true")
		require.NotEqual(t, reader, takeByHTTP(t, c, lock+"?shared=true"))
	})
}

// TestRetriedLockRequestIsIdempotent checks that retries are idempotent, and that a rejected request can succeed once the lock is free.
func TestRetriedLockRequestIsIdempotent(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		const lock = "/v1/locks/once"
		token := takeByHTTP(t, c, lock+"?ttl=1h", "Idempotency-Key", "a")
		require.Equal(t, token, takeByHTTP(t, c, lock+"?ttl=1h", "Idempotency-Key", "a"))
		c.do(t, http.MethodPost, lock+"?wait=100ms", "", "Idempotency-Key", "b").refused(t, http.StatusConflict, lockHeld)
		require.Equal(t, http.StatusNoContent, c.delete(t, lock+"/"+token).status)
		require.NotEqual(t, token, takeByHTTP(t, c, lock+"?wait=100ms", "Idempotency-Key", "b"))
	})
}

// Reusing an idempotency key with a different lock mode is rejected. Otherwise a request for an exclusive lock could get a shared lock's
// token.
func TestLockRetryWithADifferentLockModeIsRejected(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		kinds := []string{"", "&shared=true", "&permits=1", "&permits=2"}
		for i, first := range kinds {
			lock := "/v1/locks/" + strconv.Itoa(i) + "?ttl=1h"
			token := takeByHTTP(t, c, lock+first, "Idempotency-Key", "a")
			for _, second := range kinds {
				if second != first {
					c.do(t, http.MethodPost, lock+second, "", "Idempotency-Key", "a").refused(t, http.StatusUnprocessableEntity, flotillav1.Reason_REASON_REQUEST_ID_REUSED)
				}
			}
			require.Equal(t, token, takeByHTTP(t, c, lock+first, "Idempotency-Key", "a"))
		}
	})
}

// A disconnected caller leaves the wait queue even if it has an idempotency key. Otherwise the lock would go to an absent caller.
func TestDisconnectedCallerLeavesTheLockWaitQueue(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		const lock = "/v1/locks/left"
		takeByHTTP(t, c, lock+"?ttl=1h")
		ctx, leave := context.WithCancel(t.Context())
		defer leave()
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.base+lock+"?ttl=1h&wait=1m", http.NoBody)
		require.NoError(t, err)
		request.Header = http.Header{"Authorization": {"Bearer " + c.key}, "Idempotency-Key": {"gone"}}
		go func() {
			if response, err := http.DefaultClient.Do(request); err == nil {
				_ = response.Body.Close()
			}
		}()
		waiting := func(count string) func() bool {
			return func() bool { return strings.Contains(c.get(t, lock).body, `"waiting":`+count) }
		}
		require.Eventually(t, waiting("1"), 40*time.Second, 20*time.Millisecond)
		leave()
		require.Eventually(t, waiting("0"), 40*time.Second, 20*time.Millisecond)
	})
}

// The holder never renews its lease, so the lock passes to a waiter. This works even though the waiter has waited for longer
// than the TTL that it requested.
func TestPlainHTTPCallerCanWaitForALockLongerThanItsRequestedTTL(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		first := takeByHTTP(t, c, "/v1/locks/l?ttl=12s")
		require.NotEqual(t, first, takeByHTTP(t, c, "/v1/locks/l?ttl=8s&wait=1m"))
		c.do(t, http.MethodPost, "/v1/locks/l/"+first+"/renew", "").refused(t, http.StatusPreconditionFailed, tokenStale)
	})
}

// Releasing a lock over plain HTTP must not revoke a lease that the application granted, because keys or other locks may use that lease.
func TestReleasingALockOverPlainHTTPKeepsTheApplicationsLease(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		c.post(t, "flotilla.v1.LeaseService/GrantLease", `{"id": "7", "ttl": "3600s"}`).ok(t)
		var taken struct{ Token string }
		c.post(t, "flotilla.v1.LockService/AcquireLock", `{"name": "l", "lease": "7"}`).ok(t).decode(t, &taken)
		require.Equal(t, http.StatusNoContent, c.delete(t, "/v1/locks/l/"+taken.Token).status)
		require.Equal(t, 1, leaseCount(t, c))
	})
}

// TestMessageCanBeNackedOrHaveItsTimeoutExtendedOverPlainHTTP changes a message's visibility timeout, nacks the message, and finally
// dead-letters it.
func TestMessageCanBeNackedOrHaveItsTimeoutExtendedOverPlainHTTP(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		c := curlOf(node)
		const queue = "/v1/queues/mails"
		c.do(t, http.MethodPost, queue+"/messages", "hello").ok(t)
		receive := func(deliveries int) (message string) {
			t.Helper()
			got := c.do(t, http.MethodPost, queue+"/receive?wait=1m&visibility=1h", "").ok(t)
			require.Equal(t, strconv.Itoa(deliveries), got.header.Get("Flotilla-Deliveries"))
			return queue + "/messages/" + got.header.Get("Flotilla-Receipt")
		}
		settle := func(path string) {
			t.Helper()
			got := c.do(t, http.MethodPost, path, "")
			require.Equal(t, http.StatusNoContent, got.status, got.body)
		}
		first := receive(1)
		settle(first + "/extend?visibility=100ms") // shortens the one-hour visibility timeout
		second := receive(2)
		c.do(t, http.MethodPost, first+"/extend", "").refused(t, http.StatusGone, flotillav1.Reason_REASON_RECEIPT_STALE)
		c.do(t, http.MethodPost, second+"/nack?reason=%FF", "").refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)

		asked := time.Now()
		settle(second + "/nack?delay=1s&untried=true")
		third := receive(2)
		require.Greater(t, time.Since(asked), 900*time.Millisecond)
		settle(third + "/nack?dead_letter=true&reason=no+such+address")
		require.Contains(t, node.Home.Run(t, "queue", "peek", "mails/dead", "-o", "json").Stdout, "no such address")
	})
}
