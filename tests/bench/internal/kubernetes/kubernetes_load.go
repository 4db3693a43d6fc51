package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// The storage load of a Kubernetes cluster, by its nodes. The largest clusters that are
// publicly known have 130,000 nodes, a million objects and a thousand new pods a second.
const (
	// renewEvery is how often each node renews its lease.
	renewEvery = 10 * time.Second
	// podEvery is how often a pod is created for each node.
	podEvery = 130 * time.Second
	// podStep is the time from one call of a pod's life to the next.
	podStep = time.Second
	// stockPerNode13 is how many objects are there before, for 13 nodes.
	stockPerNode13 = 100

	podBytes       = 10_000
	nodeLeaseBytes = 300

	// registryPrefix is where API servers keep all objects.
	registryPrefix = "/registry/"
)

// podLife is the calls of a pod's life, in their order.
func podLife() []harness.CallKind {
	return []harness.CallKind{harness.CreatePod, harness.BindPod, harness.ChangeStatus, harness.ChangeStatus, harness.DeletePod}
}

// stockOf is how many objects a cluster has besides those that the load writes.
func stockOf(nodes int) int { return nodes * stockPerNode13 / 13 }

// askedOf is how many calls of a kind such a cluster makes a second.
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

// askedOfAll is how many calls such a cluster makes a second.
func askedOfAll(nodes int) (sum float64) {
	for kind := range harness.CallKinds {
		sum += askedOf(kind, nodes)
	}
	return sum
}

// callsDue is how many calls such a cluster makes in a time.
func callsDue(nodes int, during time.Duration) int {
	sum := harness.TimesDue(nodes, renewEvery, during)
	for step := range podLife() {
		sum += harness.TimesDue(nodes, podEvery, during-time.Duration(step)*podStep)
	}
	return sum
}

// writeObject writes an object whose last revision is known, or is 0 for one that is not
// there, and returns its new revision. Without a value it deletes the object.
type writeObject func(ctx context.Context, key, value string, known int64) (revision int64, err error)

// clusterLoad makes the calls of a cluster.
type clusterLoad struct {
	*harness.OpenLoad
	// servers write the objects, in turns.
	servers []writeObject
	// leases have the revision of each node's lease, unless it is being renewed.
	leases []chan int64
	// name tells the pods of this load from those of others.
	name   string
	values valuePool
}

// valuePool is random bytes that values are cut from.
type valuePool string

// cut returns the i-th value of a size. It takes long until one comes again.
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
		_, _ = c.Call(ctx, harness.RenewLease, due, func(ctx context.Context) (int64, error) { // the load has noted what went wrong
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

// runPods takes pods through their lives.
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

// arrival is an event that a watcher had.
type arrival struct {
	revision int64
	// at is counted from the beginning of the load.
	at time.Duration
}

// eventsOf is the events that a watcher had to have of the calls, as if they were calls of
// their own: each took from when the write was due to when the watcher had it. Events
// that did not come until the end took at least until then.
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
