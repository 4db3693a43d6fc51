package meter_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// testCluster is a set of meters that are connected by an in-memory network. It must be used in a synctest bubble.
type testCluster struct {
	t *testing.T
	// latency is the one-way delay of a message, and loss is the percentage of messages that are dropped.
	latency time.Duration
	loss    int
	// jitter is added to the latency at random.
	jitter time.Duration
	random *rand.Rand
	// regions maps each node to its region. After changing it, call the tell method to publish the change.
	regions map[string]string

	mu      sync.Mutex
	meters  map[string]*meter.Meter
	names   []string
	dead    map[string]bool
	records *internalv1.Directory
	asks    int // the number of quota requests that have been delivered
}

func newCluster(t *testing.T, names ...string) *testCluster {
	t.Helper()
	c := &testCluster{
		t: t, latency: time.Millisecond, meters: make(map[string]*meter.Meter), dead: make(map[string]bool),
		random: rand.New(rand.NewPCG(1, 2)), names: names,
	}
	c.tell()
	for _, name := range names {
		c.start(name)
	}
	return c
}

// start starts or restarts a node.
func (c *testCluster) start(name string) {
	m := meter.New(meter.Config{NodeID: name, Remote: network{c, name}, Directory: c}, prometheus.NewRegistry())
	ctx, cancel := context.WithCancel(c.t.Context())
	c.t.Cleanup(cancel)
	go func() { _ = m.Run(ctx) }()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.meters[name] = m
}

// tell publishes a cluster topology in which the given nodes are dead and all others are alive.
func (c *testCluster) tell(dead ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	records := &internalv1.Directory{Nodes: make(map[string]*internalv1.NodeRecord)}
	for _, name := range c.names {
		records.Nodes[name] = &internalv1.NodeRecord{PeerAddress: name, Region: c.regions[name], State: internalv1.NodeState_NODE_STATE_ACTIVE}
	}
	for _, name := range dead {
		records.Nodes[name].DeadSinceMs = 1
	}
	c.records = records
}

// Records implements meter.Directory.
func (c *testCluster) Records() *internalv1.Directory {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.records
}

// messages returns the number of quota requests that have been delivered.
func (c *testCluster) messages() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.asks
}

func (c *testCluster) kill(name string, dead bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dead[name] = dead
}

// home returns the node that holds the token buckets for a tenant's rate limits.
func (c *testCluster) home(tenant tenancy.TenantID) string {
	return meter.HomeOf(c.meters[c.names[0]], tenant)
}

// network is one node's simulated connection to the other nodes.
type network struct {
	*testCluster
	from string
}

// Take implements meter.Remote.
func (n network) Take(ctx context.Context, node string, request *internalv1.TakeRequest) (*internalv1.TakeResponse, error) {
	if err := n.carry(ctx, node); err != nil {
		return nil, err
	}
	n.mu.Lock()
	m := n.meters[node]
	n.asks++
	n.mu.Unlock()
	response, err := m.Server().Take(ctx, request)
	if err != nil {
		return nil, err
	}
	return response, n.carry(ctx, node)
}

// carry simulates the delay or loss of one message.
func (n network) carry(ctx context.Context, node string) error {
	n.mu.Lock()
	dead, lost, latency := n.dead[node] || n.dead[n.from], n.random.IntN(100) < n.loss, n.latency
	if n.jitter > 0 {
		latency += time.Duration(n.random.Int64N(int64(n.jitter)))
	}
	n.mu.Unlock()
	if dead {
		return errors.New("connection refused")
	}
	if lost {
		<-ctx.Done()
		return ctx.Err()
	}
	select {
	case <-time.After(latency):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// principal returns a principal for a tenant with the given limits.
func principal(tenant string, limits tenancy.Limits) *tenancy.Principal {
	return &tenancy.Principal{Tenant: tenancy.TenantID(tenant), Limits: limits.WithDefaults()}
}

// send sends requests to a node, and returns how many were admitted.
func (c *testCluster) send(p *tenancy.Principal, node string, requests int) (admitted int) {
	c.mu.Lock()
	m := c.meters[node]
	c.mu.Unlock()
	tenant, err := m.Tenant(p)
	if err != nil {
		c.t.Fatal(err)
	}
	for range requests {
		err := tenant.Admit(1, 100)
		if err == nil {
			admitted++
			continue
		}
		// This check runs millions of times, so it avoids the require package, which is slow even when an assertion passes.
		if refused, ok := errors.AsType[*tenancy.QuotaError](err); !ok || refused.RetryAfter < 10*time.Millisecond || refused.RetryAfter >= 2*time.Minute {
			c.t.Fatalf("want a quota error with a delay of 10 ms to 2 minutes, got %#v", err)
		}
	}
	return admitted
}

// step is the interval between batches of simulated requests.
const step = 5 * time.Millisecond

// run sends traffic for the duration d, and returns the number of requests that each node admitted. The demand function returns
// the requests per second to send to a node at a given time.
func (c *testCluster) run(p *tenancy.Principal, d time.Duration, demand func(at time.Duration, node int) float64) (admitted []int) {
	c.t.Helper()
	admitted = make([]int, len(c.names))
	rest := make([]float64, len(c.names))
	for at := time.Duration(0); at < d; at += step {
		for i, name := range c.names {
			rest[i] += demand(at, i) * step.Seconds()
			n := int(rest[i])
			rest[i] -= float64(n)
			admitted[i] += c.send(p, name, n)
		}
		<-time.After(step)
	}
	return admitted
}

func sum(list []int) (n int) {
	for _, x := range list {
		n += x
	}
	return n
}

// tenantOf returns the name of a tenant whose token buckets are on the given node.
func (c *testCluster) tenantOf(home string) string {
	c.t.Helper()
	for i := range 1000 {
		name := fmt.Sprintf("tenant-%d", i)
		if c.home(tenancy.TenantID(name)) == home {
			return name
		}
	}
	require.FailNow(c.t, "found no tenant name with this home node")
	return ""
}
