package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const (
	// apiServers is the number of connections. Each makes a share of the calls and watches all keys.
	apiServers = 3
	// clusterWarmUp is the warm-up time before measuring. By then, pods are deleted as fast as they are created.
	clusterWarmUp = 5 * time.Second
	// behindTime limits the backlog. The load is aborted once this much time's worth of calls is outstanding.
	behindTime = 5 * time.Second
)

// kubeCluster tracks the stored objects of a simulated Kubernetes cluster, and its API server connections.
type kubeCluster struct {
	name       string
	server     *harness.Server
	apiServers []*harness.WatchSide
	progress   *harness.Progress
	during     time.Duration
	stockBytes int
	values     valuePool

	leases []chan int64 // see clusterLoad.leases
	stock  int          // the number of static objects
	tries  int
}

func (b *Scenario) openCluster(name string, s *harness.Side) (*kubeCluster, error) {
	c := &kubeCluster{
		name: name, server: s.Server, progress: b.Progress,
		during: clusterWarmUp + b.Opts.KubernetesTime, stockBytes: b.Opts.KubernetesStockBytes,
		values: valuePool(harness.NewData(0, podBytes).Pool),
	}
	for range apiServers {
		w, err := harness.OpenWatchSide(s)
		if err != nil {
			c.close()
			return nil, err
		}
		c.apiServers = append(c.apiServers, w)
	}
	return c, nil
}

func (c *kubeCluster) close() {
	for _, s := range c.apiServers {
		s.Close()
	}
}

// try measures the server under the load of a cluster with that number of nodes.
func (c *kubeCluster) try(ctx context.Context, nodes int) (kubernetesTry, error) {
	t := kubernetesTry{Nodes: nodes}
	if err := c.prepare(ctx, nodes); err != nil {
		return t, err
	}
	watching, stop := context.WithCancel(ctx)
	defer stop()
	readers, err := c.watch(watching)
	if err != nil {
		return t, err
	}
	before, err := c.server.Usage()
	if err != nil {
		return t, err
	}
	clientBefore, err := harness.OwnCPU()
	if err != nil {
		return t, err
	}

	c.tries++
	load := &clusterLoad{
		OpenLoad: &harness.OpenLoad{
			Began: time.Now(), During: c.during, WaitingMax: int(max(100, askedOfAll(nodes)*behindTime.Seconds())),
			Answered: func() { c.progress.Add(1) },
		},
		leases: c.leases[:nodes], name: fmt.Sprintf("load-%d", c.tries), values: c.values,
	}
	for _, s := range c.apiServers {
		load.servers = append(load.servers, objectWriter(s.Client))
	}
	var reading sync.WaitGroup
	for _, r := range readers {
		reading.Go(func() { r.read(watching, load.Began) })
	}
	c.progress.Begin(fmt.Sprintf("%s, %s nodes", c.name, harness.Thousands(float64(nodes))), callsDue(nodes, c.during), "calls")
	err = load.Run(ctx, load.renewLeases, load.runPods)
	c.progress.End()
	if t.Behind = errors.Is(err, harness.ErrBehind); err != nil && !t.Behind {
		return t, err
	}
	if err := awaitEvents(ctx, readers, load.newest()); err != nil {
		return t, err
	}

	elapsed := time.Since(load.Began)
	clientAfter, err := harness.OwnCPU()
	if err != nil {
		return t, err
	}
	after, err := c.server.Usage()
	if err != nil {
		return t, err
	}
	stop()
	reading.Wait()
	t.ServerCPU = (after.CPU - before.CPU).Seconds() / elapsed.Seconds()
	t.ClientCPU = (clientAfter - clientBefore).Seconds() / elapsed.Seconds()
	t.Memory = after.Memory
	t.sumUp(load.OpenLoad, readers, elapsed)
	return t, nil
}

// prepare writes the objects for the given number of Kubernetes nodes, and waits until the server is idle. It keeps the objects of
// earlier attempts, even if those simulated a larger cluster.
func (c *kubeCluster) prepare(ctx context.Context, nodes int) error {
	if c.tries > 0 {
		_, err := harness.Settle(ctx, c.server, time.Second)
		if err := errors.Join(err, c.compact(ctx)); err != nil {
			return err
		}
	}
	first := len(c.leases)
	for len(c.leases) < nodes {
		c.leases = append(c.leases, make(chan int64, 1))
	}
	err := c.fill(ctx, "leases", first, nodes, func(i int) clientv3.Op {
		return clientv3.OpPut(nodeLeaseKey(i), c.values.cut(i, nodeLeaseBytes))
	}, func(i int, revision int64) { c.leases[i] <- revision })
	if err != nil {
		return err
	}
	err = c.fill(ctx, "objects", c.stock, stockOf(nodes), func(i int) clientv3.Op {
		return clientv3.OpPut(fmt.Sprintf("%sconfigmaps/default/object-%08d", registryPrefix, i), c.values.cut(i, c.stockBytes))
	}, func(int, int64) {})
	if err != nil {
		return err
	}
	c.stock = max(c.stock, stockOf(nodes))
	_, err = harness.Settle(ctx, c.server, time.Second)
	return err
}

// fill creates the objects in a range of indexes.
func (c *kubeCluster) fill(ctx context.Context, what string, from, to int, object func(i int) clientv3.Op, written func(i int, revision int64)) error {
	if from >= to {
		return nil
	}
	c.progress.Begin(c.name+": load "+what, to-from, what)
	defer c.progress.End()
	return harness.InParallel(ctx, harness.Fillers, (to-from+harness.FillKeys-1)/harness.FillKeys, func(ctx context.Context, batch int) error {
		first := from + batch*harness.FillKeys
		puts := make([]clientv3.Op, min(harness.FillKeys, to-first))
		for i := range puts {
			puts[i] = object(first + i)
		}
		answer, err := c.apiServers[batch%apiServers].Client.Txn(ctx).Then(puts...).Commit()
		if err != nil {
			return fmt.Errorf("load %s: %w", what, err)
		}
		for i := range puts {
			written(first+i, answer.Header.Revision)
		}
		c.progress.Add(len(puts))
		return nil
	})
}

// compact drops the history of earlier loads, as API servers do every few minutes.
func (c *kubeCluster) compact(ctx context.Context) error {
	client := c.apiServers[0].Client
	newest, err := client.Get(ctx, registryPrefix)
	if err != nil {
		return err
	}
	_, err = client.Compact(ctx, newest.Header.Revision, clientv3.WithCompactPhysical())
	return err
}

// watch starts one watch on all objects for each simulated API server.
func (c *kubeCluster) watch(ctx context.Context) ([]*eventReader, error) {
	var readers []*eventReader
	for _, s := range c.apiServers {
		channels, err := s.Watch(ctx, 1, func(int) (string, []clientv3.OpOption) {
			return registryPrefix, []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV()}
		})
		if err != nil {
			return nil, err
		}
		readers = append(readers, &eventReader{events: channels[0]})
	}
	return readers, nil
}

// eventReader records the arrival times of a watch's events.
type eventReader struct {
	events clientv3.WatchChan
	newest atomic.Int64 // the last revision received

	seen []arrival
	err  error
}

// read reads until the watch ends.
func (r *eventReader) read(ctx context.Context, began time.Time) {
	for answer := range r.events {
		if err := answer.Err(); err != nil {
			if ctx.Err() == nil {
				r.err = err
			}
			return
		}
		at := time.Since(began)
		for _, event := range answer.Events {
			revision := event.Kv.ModRevision
			if before := r.newest.Swap(revision); before >= revision {
				r.err = fmt.Errorf("the event of revision %d came after that of %d", revision, before)
				return
			}
			r.seen = append(r.seen, arrival{revision, at})
		}
	}
}

// awaitEvents waits briefly until all readers have received the events up to a revision.
func awaitEvents(ctx context.Context, readers []*eventReader, revision int64) error {
	const interval = 10 * time.Millisecond
	late := func(r *eventReader) bool { return r.newest.Load() < revision }
	for end := time.Now().Add(harness.AnswerGrace); slices.ContainsFunc(readers, late) && time.Now().Before(end); {
		if err := harness.Wait(ctx, interval); err != nil {
			return err
		}
	}
	return nil
}

// objectWriter writes objects as API servers do.
func objectWriter(client *clientv3.Client) writeObject {
	return func(ctx context.Context, key, value string, known int64) (int64, error) {
		change := clientv3.OpPut(key, value)
		if value == "" {
			change = clientv3.OpDelete(key)
		}
		for {
			answer, err := client.Txn(ctx).
				If(clientv3.Compare(clientv3.ModRevision(key), "=", known)).
				Then(change).Else(clientv3.OpGet(key)).Commit()
			if err != nil {
				return 0, err
			}
			if answer.Succeeded {
				return answer.Header.Revision, nil
			}
			// An earlier write that timed out may still have been applied.
			found := answer.Responses[0].GetResponseRange().Kvs
			if known == 0 || len(found) == 0 {
				return 0, fmt.Errorf("%s is not at revision %d", key, known)
			}
			known = found[0].ModRevision
		}
	}
}
