package monitoring

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/internal/testkit/integration"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// waitMax is the timeout of each wait. A wait usually takes a few seconds.
const waitMax = time.Minute

// A check returns an error until its condition is met.
type check func() error

// await waits until each check has passed once.
func await(t *testing.T, checks ...check) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	var failures []error
	for range pacing.Every(ctx, 500*time.Millisecond) {
		failures = nil
		checks = slices.DeleteFunc(checks, func(c check) bool {
			err := c()
			failures = append(failures, err)
			return err == nil
		})
		if len(checks) == 0 {
			return
		}
	}
	require.NoError(t, errors.Join(failures...))
}

// The watched type is a cluster that Prometheus monitors. It has a tenant whose activity produces metrics.
type watched struct {
	*process.Cluster
	http *http.Client
}

// TestIntegrationQueries has Prometheus scrape an active tenant and three nodes with TLS and backups. It runs every dashboard
// and rule query, and then kills nodes.
func TestIntegrationQueries(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	integration.Installed(t, "prometheus")
	certs := process.Certificates(t, 3)
	c := &watched{Cluster: process.NewCluster(t, 3, "--cert-dir", certs, "--data-shards", "2", "--region", "east", "--backup-to", t.TempDir())}
	c.http = &http.Client{Transport: &http.Transport{TLSClientConfig: c.TLS.Clone()}}
	p := startPrometheus(t, c.Cluster, certs)
	result := c.Operate(t, 0, "tenant", "set-limits", c.Info.Tenant, "--plan", "standard", "--ca-file", filepath.Join(certs, "ca.crt"))
	require.Zero(t, result.Code, result.Stderr)
	c.WaitReplicated(t, 0, 3, waitMax)
	client := c.Client(t, 0)
	fillQueues(t, client)
	c.setPushTarget(t)
	c.call(t.Context(), http.MethodGet, c.APIURLs(0)[0]+"/v1/metrics", "flk_wrong", "") // a failed login
	stop := c.work(t, client)

	await(t,
		p.has(`count(up == 1) == 4`),
		p.has(`flotilla_queue_messages{tenant="test",ns="default",queue="mails",state="ready"} == 3`),
		p.has(fmt.Sprintf(`flotilla_queue_backlog_messages{ns="other",queue=%q} == 1`, oddName)),
		p.has(`flotilla_node_certificate_end_timestamp_seconds - time() > 364 * 86400 < 366 * 86400`),
		p.has(`flotilla_backup_age_seconds < 3600`),
	)
	checks := []check{p.evaluatesAll(len(alerts(t)))}
	for _, d := range dashboards(t) {
		checks = append(checks, checksOfDashboard(t, p, d)...)
	}
	for _, a := range alerts(t) {
		checks = append(checks, checksOfAlert(t, p, a)...)
	}
	for _, query := range regexp.MustCompile(`(?m)^\s*query: (.*)$`).FindAllStringSubmatch(read(t, root+"/docs/operate/monitoring.md"), -1) {
		checks = append(checks, p.has(strings.ReplaceAll(query[1], "acme", c.Info.Tenant)+" == 4"))
	}
	await(t, checks...)
	await(t, func() error { return c.matchesReference(t) })
	// Disk and latency alerts depend on the machine. Of the rest, only the dead-letter alert should trigger.
	await(t, p.has(`ALERTS{alertname="FlotillaQueueHasDeadLetters",queue="mails"} unless on ()
		ALERTS{alertname!~"Flotilla(QueueHasDeadLetters|Disk.*|RaftLogSlow|ShardOverloaded|StoreStalls|LeasesEndLate|LeaderChangesOften|ErrorRateHigh|BackupsFailing)"}`))

	_, key, err := client.CreateAPIKey(t.Context(), flotilla.APIKeySpec{Permissions: []*flotilla.Permission{
		{Actions: []flotillav1.Action{flotillav1.Action_ACTION_QUEUE_RECEIVE}, Namespace: "default"},
	}})
	require.NoError(t, err)
	stop()
	await(t, c.nodesAgree(t.Context(), key))

	c.Nodes[2].Kill(t)
	await(t, p.has(`count(ALERTS{alertname="FlotillaNodeDown"}) == 1 and on () ALERTS{alertname="FlotillaNodeDown",node_name="n3",cluster="production"}`))

	// Without a quorum, the metrics must not report a queue as empty.
	c.Nodes[1].Kill(t)
	c.Nodes[0].WaitOutput(t, "system shard is unreachable") // until then, authenticating an uncached key waits for a quorum
	var asking sync.WaitGroup
	var ofQueue int
	ctx, giveUp := context.WithCancel(t.Context())
	asking.Go(func() {
		ofQueue, _ = c.call(ctx, http.MethodGet, c.APIURLs(0)[0]+"/v1/metrics?queue=mails", key, "")
	})
	status, text := c.call(t.Context(), http.MethodGet, c.APIURLs(0)[0]+"/v1/metrics", key, "")
	giveUp() // the queue request would wait twice as long for a quorum
	asking.Wait()
	require.NotEqual(t, http.StatusOK, ofQueue)
	require.Equal(t, http.StatusOK, status, text)
	require.Contains(t, text, `flotilla_tenant_metrics_incomplete{tenant="test",reason="unanswered"} 1`)
	require.NotContains(t, text, "flotilla_queue_")
	await(t, p.has(`count(ALERTS{alertname="FlotillaShardHasNoLeader"}) == 3`), p.has(`ALERTS{alertname="FlotillaNodeNotReady"}`))
}

// setPushTarget gives the queue "mails" a paused push target and an idle trigger, so that their metrics exist.
func (c *watched) setPushTarget(t *testing.T) {
	t.Helper()
	targets := flotillav1connect.NewPushServiceClient(c.http, c.APIURLs(0)[0], connect.WithInterceptors(process.Bearer(c.Info.APIKey)))
	_, err := targets.SetPushTarget(t.Context(), &flotillav1.SetPushTargetRequest{
		Queue: "mails", Settings: &flotillav1.PushSettings{Url: "https://receiver.invalid"}, Paused: true,
	})
	require.NoError(t, err)
	triggers := flotillav1connect.NewTriggerServiceClient(c.http, c.APIURLs(0)[0], connect.WithInterceptors(process.Bearer(c.Info.APIKey)))
	_, err = triggers.SetTrigger(t.Context(), &flotillav1.SetTriggerRequest{
		Name: "idle", Settings: &flotillav1.TriggerSettings{Prefix: []byte("unused/"), Queue: "mails"},
	})
	require.NoError(t, err)
}

// oddName is a queue name that could break the Prometheus text format.
const oddName = "a\"b\\c\nd\r\x00} 7 é"

// fillQueues leaves the queue "mails" with three messages ready, one in flight, one delayed and one dead-lettered.
func fillQueues(t *testing.T, client *flotilla.Client) {
	t.Helper()
	ctx, mails := t.Context(), client.Namespace("default").Queue("mails")
	require.NoError(t, mails.Set(ctx, flotilla.QueueSettings{DeadLetterQueue: "mails/dead", Visibility: time.Hour}))
	for _, delay := range []time.Duration{0, 0, 0, 0, 0, time.Hour} {
		_, err := mails.Send(ctx, []byte("hello"), &flotilla.SendOptions{Delay: delay})
		require.NoError(t, err)
	}
	received, err := mails.Receive(ctx, &flotilla.ReceiveOptions{Max: 2})
	require.NoError(t, err)
	require.Len(t, received, 2)
	require.NoError(t, received[0].NackWith(ctx, &flotilla.NackOptions{DeadLetter: true}))
	require.NoError(t, client.CreateNamespaces(ctx, "other"))
	_, err = client.Namespace("other").Queue(oddName).Send(ctx, nil, nil)
	require.NoError(t, err)
}

// The work method generates a light load of every kind until the returned stop function is called. It ignores errors, because a dashboard
// panel without data fails the test anyway.
func (c *watched) work(t *testing.T, client *flotilla.Client) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ns, key := client.Namespace("default"), c.Info.APIKey
	var working sync.WaitGroup
	working.Go(func() {
		for _, err := range ns.KV.Watch(ctx, flotilla.Prefix("k"), nil) {
			if err != nil {
				return
			}
		}
	})
	working.Go(func() {
		for range pacing.Every(ctx, 200*time.Millisecond) {
			_, _ = ns.KV.Put(ctx, "k", []byte("v"), nil)
			_, _ = ns.Leases.Grant(ctx, time.Second, nil)
			_, _ = ns.Queue("jobs").Send(ctx, nil, nil)
			received, _ := ns.Queue("jobs").TryReceive(ctx, nil)
			for _, m := range received {
				_ = m.Ack(ctx)
			}
			c.call(ctx, http.MethodGet, c.APIURLs(1)[0]+"/v1/kv/missing", key, "")
			c.call(ctx, http.MethodPost, c.EtcdEndpoints()[2]+"/v3/kv/range", key, `{"key": "aw=="}`)
			c.call(ctx, http.MethodPost, c.EtcdEndpoints()[2]+"/v3/kv/range", key, `{"key": "aw==", "revision": 999999999}`)
			_, _ = client.Usage(ctx, time.Now(), time.Now()) // makes the node flush its usage
		}
	})
	stop = func() { cancel(); working.Wait() }
	t.Cleanup(stop)
	return stop
}

// call sends a plain HTTP request. If there is no response, it returns status 0 and the error text.
func (c *watched) call(ctx context.Context, method, address, key, body string) (status int, text string) {
	request, err := http.NewRequestWithContext(ctx, method, address, strings.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	request.Header.Set("Authorization", "Bearer "+key)
	response, err := c.http.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, string(data)
}

// nodesAgree checks that all nodes report the same metrics to a tenant. It ignores metrics that measure an age or current usage.
func (c *watched) nodesAgree(ctx context.Context, key string) check {
	ages := regexp.MustCompile(`(?m)^flotilla_(queue_oldest_ready_age_seconds|tenant_quota_(used|rejections)).*$`)
	return func() error {
		var texts []string
		for _, base := range c.APIURLs(0) {
			status, text := c.call(ctx, http.MethodGet, base+"/v1/metrics", key, "")
			if status != http.StatusOK || !strings.Contains(text, `queue="mails"`) {
				return fmt.Errorf("%s answers %d: %s", base, status, text)
			}
			texts = append(texts, ages.ReplaceAllString(text, ""))
		}
		if len(slices.Compact(slices.Clone(texts))) > 1 {
			return fmt.Errorf("the nodes differ:\n%s", strings.Join(texts, "\n"))
		}
		return nil
	}
}

// The zeroes pattern matches the queries that may return 0 in this cluster. All other queries must return a positive value.
var zeroes = regexp.MustCompile(`node_dead|link_broken|has_leader|under_replicated|refused_|failed_|failures|stalls|slow_operations|debt|clock_skew|incomplete|stopped_groups|at_limit|` +
	`queue_paused|(returned|dead|expired|canceled)_messages_total`)

// checksOfDashboard sets a dashboard's variables as Grafana does when it is opened, and returns a check for each query.
func checksOfDashboard(t *testing.T, p *prometheus, d dashboard) (checks []check) {
	t.Helper()
	variables := []string{"$__rate_interval", "1m"}
	for _, v := range d.Templating.List[1:] {
		query := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`).FindStringSubmatch(strings.NewReplacer(variables...).Replace(v.Query))
		require.NotNil(t, query, v.Query)
		var values []string
		require.NoError(t, p.get("label/"+query[2]+"/values", url.Values{"match[]": {query[1]}}, &values), v.Query)
		require.NotEmpty(t, values, "%s: %s", d.UID, v.Query)
		value := values[0]
		if v.IncludeAll {
			value = v.AllValue
		}
		variables = append(variables, "$"+v.Name, value)
	}
	for _, panel := range d.Panels {
		for _, target := range panel.Targets {
			expr := strings.NewReplacer(variables...).Replace(target.Expr)
			require.NotContains(t, expr, "$", "%s: %s has a variable that is not defined", d.UID, panel.Title)
			checks = append(checks, func() error {
				samples, err := p.query(expr)
				if err == nil {
					err = sensible(samples, panel.FieldConfig.Defaults.Unit, target.LegendFormat, zeroes.MatchString(expr))
				}
				if err != nil {
					return fmt.Errorf("%s: %s: %s: %w", d.UID, panel.Title, expr, err)
				}
				return nil
			})
		}
	}
	return checks
}

// The sensible function returns an error if the result of a dashboard panel's query is implausible.
func sensible(samples []sample, unit, legend string, mayBeZero bool) error {
	found, names := false, make(map[string]bool)
	for _, s := range samples {
		if s.value < 0 || math.IsInf(s.value, 0) || unit == "percentunit" && s.value > 1 {
			return fmt.Errorf("%v has the value %v", s.labels, s.value)
		}
		found = found || s.value > 0 || mayBeZero && s.value == 0 // the quantile of an empty histogram is NaN
		name := legend
		for label, value := range s.labels {
			name = strings.ReplaceAll(name, "{{"+label+"}}", value)
		}
		if strings.Contains(name, "{{") || names[name] && legend != "__auto" {
			return fmt.Errorf("the legend %q does not tell %v from the other series", legend, s.labels)
		}
		names[name] = true
	}
	if !found {
		return fmt.Errorf("no positive value in %v", samples)
	}
	return nil
}

// checksOfAlert returns an existence check for each series that an alert selects.
func checksOfAlert(t *testing.T, p *prometheus, a alert) (checks []check) {
	t.Helper()
	for _, selector := range selectors.FindAllString(a.Expr, -1) {
		// Series with error codes do not exist until an error occurs. So only check that the alert spells the codes correctly, and query
		// the same metric with a code that this test does produce.
		if metric, failures, ok := strings.Cut(strings.TrimSuffix(selector, `"}`), `{code=~"`); ok {
			spell := func(code codes.Code) string { return connect.Code(code).String() }
			selector = metric + `{code=~"ok|not_found"}`
			if strings.HasPrefix(metric, "flotilla_etcd_") {
				spell, selector = codes.Code.String, metric+`{code="OutOfRange"}`
			}
			require.ElementsMatch(t, []string{spell(codes.Internal), spell(codes.Unavailable), spell(codes.Unknown), spell(codes.DataLoss)}, strings.Split(failures, "|"))
		}
		checks = append(checks, p.has(selector))
	}
	require.NotEmpty(t, checks, a.Alert)
	return checks
}
