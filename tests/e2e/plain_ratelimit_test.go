package e2e

import (
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestRateLimitsOverPlainHTTP(t *testing.T) {
	t.Parallel()
	c := curlOf(process.Shared(t))
	const path, limit = "/v1/ratelimits/api%2Feve", "?rate=1&period=1d&burst=3"
	for _, query := range []string{"", "rate=0", "rate=4294967297", "rate=1&cost=2", "rate=1&cost=0", "rate=1&period=soon", "rate=1&period=0s"} {
		c.do(t, http.MethodPost, path+"?"+query, "").refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)
	}
	c.do(t, http.MethodPost, path+limit+"&fence=l:1", "").refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_FENCING_TOKEN_STALE)
	for range 2 {
		allowed := c.do(t, http.MethodPost, path+limit+"&cost=2", "", "Idempotency-Key", "k").ok(t)
		require.Contains(t, allowed.body, `"allowed":true,"remaining":1,`)
		require.Empty(t, allowed.header.Get("Retry-After"))
	}

	denied := c.do(t, http.MethodPost, path+limit+"&cost=2", "").ok(t)
	require.Contains(t, denied.body, `"allowed":false,"remaining":1,`)
	retryAfter, err := strconv.Atoi(denied.header.Get("Retry-After"))
	require.NoError(t, err)
	require.InDelta(t, 86_400, retryAfter, 3600)

	require.Contains(t, c.do(t, http.MethodPost, path+"/refund"+limit, "").ok(t).body, `"remaining":2,`)
	require.Equal(t, http.StatusNoContent, c.delete(t, path).status)
	require.JSONEq(t, `{"allowed":true,"remaining":3,"retry_after_seconds":0,"reset_after_seconds":0}`, c.get(t, path+limit).ok(t).body)
}

func TestRateLimitCommands(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	const limit, rateLimited = " --rate 2 --period 1d", 7
	for _, step := range []struct {
		args, want string
		code       int
	}{
		{"check b", "--rate", usage},
		{"check b --cost 3" + limit, "cost", usage},
		{"check b --cost 2" + limit, "allowed, 0 remaining", 0},
		{"check b" + limit, "denied, 0 remaining", rateLimited},
		{"get b -o json" + limit, `{"allowed":false,"remaining":0,`, 0},
		{"refund b" + limit, "allowed, 1 remaining", 0},
		{"reset b", "full", 0},
	} {
		result := node.Home.Run(t, strings.Fields("ratelimit "+step.args)...)
		require.Equal(t, step.code, result.Code, "%s: %s", step.args, result.Stderr)
		require.Contains(t, result.Stdout+result.Stderr, step.want, step.args)
	}
	for _, want := range []string{`(?s)--then branch.*rate limit 1: allowed`, `(?s)--else branch.*rate limit 1: denied`} {
		result := node.Home.Run(t, "kv", "txn", "--if", "ratelimit(b) --cost 2"+limit, "--if", "number(n) > -1", "--then", "add n 1")
		require.Zero(t, result.Code, result.Stderr)
		require.Regexp(t, want, result.Stdout)
	}
}
