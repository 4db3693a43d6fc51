package chaos

import (
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// http2Client returns a client with a dedicated connection.
func http2Client() *http.Client {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Client{Transport: &http.Transport{Protocols: protocols, DialContext: process.Dial}}
}

// nodeClients returns one client per node, without automatic retries.
func nodeClients(c *process.Cluster) (clients []flotillav1connect.KVServiceClient) {
	for i := range c.Nodes {
		clients = append(clients, flotillav1connect.NewKVServiceClient(http2Client(), c.APIURLs(i)[0], connect.WithInterceptors(process.Bearer(c.Info.APIKey))))
	}
	return clients
}

// setLimits overrides the tenant's limits as an operator.
func setLimits(t *testing.T, c *process.Cluster, limits ...string) {
	t.Helper()
	args := []string{"tenant", "set-limits", c.Info.Tenant}
	for _, limit := range limits {
		args = append(args, "--limit", limit)
	}
	result := c.Operate(t, 0, args...)
	require.Zero(t, result.Code, result.Stderr)
}

// waitLimited waits until every node reports the tenant's new rate limit.
func waitLimited(t *testing.T, c *process.Cluster, requestsPerSecond uint64) {
	t.Helper()
	for node := range c.Nodes {
		tenant := tenantsAt(c, node, c.Info.APIKey)
		require.Eventually(t, func() bool {
			known, err := tenant.GetLimits(t.Context(), &flotillav1.GetLimitsRequest{})
			return err == nil && known.GetLimits().GetRequestsPerSecond() == requestsPerSecond
		}, time.Minute, 10*time.Millisecond, "n%d does not know the limits", node+1)
	}
}

// load sends requests to nodes in batches of ten.
type load struct {
	// at is a function that returns the node for the next batch.
	at func() int

	admitted, refused atomic.Int64
}

const (
	batch = 10
	// batchesMax limits the batches in flight, so that a busy machine sends less instead of timing out.
	batchesMax = 64
)

// send sends evenly spaced requests at the given rate (perSecond), for the given time.
func (l *load) send(t *testing.T, clients []flotillav1connect.KVServiceClient, perSecond int, d time.Duration) {
	t.Helper()
	var calls sync.WaitGroup
	defer calls.Wait()
	slots := make(chan struct{}, batchesMax)
	pause := time.NewTicker(time.Second * batch / time.Duration(perSecond))
	defer pause.Stop()
	for end := time.After(d); ; {
		select {
		case <-end:
			return
		case <-pause.C:
			select {
			case slots <- struct{}{}:
			default:
				continue
			}
			calls.Go(func() {
				defer func() { <-slots }()
				l.batch(t, clients[l.at()])
			})
		}
	}
}

func (l *load) batch(t *testing.T, client flotillav1connect.KVServiceClient) {
	t.Helper()
	request := &flotillav1.BatchRequest{}
	for range batch {
		request.Operations = append(request.Operations, &flotillav1.Operation{Operation: &flotillav1.Operation_Get{
			Get: &flotillav1.GetRequest{Key: []byte("key"), Serializable: true},
		}})
	}
	response, err := client.Batch(t.Context(), request)
	if err != nil {
		t.Errorf("batch: %v", err)
		return
	}
	for _, result := range response.GetResults() {
		switch result.GetError().GetInfo().GetReason() {
		case flotillav1.Reason_REASON_UNSPECIFIED:
			l.admitted.Add(1)
		case flotillav1.Reason_REASON_QUOTA_EXCEEDED:
			l.refused.Add(1)
		default:
			t.Errorf("an operation failed: %v", result.GetError())
		}
	}
}

// spendBurst sends until the burst allowance is used up, for at most a minute. Later checks verify the steady rate.
func spendBurst(t *testing.T, clients []flotillav1connect.KVServiceClient, at func() int, rate int) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		l := &load{at: at}
		l.send(t, clients, 10*rate, time.Second)
		if l.refused.Load() > 0 && l.admitted.Load() <= int64(rate)*11/10 {
			return
		}
	}
}

// TestRateLimitAppliesAcrossNodes sends requests at ten times a tenant's rate limit: to one node, to alternating nodes, and to all three
// nodes.
func TestRateLimitAppliesAcrossNodes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const rate, seconds = 300, 10
		c := startCluster(t)
		setLimits(t, c, "requests_per_second=300", "requests_burst=300")
		waitLimited(t, c, rate)
		clients := nodeClients(c)
		var turn atomic.Int64
		for _, pattern := range []struct {
			name string
			at   func() int
		}{ // the cases share one cluster, so that the nodes must adapt to each change
			{"evenly", func() int { return int(turn.Add(1)) % 3 }},
			{"one node", func() int { return 0 }},
			{"moving", func() int { return int(time.Now().UnixMilli()/1500) % 3 }},
		} {
			spendBurst(t, clients, pattern.at, rate)
			l := &load{at: pattern.at}
			begin := time.Now()
			l.send(t, clients, 10*rate, seconds*time.Second)
			allowed := rate * time.Since(begin).Seconds()
			sent := l.admitted.Load() + l.refused.Load()
			t.Logf("%s: %d of %d admitted, %.0f allowed", pattern.name, l.admitted.Load(), sent, allowed)
			require.Less(t, float64(l.admitted.Load()), 1.05*allowed)
			// On the real clock, a busy machine can keep the callers from sending enough requests, and can also delay the nodes.
			if fakeclock.Active() || sent > 10*rate*seconds*8/10 {
				require.Greater(t, l.refused.Load(), l.admitted.Load())
				require.Greater(t, float64(l.admitted.Load()), 0.9*allowed)
			}
		}
	})
}
