package chaos

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A diskFault may leave nodes stopped. The cluster must heal once they are started.
type diskFault struct {
	name   string
	inject func(*faultyCluster)
}

func clusterSize(seed uint64) int { return []int{1, 2, 3, 5}[seed%4] }

func chooseDiskFaults(seed uint64) (chosen []diskFault) {
	nodes, random := clusterSize(seed), rand.New(rand.NewPCG(seed, 1))
	faults := []diskFault{
		{"power loss", (*faultyCluster).powerLoss},
		{"power loss", (*faultyCluster).powerLoss},
		{"I/O error", (*faultyCluster).ioError},
		{"I/O error", (*faultyCluster).ioError},
		{"stalled disk", (*faultyCluster).stall},
		{"full disk", (*faultyCluster).fill},
	}
	if nodes == 1 {
		faults = append(faults, diskFault{"damage to the only copy", (*faultyCluster).damageOnlyCopy})
	} else {
		faults = append(faults, diskFault{"damage", (*faultyCluster).damage}, diskFault{"damage", (*faultyCluster).damage})
	}
	if nodes == 3 {
		faults = append(faults, diskFault{"damage while a node lags", (*faultyCluster).damageWhileLagging})
	}
	for range faultsPerSchedule {
		chosen = append(chosen, pick(random, faults...))
	}
	// The final power loss discards data that earlier faults left only in the page cache.
	return append(chosen, diskFault{"power loss on all nodes", func(c *faultyCluster) { c.cutPower(c.victims()...) }})
}

// An activity is a kind of disk work that a fault can target. Most operations are log appends, so a randomly timed fault would
// rarely hit anything else.
type activity struct {
	name string
	// operations is a regular expression that matches disk operations in the form "KIND PATH". The fault hits the nth match, where n is
	// chosen at random between 1 and the "count" field.
	operations string
	count      int
	// prepare is an optional function that runs before the fault is armed. The optional "provoke" function runs after the fault is armed.
	prepare, provoke func(c *faultyCluster, node int)
}

const notLogAppends = ` (state|raft/.*snapshot|[^r])|^sync directory`

var activities = []activity{
	{name: "appending to the log", operations: ` raft/.*/log-0/`, count: 20},
	{name: "syncing the log", operations: `^sync .*\.log$`, count: 5},
	{name: "flushing", operations: notLogAppends, count: 30, provoke: func(c *faultyCluster, _ int) {
		c.writeBulk(2, 20<<10)
		c.flush()
	}},
	{name: "starting a log segment", operations: `^(sync directory|rename) .*/log-0|0[2-9]-\w+\.log$`, count: 8, provoke: func(c *faultyCluster, _ int) {
		c.writeBulk(66, 256<<10)
	}},
	{name: "starting", operations: `.`, count: 70, provoke: (*faultyCluster).launch, prepare: func(c *faultyCluster, node int) {
		pick(c.random, c.kill, c.cutPower)(node)
	}},
}

var catchingUp = activity{
	name: "receiving a snapshot", operations: `snapshot-[0-9A-F]{16}|incoming|sst$|MANIFEST`, count: 45, provoke: (*faultyCluster).launch,
	prepare: func(c *faultyCluster, node int) {
		c.kill(node)
		poll(healMax, func() bool { return c.writeBulk(130, 100) }) // more entries than log truncation retains
		c.flush()
	},
}

// during is a method that picks a random kind of disk work on a node, and injects a fault into one of the disk operations of that work.
func (c *faultyCluster) during(node int, inject simdisk.Injector) {
	a := pick(c.random, activities...)
	if isSoleVoter := c.voters == 1 && node == 0; c.oneIn(4) && !isSoleVoter {
		a = catchingUp
	}
	c.logf("n%d is %s", node+1, a.name)
	if a.prepare != nil {
		a.prepare(c, node)
	}
	var left atomic.Int64
	nth := int64(1 + c.random.IntN(a.count))
	left.Store(nth)
	operations := regexp.MustCompile(a.operations)
	c.disk(node).Inject(func(op simdisk.Op) error {
		if !operations.MatchString(string(op.Kind)+" "+op.Path) || left.Add(-1) != 0 {
			return nil
		}
		c.logf("the fault hits: %s %s", op.Kind, op.Path)
		return inject(op)
	})
	defer c.disk(node).Inject(nil)
	if a.provoke != nil {
		a.provoke(c, node)
	}
	if !poll(7*time.Second, func() bool { return left.Load() <= 0 }) {
		c.logf("the fault misses, because there were only %d operations", nth-left.Load())
	}
}

// powerLoss cuts the power of any number of nodes at one instant.
func (c *faultyCluster) powerLoss() {
	nodes := c.victims()[:1+c.random.IntN(len(c.Nodes))]
	c.during(nodes[0], func(simdisk.Op) error {
		for _, node := range nodes {
			c.disk(node).Crash()
		}
		return nil
	})
	c.cutPower(nodes...)
	for _, node := range nodes {
		<-time.After(c.between(0, time.Second))
		c.launch(node)
	}
}

// ioError makes one disk operation fail with EIO. If the node exits, it normally restarts without a power loss, so it can still read data
// that is only in the page cache.
func (c *faultyCluster) ioError() {
	node := c.victims()[0]
	var journalFailed atomic.Bool
	c.during(node, func(op simdisk.Op) error {
		journalFailed.Store(op.Kind == simdisk.SyncDir)
		return syscall.EIO
	})
	if poll(exitMax, c.Nodes[node].HasEnded) {
		require.Contains(c.t, c.Nodes[node].Output(), syscall.EIO.Error())
	}
	if journalFailed.Load() { // the file system has to be mounted again
		c.cutPower(node)
	}
}

// exitMax is the maximum time that a node may take to exit after a fatal error.
const exitMax = 5 * time.Second

// stallUntil blocks an operation until it is released or its node crashes.
func stallUntil[T any](release <-chan T, op simdisk.Op) {
	select {
	case <-release:
	case <-op.Crashed:
	}
}

// stall blocks the writes or syncs of a leader's log. If there are other voters, one of them must take over as leader, and no lease may
// expire.
func (c *faultyCluster) stall() {
	const ttl = 10 * time.Second
	// Pause placement, so that no replica is created during the stall. The Raft engine would hold a mutex while it waits for the disk,
	// and a goroutine that blocks on that mutex stops the fake clock.
	require.Zero(c.t, c.Operate(c.t, 0, "placement", "pause").Code)
	node, kind := c.WaitLeader(c.t, tenantShard, healMax), pick(c.random, simdisk.Sync, simdisk.Sync, simdisk.Write)
	var leases []*flotilla.Lease
	for first := range c.Nodes {
		lease, err := c.Client(c.t, first).Namespace(c.Info.Namespace).Leases.Hold(c.t.Context(), ttl, nil)
		require.NoError(c.t, err)
		leases = append(leases, lease)
	}
	<-time.After(c.between(0, ttl/2))
	c.logf("each %s of n%d stalls", kind, node+1)
	resumed := make(chan struct{})
	c.disk(node).Inject(func(op simdisk.Op) error {
		if op.Kind == kind && strings.Contains(op.Path, "/log-0/") {
			stallUntil(resumed, op)
		}
		return nil
	})
	if c.voters == 1 {
		<-time.After(c.between(time.Second, ttl/3))
	} else {
		<-time.After(c.between(ttl+time.Second, 3*ttl/2))
		if page := opsPage(c.Cluster, node, "/readyz"); !strings.Contains(page, "the disk is stalled") {
			c.t.Errorf("/readyz of n%d does not report the stall: %s", node+1, page)
		}
		other := c.Client(c.t, (node+1)%len(c.Nodes)).Namespace(c.Info.Namespace)
		for i, lease := range leases { // a write proves that another node leads
			if _, err := other.KV.Put(c.t.Context(), "leased", nil, &flotilla.PutOptions{Lease: lease.ID()}); err != nil || lease.Err() != nil {
				c.t.Errorf("the lease that was granted through n%d: the put returns %v, and its holder sees %v", i+1, err, lease.Err())
			}
		}
	}
	if c.oneIn(2) {
		c.cutPower(node)
	}
	close(resumed)
	c.launch(node)
	// Resume placement now. The restart can reveal earlier damage, which the node cannot recover from while placement is paused.
	require.True(c.t, poll(healMax, func() bool { return c.Operate(c.t, (node+1)%len(c.Nodes), "placement", "resume").Code == 0 }))
}

// fill uses up all free disk space at once, so the node has no time to use its reserved disk space. The node may exit, and then waits for
// free space when it restarts.
func (c *faultyCluster) fill() {
	node := c.victims()[0]
	c.logf("the disk of n%d is full", node+1)
	exits := func() int { return strings.Count(c.Nodes[node].Output(), "flotilla: the disk is full") }
	handled := exits()
	c.disk(node).Full.Store(true)
	c.disk(node).Inject(func(op simdisk.Op) error {
		if !slices.Contains([]simdisk.Kind{simdisk.Create, simdisk.Append}, op.Kind) {
			return nil
		}
		if strings.HasSuffix(op.Path, ".sst") { // Pebble retries without a pause, which would stop the fake clock
			stallUntil(time.After(pollEvery), op)
		}
		return syscall.ENOSPC
	})
	if c.oneIn(2) {
		c.flush()
	}
	if poll(c.between(time.Second, 5*time.Second), c.Nodes[node].HasEnded) {
		require.Contains(c.t, c.Nodes[node].Output(), "the disk is full")
		handled = exits()
		c.launch(node)
		c.Nodes[node].WaitOutput(c.t, "disk is full")
	}
	c.disk(node).Inject(nil)
	c.disk(node).Full.Store(false)
	poll(time.Second, c.Nodes[node].HasEnded) // a write may have failed at the last moment
	if exits() > handled {                    // a simulated exit can take several seconds
		poll(healMax, c.Nodes[node].HasEnded)
	}
}
