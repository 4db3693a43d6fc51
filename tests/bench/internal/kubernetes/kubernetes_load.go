package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// The storage load of a Kubernetes cluster scales with its node count. The largest publicly known clusters have 130,000 nodes,
// a million objects and a thousand new pods per second.
const (
	// renewEvery is how often each node renews its lease.
	renewEvery = 10 * time.Second
	// podEvery is how often a pod is created for each node.
	podEvery = 130 * time.Second
	// podStep is the interval between consecutive writes in a pod's lifecycle.
	podStep = time.Second
	// stockPerNode13 is the number of preloaded objects per 13 nodes, which gives a million objects for 130,000 nodes.
	stockPerNode13 = 100

	podBytes       = 10_000
	nodeLeaseBytes = 300

	// registryPrefix is where API servers keep all objects.
	registryPrefix = "/registry/"
)

// podLife returns the calls of a pod's lifecycle, in order.
func podLife() []harness.CallKind {
	return []harness.CallKind{harness.CreatePod, harness.BindPod, harness.ChangeStatus, harness.ChangeStatus, harness.DeletePod}
}

// stockOf returns the number of static objects, which the load never writes.
func stockOf(nodes int) int { return nodes * stockPerNode13 / 13 }

// askedOf returns the calls per second of one kind for a cluster size.
func askedOf(kind harness.CallKind, nodes int) float64 {
	if kind == harness.RenewLease {
		return float64(nodes) / renewEvery.Seconds()
	}
	times := 0
	for _, k := range podLife() {
		if k == kind {
			times++
		}
	}
	return float64(times*nodes) / podEvery.Seconds()
}

// askedOfAll returns the total calls per second for a cluster size.
func askedOfAll(nodes int) (sum float64) {
	for kind := range harness.CallKinds {
		sum += askedOf(kind, nodes)
	}
	return sum
}

// callsDue returns the number of calls that a cluster makes in the given time.
func callsDue(nodes int, during time.Duration) int {
	sum := harness.TimesDue(nodes, renewEvery, during)
	for step := range podLife() {
		sum += harness.TimesDue(nodes, podEvery, during-time.Duration(step)*podStep)
	}
	return sum
}

// writeObject writes an object, given its last revision or 0 for a new object, and returns the new revision. An empty value
// deletes the object.
type writeObject func(ctx context.Context, key, value string, known int64) (revision int64, err error)

// clusterLoad generates the storage requests of a simulated Kubernetes cluster.
type clusterLoad struct {
	*harness.OpenLoad
	// servers has a write function for each simulated API server. They are used round-robin.
	servers []writeObject
	// leases has one channel per node, which holds the revision of that node's lease. It is empty during a renewal.
	leases []chan int64
	// name distinguishes this load's pods from those of other loads.
	name   string
	values valuePool
}

// valuePool is a string of random bytes. Object values are substrings of it.
type valuePool string

// cut returns the ith value of the given size. Values rarely repeat.
func (p valuePool) cut(i, bytes int) string {
	const stride = 4099 // a prime
	start := i * stride % (len(p) - bytes)
	return string(p[start : start+bytes])
}

func (c *clusterLoad) server(i int) writeObject { return c.servers[i%len(c.servers)] }

func nodeLeaseKey(node int) string {
	return fmt.Sprintf("%sleases/kube-node-lease/node-%07d", registryPrefix, node)
}

// renewLeases renews the lease of each node.
func (c *clusterLoad) renewLeases(ctx context.Context) {
	c.Each(ctx, len(c.leases), renewEvery, func(ctx context.Context, i int, due time.Duration) {
		node := i % len(c.leases)
		_, _ = c.Call(ctx, harness.RenewLease, due, func(ctx context.Context) (int64, error) { // the load records the error
			select {
			case known := <-c.leases[node]:
				revision, err := c.server(node)(ctx, nodeLeaseKey(node), c.values.cut(i, nodeLeaseBytes), known)
				if err != nil {
					revision = known
				}
				c.leases[node] <- revision
				return revision, err
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		})
	})
}

// runPods runs pods through their lifecycle.
func (c *clusterLoad) runPods(ctx context.Context) {
	c.Each(ctx, len(c.leases), podEvery, func(ctx context.Context, i int, created time.Duration) {
		key := fmt.Sprintf("%spods/%s/pod-%07d", registryPrefix, c.name, i)
		var revision int64
		for step, kind := range podLife() {
			due := created + time.Duration(step)*podStep
			if !c.Reach(ctx, due) {
				return
			}
			value := ""
			if kind != harness.DeletePod {
				value = c.values.cut(i+step, podBytes)
			}
			var err error
			revision, err = c.Call(ctx, kind, due, func(ctx context.Context) (int64, error) {
				return c.server(i)(ctx, key, value, revision)
			})
			if err != nil {
				return
			}
		}
	})
}

// newest is the last revision that a call wrote.
func (c *clusterLoad) newest() (revision int64) {
	for _, call := range c.Calls {
		revision = max(revision, call.Revision)
	}
	return revision
}

// arrival is an event that a watcher received.
type arrival struct {
	revision int64
	// at is the arrival time, relative to the start of the load.
	at time.Duration
}

// eventsOf returns an OpenCall for each expected watch event. Its latency runs from the scheduled time of the write until the event
// arrived, or until the end of the load if the event is missing.
func eventsOf(calls []harness.OpenCall, seen []arrival, end time.Duration) []harness.OpenCall {
	var events []harness.OpenCall
	for _, c := range calls {
		if c.Revision == 0 {
			continue
		}
		event := harness.OpenCall{Kind: c.Kind, Due: c.Due, Took: end - c.Due}
		i, found := slices.BinarySearchFunc(seen, c.Revision, func(a arrival, revision int64) int { return int(a.revision - revision) })
		if found {
			event.Took, event.Revision = seen[i].at-c.Due, c.Revision
		}
		events = append(events, event)
	}
	return events
}
