package gateway_test

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/services/scrape"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
)

// scraped is a response from /v1/metrics.
type scraped struct {
	status int
	header http.Header
	text   string
}

func (s *served) scrape(query string) scraped {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, s.url+"/v1/metrics"+query, http.NoBody)
	require.NoError(s.t, err)
	request.Header.Set("Authorization", "Bearer "+s.key)
	client := http2()
	defer client.CloseIdleConnections()
	response, err := client.Do(request)
	require.NoError(s.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(s.t, err)
	return scraped{response.StatusCode, response.Header, string(text)}
}

// value returns the value of a time series. It adds the tenant label to the given labels.
func (a scraped) value(t *testing.T, name, labels string) float64 {
	t.Helper()
	series := "\nflotilla_" + name + "{" + strings.TrimSuffix(`tenant="tenant",`+labels, ",") + "} "
	_, rest, ok := strings.Cut(a.text, series)
	require.True(t, ok, "%s is not in\n%.4000s", series, a.text)
	number, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(number, 64)
	require.NoError(t, err)
	return value
}

func (a scraped) count(name string) int { return strings.Count(a.text, "\nflotilla_"+name+"{") }

// incomplete returns the reasons that the response gives for being incomplete.
func (a scraped) incomplete(t *testing.T) (reasons []string) {
	t.Helper()
	for _, reason := range []string{"namespaces", "queues", "unanswered"} {
		if a.value(t, "tenant_metrics_incomplete", `reason="`+reason+`"`) > 0 {
			reasons = append(reasons, reason)
		}
	}
	return reasons
}

func (s *served) queues() flotillav1connect.QueueServiceClient {
	return flotillav1connect.NewQueueServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
}

// makeQueues sends a message to each of the queues q0000, q0001 and so on.
func (s *served) makeQueues(namespace string, count int) {
	s.t.Helper()
	client, txn := s.kv(), &flotillav1.TxnRequest{Namespace: namespace}
	for i := range count {
		txn.Success = append(txn.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_SendMessages{
			SendMessages: &flotillav1.SendMessagesRequest{Queue: fmt.Sprintf("q%04d", i), Messages: []*flotillav1.NewMessage{{}}},
		}})
		if len(txn.GetSuccess()) == 100 || i == count-1 {
			_, err := client.Txn(s.t.Context(), txn)
			require.NoError(s.t, err)
			txn.Success = nil
		}
	}
}

// makeNamespaces creates count namespaces, named n0000, n0001 and so on.
func (s *served) makeNamespaces(count int) {
	s.t.Helper()
	var names []string
	for i := range count {
		if names = append(names, fmt.Sprintf("n%04d", i)); len(names) == 100 || i == count-1 {
			_, err := s.catalog.CreateNamespaces(s.t.Context(), "tenant", names, tenancy.Limits{}.WithDefaults())
			require.NoError(s.t, err)
			names = nil
		}
	}
}

func TestMetricsOfAQueue(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.limit(&flotillav1.Limits{MessagesMax: 70})
	const name, labels = "a \"b\"\\\nc", `ns="default",queue="a \"b\"\\\nc"`
	queues, ctx := s.queues(), t.Context()
	_, err := queues.SetQueue(ctx, &flotillav1.SetQueueRequest{Queue: name, Settings: &flotillav1.QueueSettings{DeadLetterQueue: "failed", MessagesMax: 50}})
	require.NoError(t, err)
	began := time.Now()
	_, err = queues.SendMessages(ctx, &flotillav1.SendMessagesRequest{Queue: name, Messages: []*flotillav1.NewMessage{
		{}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {Delay: durationpb.New(time.Hour)},
	}})
	require.NoError(t, err)
	sent := time.Now()
	received, err := queues.ReceiveMessages(ctx, &flotillav1.ReceiveMessagesRequest{Queue: name, Limit: 7, Visibility: durationpb.New(time.Hour)})
	require.NoError(t, err)
	var receipts []string
	for _, m := range received.GetMessages() {
		receipts = append(receipts, m.GetReceipt())
	}
	_, err = queues.AckMessages(ctx, &flotillav1.AckMessagesRequest{Queue: name, Receipts: receipts[:1]})
	require.NoError(t, err)
	_, err = queues.NackMessages(ctx, &flotillav1.NackMessagesRequest{Queue: name, Receipts: receipts[1:3], DeadLetter: true})
	require.NoError(t, err)

	for query, series := range map[string]struct{ queues, namespaces, tenants int }{
		"": {2, 1, 1}, "?namespace=default": {2, 1, 0}, "?prefix=a": {1, 0, 0}, "?queue=" + url.QueryEscape(name): {1, 0, 0},
	} {
		least := time.Since(sent)
		got := s.scrape(query)
		most := time.Since(began)
		require.Equal(t, scrape.ContentType, got.header.Get("Content-Type"), got.text)
		problems, err := promlint.New(strings.NewReader(got.text)).Lint()
		require.NoError(t, err)
		require.Empty(t, problems)
		require.Empty(t, got.incomplete(t))
		for state, want := range map[string]int{"ready": 3, "in_flight": 4, "delayed": 1} {
			require.InDelta(t, want, got.value(t, "queue_messages", labels+`,state="`+state+`"`), 0, state)
		}
		for metric, want := range map[string]int{
			"backlog_messages": 7, "messages_max": 50, "dead_letters": 2, "sent_messages_total": 11, "delivered_messages_total": 7,
			"acked_messages_total": 1, "dead_messages_total": 2, "expired_messages_total": 0,
		} {
			require.InDelta(t, want, got.value(t, "queue_"+metric, labels), 0, metric)
		}
		age := got.value(t, "queue_oldest_ready_age_seconds", labels)
		require.GreaterOrEqual(t, age, least.Seconds()-0.002)
		require.LessOrEqual(t, age, most.Seconds()+0.002)
		require.Equal(t, series.queues, got.count("queue_backlog_messages"), query)
		require.Equal(t, series.namespaces, got.count("namespace_keys"), query)
		require.Equal(t, series.tenants, got.count("tenant_namespaces"), query)
	}

	const ns = `ns="default"`
	require.InDelta(t, 70, s.scrape("").value(t, "queue_messages_max", ns+`,queue="failed"`), 0)

	// An autoscaler needs the metrics to report zero for a queue that does not exist yet, or no longer exists. Looking up such a queue
	// costs one read.
	unused := s.scrape("?queue=unused")
	require.Zero(t, unused.value(t, "queue_backlog_messages", ns+`,queue="unused"`))
	require.Zero(t, unused.value(t, "queue_oldest_ready_age_seconds", ns+`,queue="unused"`))
	require.Equal(t, "1", unused.header.Get(meter.ReadUnitsHeader))
}

func TestMetricsOfANamespace(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.limit(&flotillav1.Limits{KeysMax: 500, StoredBytesMax: 9000})
	s.put("key", "value")
	got := s.scrape("")
	for metric, want := range map[string]int{"keys": 1, "keys_max": 500, "stored_bytes": 8, "stored_bytes_max": 9000} {
		require.InDelta(t, want, got.value(t, "namespace_"+metric, `ns="default"`), 0, metric)
	}
	require.Zero(t, got.count("tenant_requests_per_second_max"), "there is no such limit")
}

func TestMetricsRejectInvalidQueryParameters(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	for query, status := range map[string]int{
		"?queue=": 400, "?namespace=": 400, "?queue=%ff": 400, "?queue=a&prefix=a": 400, "?queues=a": 400, "?queue=a&queue=b": 400,
		"?namespace=No": 400, "?watch=true": 400, "?namespace=missing": 404, "?namespace=missing&queue=a": 404, "?queue=" + strings.Repeat("q", 257): 413,
	} {
		require.Equal(t, status, s.scrape(query).status, query)
	}
}

func TestMetricsScrapeReportsALimitedNumberOfQueues(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.makeNamespaces(20)
	s.makeQueues("n0000", 750)
	s.makeQueues("n0001", scrape.QueuesMax-750)
	got := s.scrape("")
	require.Equal(t, scrape.QueuesMax, got.count("queue_backlog_messages"))
	require.Empty(t, got.incomplete(t))

	s.makeQueues("default", 1)
	s.makeQueues("n0019", 1)
	got = s.scrape("")
	require.Equal(t, scrape.QueuesMax, got.count("queue_backlog_messages"))
	require.Equal(t, []string{"queues"}, got.incomplete(t))
	require.Contains(t, got.text, `ns="n0001",queue="q0248"`)
	require.NotContains(t, got.text, `ns="n0001",queue="q0249"`)
	require.Equal(t, 21, got.count("namespace_keys"), "namespaces are still reported after the queue limit is reached")
	require.Empty(t, s.scrape("?namespace=n0001").incomplete(t))
}

func TestMetricsScrapeReportsALimitedNumberOfNamespaces(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.makeNamespaces(scrape.NamespacesMax)
	got := s.scrape("")
	require.Contains(t, got.incomplete(t), "namespaces") // a very busy machine may also run out of time
	require.Contains(t, got.text, `ns="n0000"`)
	require.NotContains(t, got.text, `ns="n0999"`)
	require.InDelta(t, scrape.NamespacesMax+1, got.value(t, "tenant_namespaces", ""), 0)
}

func TestMetricsScrapesAreRateLimitedAndCountedAsUsage(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.makeNamespaces(29)
	got := s.scrape("")
	require.Equal(t, "60", got.header.Get(meter.ReadUnitsHeader), "two reads of each namespace")
	s.scrape("?queue=q")
	tenants := flotillav1connect.NewTenantServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
	used, err := tenants.GetUsage(t.Context(), &flotillav1.GetUsageRequest{})
	require.NoError(t, err)
	require.EqualValues(t, 3+1, used.GetTotal().GetRequests())
	require.GreaterOrEqual(t, used.GetTotal().GetBytesOut(), uint64(len(got.text)))

	s.limit(&flotillav1.Limits{BytesPerSecond: 1, BytesBurst: 1})
	require.Eventually(t, func() bool { return s.scrape("?queue=q").status == http.StatusTooManyRequests }, waitMax, 10*time.Millisecond)
}

func TestMetricsResponsesCountTowardTheUnsentResponseLimit(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{Unread: unread.New(256 << 10)})
	s.makeQueues("default", 100)
	got := s.scrape("")
	require.Equal(t, http.StatusTooManyRequests, got.status)
	require.Contains(t, got.text, "unsent_answer_bytes_max")
	require.Equal(t, http.StatusOK, s.scrape("?queue=q0000").status)
}
