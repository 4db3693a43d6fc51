package e2e

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func requireFakeClock(t *testing.T) {
	t.Helper()
	if !fakeclock.Active() {
		t.Skip("the rates depend on the fake clock")
	}
}

func outputOfLine(t *testing.T, home *process.Home, command string) string {
	t.Helper()
	result := home.Run(t, strings.Fields(command)...)
	require.Zero(t, result.Code, result.Stderr)
	return strings.TrimSpace(result.Stdout)
}

// openGet sends a GET request. The response stays open until it is read or the test ends. The header parameter holds alternating names
// and values.
func openGet(t *testing.T, url string, header ...string) (status int, body io.Reader) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	require.NoError(t, err)
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	response, err := (&http.Transport{DialContext: process.Dial, DisableKeepAlives: true}).RoundTrip(request)
	require.NoError(t, err)
	t.Cleanup(func() { _ = response.Body.Close() })
	return response.StatusCode, response.Body
}

func TestAPIKeyLimitsCannotBeBypassed(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		dev, ctx := process.Dev(t, "--data-shards", "1", "--plan", "free"), t.Context()
		admin, url := dev.Client(t), dev.Info.APIURL
		key, secret, err := admin.CreateAPIKey(ctx, flotilla.APIKeySpec{Limits: flotilla.APIKeyLimits{ConnectionsMax: 50}})
		require.NoError(t, err)
		require.ErrorContains(t, admin.SetAPIKeyLimits(ctx, key.ID, flotilla.APIKeyLimits{RequestsPerSecond: 101}), "tenant's limit of 100")
		outputOfLine(t, dev.Home, "key update --tenant dev --limit requests_per_second=3 "+key.ID)
		require.Contains(t, outputOfLine(t, dev.Home, "key get "+key.ID), "up to 3 requests/s, 50 connections")
		require.Contains(t, outputOfLine(t, dev.Home, "audit list"), "limits changed from 50 connections to 3 requests/s")

		as := func(credential string) *process.Home {
			return dev.Home.With("FLOTILLA_API_URL="+url, "FLOTILLA_API_KEY="+credential)
		}
		credentials := []string{secret, outputOfLine(t, as(secret), "key token"), outputOfLine(t, as(secret), "key rotate "+key.ID)}
		const rejected = "an API key with its own limits cannot"
		for _, credential := range credentials {
			for _, command := range []string{
				"key create", "key create --limit requests_per_second=1", "key update --limit requests_per_second=4 " + key.ID,
				"key rotate " + strings.Split(dev.Info.APIKey, "_")[1],
			} {
				require.Contains(t, as(credential).Run(t, strings.Fields(command)...).Stderr, rejected, command)
			}
			bearer := connect.WithInterceptors(process.Bearer(credential))
			_, err = flotillav1connect.NewTenantServiceClient(http.DefaultClient, url, bearer).SetIssuer(ctx, &flotillav1.SetIssuerRequest{Issuer: &flotillav1.Issuer{}})
			require.ErrorContains(t, err, rejected)
			_, err = flotillav1connect.NewSSOServiceClient(http.DefaultClient, url, bearer).SetSSOProvider(ctx, &flotillav1.SetSSOProviderRequest{})
			require.ErrorContains(t, err, rejected)
		}

		<-time.After(time.Second) // lets the rate limiter's token bucket refill
		for _, want := range []int{http.StatusNotFound, http.StatusTooManyRequests} {
			for _, credential := range credentials {
				status, _ := openGet(t, url+"/v1/kv/k", "Authorization", "Bearer "+credential)
				require.Equal(t, want, status, "the key, its token and its replacement share one bucket")
			}
		}

		var logged strings.Builder
		client, err := flotilla.New(flotilla.Config{URL: url, APIKey: secret, DialContext: process.Dial, Logger: slog.New(slog.NewTextHandler(&logged, nil))})
		require.NoError(t, err)
		defer client.Close()
		for began := time.Now(); time.Since(began) < 70*time.Second; {
			_, err := client.WhoAmI(ctx)
			require.NoError(t, err)
		}
		require.Equal(t, 2, strings.Count(logged.String(), "limit=api_key_requests_per_second"), "one warning per minute")
	})
}

// Only one of the two nodes hosts the shard, so the test covers both a local watch and a forwarded watch.
func TestAPIKeyLimitsApplyToOpenWatches(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		c := process.NewCluster(t, 2, "--replicas", "1", "--data-shards", "1")
		home := c.Home.With("FLOTILLA_API_URL="+c.APIURLs(0)[0], "FLOTILLA_API_KEY="+c.Info.APIKey)
		for i, url := range c.APIURLs(0) {
			secret := outputOfLine(t, home, "key create")
			_, body := openGet(t, fmt.Sprint(url, "/v1/kv/k", i), "Authorization", "Bearer "+secret, "Accept", "text/event-stream")
			outputOfLine(t, home, "key update --limit bytes_per_second=20000 "+strings.Split(secret, "_")[1])
			<-time.After(2 * time.Second)
			began, lines := time.Now(), bufio.NewReader(body)
			for range 4 {
				outputOfLine(t, home, fmt.Sprintf("kv put k%d %s", i, strings.Repeat("v", 100_000)))
				for length := 0; length < 100_000; {
					line, err := lines.ReadString('\n')
					require.NoError(t, err)
					length = len(line)
				}
			}
			require.Greater(t, time.Since(began), 8*time.Second, url)
		}
	})
}

func TestAPIKeyLimitsApplyToWebhookPushDeliveries(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		const messages = 6
		dev, listener, delivered := process.Dev(t, "--data-shards", "1"), process.Listen(t), make(chan time.Time, 2*messages)
		receiver := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			delivered <- time.Now()
		})}
		go func() { _ = receiver.Serve(listener) }()
		t.Cleanup(func() { _ = receiver.Close() })
		for range messages {
			outputOfLine(t, dev.Home, "queue send mails "+strings.Repeat("v", 100_000))
		}
		limited := dev.Home.With("FLOTILLA_API_URL="+dev.Info.APIURL, "FLOTILLA_API_KEY="+outputOfLine(t, dev.Home, "key create --limit bytes_per_second=20000"))
		outputOfLine(t, limited, "push set mails http://"+listener.Addr().String()+" --concurrency 1")
		first := <-delivered
		for range messages - 1 {
			<-delivered
		}
		require.Greater(t, time.Since(first), 10*time.Second)
	})
}

func TestWatchesFromBrowsersCannotUseUpATenantsConnectionLimit(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		for _, limit := range []string{"connections_max", "watch_streams_max"} {
			dev := process.Dev(t, "--data-shards", "1")
			inURL := outputOfLine(t, dev.Home, "key token --event-stream --allow watch")
			inHeader := "Bearer " + outputOfLine(t, dev.Home, "key token --allow watch")
			outputOfLine(t, dev.Home, "tenant set-limits dev --limit "+limit+"=10")
			watch := func(query string, header ...string) bool {
				status, body := openGet(t, dev.Info.APIURL+"/v1/kv/job"+query, append(header, "Accept", "text/event-stream")...)
				first := make([]byte, 1000)
				_, _ = body.Read(first) // an EventSource gets a temporary error inside the stream
				return status == http.StatusOK && !strings.Contains(string(first), "QUOTA_EXCEEDED")
			}
			for i := range 12 {
				require.Equal(t, i < 9, watch("?access_token="+inURL), "%s, page %d", limit, i)
			}
			require.False(t, watch("", "Authorization", inHeader, "Origin", "https://app.example.com"), limit)
			require.True(t, watch("", "Authorization", inHeader), limit)
		}
	})
}

func TestEveryNodeReportsTheClusterWideCountOfThrottledRequests(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		dev := process.Dev(t, "--nodes", "3", "--data-shards", "1")
		outputOfLine(t, dev.Home, "tenant set-limits dev --limit requests_per_second=1")
		bearer, rejected := "Bearer "+dev.Info.APIKey, 0
		for i := range 100 {
			if status, _ := openGet(t, dev.Info.APIURLs[i%3]+"/v1/kv/k", "Authorization", bearer); status == http.StatusTooManyRequests {
				rejected++
			}
		}
		for _, url := range dev.Info.APIURLs {
			_, body := openGet(t, url+"/v1/metrics", "Authorization", bearer)
			text, err := io.ReadAll(body)
			require.NoError(t, err)
			require.Contains(t, string(text), fmt.Sprintf(`quota_rejections{tenant="dev",limit="requests_per_second"} %d`+"\n", rejected))
		}
		listed := dev.Home.Run(t, "quota", "list")
		require.Regexp(t, fmt.Sprintf(`requests_per_second .*\(warning\).* %d\n`, rejected), listed.Stdout)
		require.Regexp(t, `rejected [89]\d% of the requests`, listed.Stderr)
		<-time.After(80 * time.Second)
		require.NotContains(t, outputOfLine(t, dev.Home, "quota list"), "warning")
	})
}
