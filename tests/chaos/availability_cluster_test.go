package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/process"
)

// clientHost is the host number of the clients' machine in the simulated network.
const clientHost = 100

// A degradedCluster is a cluster under tenant load, in which injected faults accumulate and are never repaired.
type degradedCluster struct {
	*faultyCluster
	network *faultnet.Network
	// apiRelays maps each API address to the fault-injecting proxy in front of it.
	apiRelays map[string]string
	// minority and majority split the nodes by index. Every broken link has an end in the minority, so the majority stays fully
	// connected.
	minority, majority []int
	tenants            []*tenantLoad

	links map[[2]int]faultnet.Condition
	disks []slowLog
	// breaks is a field that counts the faults that broke links or ports. The "slow" field is set once a disk or link has been slowed
	// down.
	breaks int
	slow   bool
}

func startDegradedCluster(t *testing.T, nodes int, seed uint64) *degradedCluster {
	t.Helper()
	c := &degradedCluster{
		faultyCluster: &faultyCluster{t: t, random: rand.New(rand.NewPCG(seed, 0))},
		network:       process.NewNetwork(t), apiRelays: map[string]string{}, links: map[[2]int]faultnet.Condition{}, disks: make([]slowLog, nodes),
	}
	c.voters = pick(c.random, 3, nodes)
	c.Cluster = process.StartCluster(t, process.ClusterConfig{
		Nodes: nodes, Network: c.network, Flags: []string{"--data-shards", "2", "--replicas", fmt.Sprint(c.voters)},
	})
	for node := range nodes {
		require.True(t, poll(healMax, func() bool { return c.isReady(node) && c.isReplicated(node) }), "n%d does not become ready", node+1)
		c.apiRelays[c.apiAddress(node)] = c.network.Relay(t, node, c.apiAddress(node))
		c.changeLink(clientHost, node, func(l *faultnet.Condition) { l.Delay = 5 * time.Millisecond })
		c.disks[node].pending = make(map[*time.Timer]chan struct{})
		c.disk(node).Inject(c.disks[node].inject)
		t.Cleanup(func() { c.disk(node).Inject(nil) })
	}
	t.Cleanup(c.network.Heal)
	order := c.victims()
	c.minority, c.majority = order[:c.voters/2], order[c.voters/2:]
	c.logf("nodes: %d, voters: %d", nodes, c.voters)
	c.addTenant(tenancy.PlanFree) // each tenant is placed on the shard with the fewest namespaces
	c.addTenant(tenancy.PlanStandard)
	return c
}

func (c *degradedCluster) apiAddress(node int) string {
	return strings.TrimPrefix(c.APIURLs(node)[0], "http://")
}

// dial connects a client to a node through the proxy that injects network faults. The node's address is replaced with the proxy's address
// only here, because clients must be configured with the nodes' real URLs to follow leader hints.
func (c *degradedCluster) dial(ctx context.Context, _, address string) (net.Conn, error) {
	return c.network.Dial(ctx, clientHost, c.apiRelays[address])
}

func (c *degradedCluster) changeLink(from, to int, change func(*faultnet.Condition)) {
	link := c.links[[2]int{from, to}]
	change(&link)
	c.links[[2]int{from, to}] = link
	c.network.Set(from, to, link)
}

// operate runs an operator's command on a node of the fully connected majority, and returns its output.
func (c *degradedCluster) operate(args ...string) string {
	result := c.Operate(c.t, pick(c.random, c.majority...), args...)
	require.Zero(c.t, result.Code, "unavailable: %v: %s", args, result.Stderr)
	return result.Stdout
}

// forEachTenant runs a check for all tenants concurrently.
func (c *degradedCluster) forEachTenant(check func(*tenantLoad) error) {
	errs := make([]error, len(c.tenants))
	var checks sync.WaitGroup
	for i, l := range c.tenants {
		checks.Go(func() {
			if err := check(l); err != nil {
				errs[i] = fmt.Errorf("%s unavailable: tenant %s: %w", time.Now().Format("15:04:05.000"), l.name, err)
			}
		})
	}
	checks.Wait()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatalf("%v\n%s", err, c.Operate(c.t, c.majority[0], "shard", "list").Stdout)
	}
}

// A slowLog delays the syncs of a node's Raft log.
//
// Delaying a sync while a mutex is held would stop the fake clock, so other files are not delayed. For the same reason, the log is not
// delayed while the Raft engine creates or removes a replica. The slowLog detects the start of such a change by the sync of a directory
// outside the log.
type slowLog struct {
	mu                       sync.Mutex
	delay                    time.Duration
	pausedUntil, exemptUntil time.Time
	// pending maps the timer of each delayed sync to the channel that unblocks that sync.
	pending map[*time.Timer]chan struct{}
}

func (s *slowLog) set(change func(*slowLog)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s)
}

func (s *slowLog) inject(op simdisk.Op) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	inLog, delay := strings.Contains(op.Path, "/log-0"), max(s.delay, time.Until(s.pausedUntil))
	switch {
	case delay <= 0:
	case op.Kind == simdisk.SyncDir && !inLog:
		s.exemptUntil = time.Now().Add(250 * time.Millisecond)
		for timer, release := range s.pending {
			if timer.Stop() {
				close(release)
			}
		}
	case op.Kind == simdisk.Sync && inLog && time.Now().After(s.exemptUntil):
		release := make(chan struct{})
		timer := time.AfterFunc(delay, func() { close(release) })
		s.pending[timer] = release
		s.mu.Unlock()
		stallUntil(release, op)
		s.mu.Lock()
		delete(s.pending, timer)
	}
	return nil
}
