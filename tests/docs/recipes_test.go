package docs

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// The manual quotes the following functions. TestManualSnippetsMatchTestedCode in sdk/go checks that they match.

type Session struct {
	User string `json:"user"`
}

func signIn(ctx context.Context, ns *flotilla.Namespace, user string) (string, error) {
	id := rand.Text()
	_, err := flotilla.JSON[Session](ns.KV).Put(ctx, "sessions/"+id, Session{User: user}, &flotilla.PutOptions{TTL: 30 * time.Minute})
	return id, err
}

func currentUser(ctx context.Context, ns *flotilla.Namespace, id string) (string, error) {
	session, _, err := flotilla.JSON[Session](ns.KV).ExtendTTL(ctx, "sessions/"+id, nil)
	return session.User, err // ErrKeyNotFound after 30 idle minutes
}

func accept(ctx context.Context, ns *flotilla.Namespace, payment string) (string, error) {
	record := "seen/" + payment
	result, err := ns.KV.Txn(ctx, flotilla.Txn{
		If: []flotilla.Condition{flotilla.IfAbsent(record)},
		Then: []flotilla.Op{
			flotilla.OpPut(record, []byte("accepted"), &flotilla.PutOptions{TTL: 24 * time.Hour}),
			flotilla.OpSend("payments", []byte(payment), nil),
		},
		Else: []flotilla.Op{flotilla.OpGet(record)},
	})
	if err != nil {
		return "", err
	}
	if !result.Succeeded {
		return "already " + string(result.Results[0].KV.Value), nil
	}
	return "accepted", nil
}

func rateLimit(ns *flotilla.Namespace, userOf func(*http.Request) string, next http.Handler) http.Handler {
	limiter := ns.RateLimiter(flotilla.RateLimit{Rate: 100, Period: time.Hour, Burst: 10}, nil)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		result, err := limiter.Check(r.Context(), "api/"+userOf(r), nil)
		switch {
		case err != nil:
			http.Error(w, "try again later", http.StatusServiceUnavailable)
		case !result.Allowed:
			w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(result.RetryAfter.Seconds()))))
			http.Error(w, "too many requests", http.StatusTooManyRequests)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func export(ctx context.Context, ns *flotilla.Namespace, user, team string) (*flotilla.TxnResult, error) {
	result, err := ns.KV.Txn(ctx, flotilla.Txn{
		If: []flotilla.Condition{
			flotilla.IfRateLimit("users/"+user, flotilla.RateLimit{Rate: 1, Period: time.Hour}, 1),
			flotilla.IfRateLimit("teams/"+team, flotilla.RateLimit{Rate: 20, Period: 24 * time.Hour}, 1),
		},
		Then: []flotilla.Op{flotilla.OpSend("exports", []byte(user), nil)},
	}) // result.RateLimits has the result of each limit
	return result, err
}

func addToCart(ctx context.Context, ns *flotilla.Namespace, item string) ([]string, error) {
	type Cart struct {
		Items []string `json:"items"`
	}
	cart, err := flotilla.JSON[Cart](ns.KV).Update(ctx, "carts/eve", func(cart *Cart, _ bool) error {
		if len(cart.Items) >= 100 {
			return errors.New("the cart is full") // writes nothing
		}
		cart.Items = append(cart.Items, item)
		return nil
	}, nil)
	return cart.Items, err
}

// TestDocumentedRecipesWorkWithinTheFreePlanLimits lowers leases_max to 1, so that a few writes are enough to show that keys with a TTL
// do not count toward that quota.
func TestDocumentedRecipesWorkWithinTheFreePlanLimits(t *testing.T) {
	t.Parallel()
	node, ctx := process.Dev(t), t.Context()
	created := node.Home.Run(t, "tenant", "create", "recipes", "--plan", "free", "--limit", "leases_max=1")
	require.Zero(t, created.Code, created.Stderr)
	calls := &callCounter{}
	client, err := flotilla.New(flotilla.Config{
		URL: node.Info.APIURL, APIKey: strings.TrimSpace(created.Stdout), Timeout: time.Minute, Serverless: true, HTTPClient: calls,
	})
	require.NoError(t, err)
	defer client.Close()
	ns := client.Namespace("default")
	items, err := addToCart(ctx, ns, "tea")
	require.NoError(t, err)
	require.Equal(t, []string{"tea"}, items)

	calls.Store(0)
	oneCall := func(result string, err error) string {
		require.NoError(t, err)
		require.EqualValues(t, 1, calls.Swap(0))
		return result
	}
	for _, user := range []string{"eve", "bob", "ann"} {
		id := oneCall(signIn(ctx, ns, user))
		require.Equal(t, user, oneCall(currentUser(ctx, ns, id)))
		require.Equal(t, "accepted", oneCall(accept(ctx, ns, user)))
		require.Equal(t, "already accepted", oneCall(accept(ctx, ns, user)))
	}

	handler := rateLimit(ns, func(r *http.Request) string { return r.URL.Path }, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	request := func(path string) *httptest.ResponseRecorder {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequest(http.MethodGet, path, nil))
		require.EqualValues(t, 1, calls.Swap(0))
		return response
	}
	allowed, response := 0, request("/eve")
	for ; response.Code == http.StatusOK && allowed < 20; response = request("/eve") {
		allowed++
	}
	require.GreaterOrEqual(t, allowed, 10)
	require.Equal(t, http.StatusTooManyRequests, response.Code)
	require.Regexp(t, `^[1-9]\d?$`, response.Header().Get("Retry-After"))
	require.Equal(t, http.StatusOK, request("/bob").Code)

	for _, want := range []bool{true, false} {
		result, err := export(ctx, ns, "eve", "sales")
		require.NoError(t, err)
		require.Equal(t, want, result.Succeeded)
		require.EqualValues(t, 19, result.RateLimits[1].Remaining)
	}
	_, err = currentUser(ctx, ns, "unknown")
	require.ErrorIs(t, err, flotilla.ErrKeyNotFound)
	_, err = ns.Locks.TryAcquire(ctx, "reports", nil)
	require.NoError(t, err)
}

// callCounter is an HTTP client that counts its requests.
type callCounter struct{ atomic.Int64 }

// Do implements connect.HTTPClient.
func (c *callCounter) Do(req *http.Request) (*http.Response, error) {
	c.Add(1)
	return http.DefaultClient.Do(req)
}
