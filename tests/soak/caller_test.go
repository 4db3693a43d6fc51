package soak

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// claimTTL is the TTL of leases, locks and service registrations. It is short so that they expire quickly if they were acquired through a
// node that is then killed.
const claimTTL = 5 * time.Second

// A caller generates the load for one node. Where possible, it uses each key or lock name once and then deletes it. Live data thus stays
// bounded, and any memory that the server leaks per name shows up as growth.
type caller struct {
	load         *load
	node         int
	name, apiKey string
	data, work   *flotilla.Namespace
	etcd         etcdserverpb.KVClient

	// These fields need no mutex, because each is used by only one goroutine.
	written     map[string]write
	pairVersion uint64
	revisions   [2][]uint64
}

// A write records the last acknowledged put of a key.
type write struct {
	revision uint64
	value    []byte
}

func (c *caller) steps() []step {
	return []step{
		{"keys", 50 * time.Millisecond, c.put},
		{"transactions", 125 * time.Millisecond, c.writePair},
		{"new watches", 500 * time.Millisecond, c.watchOnce},
		{"leases", 400 * time.Millisecond, c.lease},
		{"etcd", 500 * time.Millisecond, c.useEtcd},
		{"compactions", 10 * time.Second, c.compact},
		{"locks", 500 * time.Millisecond, c.lock},
		{"elections", time.Second, c.campaign},
		{"sent", 125 * time.Millisecond, c.send},
		{"schedules", 2 * time.Second, c.schedule},
		{"services", time.Second, c.register},
		{"configuration", time.Second, c.publish},
		{"work groups", 3 * time.Second, c.share},
	}
}

// The noise function returns bytes that the store cannot compress.
func noise(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.Read(b) // it never fails
	return b
}

// The contested function returns a lock or election name for the load generators to compete for. The name changes every four seconds.
func contested() string { return fmt.Sprint(time.Now().Unix() / 4) }

// put overwrites a key, after checking that the last write to it is still there.
func (c *caller) put(ctx context.Context, n int) error {
	key, value := fmt.Sprintf("keys/%s/%d", c.name, n%200), noise(2<<10)
	if err := c.checkKey(ctx, key); err != nil {
		return err
	}
	put, err := c.data.KV.Put(ctx, key, value, nil)
	if err == nil {
		c.written[key] = write{put.Revision, value}
	}
	return err
}

func (c *caller) checkKey(ctx context.Context, key string) error {
	last, ok := c.written[key]
	if !ok {
		return nil
	}
	found, err := c.data.KV.Get(ctx, key, nil)
	if err != nil && !errors.Is(err, flotilla.ErrKeyNotFound) {
		return err
	}
	// A later revision is acceptable, because a put with an unknown outcome may have been applied.
	if found == nil || found.ModRevision < last.revision || found.ModRevision == last.revision && !bytes.Equal(found.Value, last.value) {
		return c.load.breach("the put of %s at revision %d is lost", key, last.revision)
	}
	return nil
}

// writePair writes two keys in one transaction, and checks that neither has lost an acknowledged write.
func (c *caller) writePair(ctx context.Context, _ int) error {
	left, right := "left/"+c.name, "right/"+c.name
	result, err := c.data.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{
		flotilla.OpPut(left, nil, nil), flotilla.OpPut(right, nil, nil), flotilla.OpGet(left), flotilla.OpGet(right),
	}})
	if err != nil {
		return err
	}
	version, other, before := result.Results[2].KV.Version, result.Results[3].KV.Version, c.pairVersion
	c.pairVersion = version
	if version <= before || version != other {
		return c.load.breach("the pair of %s has the versions %d and %d, after %d was acknowledged", c.name, version, other, before)
	}
	return nil
}

// The watch method watches the keys that all load generators write, and checks that it receives each version once.
func (c *caller) watch(ctx context.Context) error {
	versions := map[string]uint64{}
	for event, err := range c.data.KV.Watch(ctx, flotilla.Prefix("keys/"), nil) {
		if err != nil {
			return err
		}
		if last, ok := versions[event.KV.Key]; ok && event.KV.Version != last+1 {
			return c.load.breach("a watch through %s got version %d of %s after %d", c.name, event.KV.Version, event.KV.Key, last)
		}
		versions[event.KV.Key] = event.KV.Version
		c.load.count(route{"watches", c.node}, nil)
	}
	return nil
}

// watchOnce puts a key, watches it from the revision of that put, and cancels the watch after the first event.
func (c *caller) watchOnce(ctx context.Context, n int) error {
	key := fmt.Sprintf("once/%s/%d", c.name, n)
	put, err := c.data.KV.Put(ctx, key, nil, &flotilla.PutOptions{TTL: claimTTL})
	if err != nil {
		return err
	}
	for _, err := range c.data.KV.Watch(ctx, flotilla.OneKey(key), &flotilla.WatchOptions{From: put.Revision}) {
		return err
	}
	return errors.New("the watch ended without an event")
}

// The lease method attaches a key to a new lease. Half of these leases are revoked, and the rest expire.
func (c *caller) lease(ctx context.Context, n int) error {
	lease, err := c.data.Leases.Grant(ctx, claimTTL, nil)
	if err != nil {
		return err
	}
	if _, err := c.data.KV.Put(ctx, fmt.Sprintf("leased/%s/%d", c.name, n), noise(100), &flotilla.PutOptions{Lease: lease.ID}); err != nil {
		return err
	}
	if _, err = c.data.Leases.KeepAlive(ctx, lease.ID); err == nil && n%2 == 0 {
		_, err = c.data.Leases.Revoke(ctx, lease.ID)
	}
	return err
}

func (c *caller) useEtcd(ctx context.Context, _ int) error {
	ctx = metadata.AppendToOutgoingContext(ctx, "token", c.apiKey)
	key := []byte("etcd/" + c.name)
	put, err := c.etcd.Put(ctx, &etcdserverpb.PutRequest{Key: key, Value: noise(100)})
	if err != nil {
		return err
	}
	got, err := c.etcd.Range(ctx, &etcdserverpb.RangeRequest{Key: key})
	if err == nil && (len(got.GetKvs()) == 0 || got.GetKvs()[0].GetModRevision() < put.GetHeader().GetRevision()) {
		return c.load.breach("the put of %s at revision %d is lost", key, put.GetHeader().GetRevision())
	}
	return err
}

// compact compacts both namespaces, up to the revision that was current three calls to this method ago. The test compacts explicitly,
// because automatic compaction keeps at least an hour of history.
func (c *caller) compact(ctx context.Context, _ int) error {
	for i, ns := range []*flotilla.Namespace{c.data, c.work} {
		put, err := ns.KV.Put(ctx, "compacted", nil, nil)
		if err != nil {
			return err
		}
		if c.revisions[i] = append(c.revisions[i], put.Revision); len(c.revisions[i]) <= 3 {
			continue
		}
		oldest := c.revisions[i][0]
		c.revisions[i] = c.revisions[i][1:]
		var overtaken *flotilla.CompactedError // another caller has already compacted further
		if err := ns.KV.Compact(ctx, oldest); err != nil && !errors.As(err, &overtaken) {
			return err
		}
	}
	return nil
}

func (c *caller) lock(ctx context.Context, _ int) error {
	lock, err := c.work.Locks.Acquire(ctx, "lock/"+contested(), &flotilla.AcquireOptions{TTL: claimTTL})
	if err != nil {
		return err
	}
	_, err = c.work.KV.Put(ctx, "locked", nil, &flotilla.PutOptions{Fence: lock.Fence()})
	return errors.Join(err, release(ctx, lock.Release))
}

// release calls the giveUp function with a new timeout, even if ctx has expired. Otherwise the client would keep renewing the lock,
// leadership or service registration that giveUp should release.
func release(ctx context.Context, giveUp func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
	defer cancel()
	return giveUp(ctx)
}

func (c *caller) campaign(ctx context.Context, _ int) error {
	leadership, err := c.work.Elections.Campaign(ctx, "election/"+contested(), nil, &flotilla.CampaignOptions{TTL: claimTTL})
	if err != nil {
		return err
	}
	return errors.Join(leadership.Proclaim(ctx, []byte(c.name)), release(ctx, leadership.Resign))
}

func (c *caller) send(ctx context.Context, n int) error {
	id := fmt.Sprintf("%s/%d", c.name, n)
	c.load.owe(id) // record the message first, because it may be received before Send returns
	_, err := c.work.Queue("jobs").Send(ctx, noise(512), &flotilla.SendOptions{Attributes: map[string]string{"id": id}})
	if err != nil {
		c.load.settle(id)
	}
	return err
}

func (c *caller) consume(ctx context.Context) error {
	return c.work.Queue("jobs").Consume(ctx, func(_ context.Context, m *flotilla.Message) error {
		c.load.settle(m.Attributes["id"])
		c.load.count(route{"received", c.node}, nil)
		return nil
	}, nil)
}

// The schedule method creates a schedule, receives its messages, and deletes the schedule.
func (c *caller) schedule(ctx context.Context, _ int) error {
	queue := c.work.Queue("due-" + c.name)
	if _, err := c.work.Schedules.Put(ctx, flotilla.Schedule{Name: c.name, Every: time.Second, Queue: queue.Name()}); err != nil {
		return err
	}
	messages, err := queue.Receive(ctx, &flotilla.ReceiveOptions{Max: 10})
	if err != nil {
		return err
	}
	for _, m := range messages {
		if err := m.Ack(ctx); err != nil {
			return err
		}
	}
	_, err = c.work.Schedules.Delete(ctx, c.name)
	return err
}

func (c *caller) register(ctx context.Context, n int) error {
	instance := flotilla.Instance{Service: "callers", ID: fmt.Sprintf("%s-%d", c.name, n), Address: "127.0.0.1", Port: 1}
	registration, err := c.work.Registry.Register(ctx, instance, &flotilla.RegisterOptions{TTL: claimTTL})
	if err != nil {
		return err
	}
	_, err = c.work.Registry.Resolve(ctx, instance.Service, nil)
	return errors.Join(err, release(ctx, registration.Deregister))
}

// publish adds a version to a config document. It occasionally deletes the document, which would otherwise grow to a thousand versions.
func (c *caller) publish(ctx context.Context, n int) error {
	version, err := c.work.Configs.Publish(ctx, c.name, fmt.Appendf(nil, `{"number": %d}`, n), nil)
	if err != nil {
		return err
	}
	if _, _, err = c.work.Configs.Get(ctx, c.name, version); err == nil && n%30 == 29 {
		_, err = c.work.Configs.Delete(ctx, c.name)
	}
	return err
}

// The share method joins a work group, waits to be assigned a partition, writes a key as that partition's owner, and leaves the group.
func (c *caller) share(ctx context.Context, _ int) error {
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	var worked atomic.Bool
	err := c.work.WorkGroups.Run(ctx, "group", &flotilla.WorkOptions{Partitions: 6, TTL: claimTTL}, func(ctx context.Context, p *flotilla.Partition) error {
		_, err := c.work.KV.Put(ctx, fmt.Sprint("partition/", p.Number), nil, &flotilla.PutOptions{Fence: p.Fence()})
		if err == nil {
			worked.Store(true)
			leave()
		}
		return err
	})
	if worked.Load() {
		return nil
	}
	return errors.Join(errors.New("the worker got no partition"), err)
}
