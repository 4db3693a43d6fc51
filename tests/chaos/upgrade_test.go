package chaos

import (
	"os"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestUpgrade replaces the nodes of a released version one by one, under load. While both
// versions are there, what only the new one knows is refused; no replica ends or comes to
// another history, and no call fails. What was stored by the old version is there, and goes on.
// Each node but the last goes back to the old version once.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	before := os.Getenv("FLOTILLA_BEFORE")
	if before == "" {
		t.Skip("FLOTILLA_BEFORE names no program of a release: `make test-upgrade` does")
	}
	seed := process.Seed(t)
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Flags: []string{"--data-shards", "3"}, Program: before})
	c.WaitReplicated(t, 0, 3, replicatedMax)
	l := newLedger()
	w := startWriters(t, clusterKVs(t, c, 6), l, 0, seed)
	p := startPulse(t, clusterKVs(t, c, 6))

	first, err := flotilla.New(flotilla.Config{URL: c.APIURLs(0)[0], APIKey: c.Info.APIKey})
	require.NoError(t, err)
	defer first.Close()
	acquire := func() error {
		held, err := first.Namespace(c.Info.Namespace).Locks.Acquire(t.Context(), "a", nil)
		if err == nil {
			err = held.Release(t.Context())
		}
		return err
	}
	// The first release had keys and leases alone.
	var stored *storedBefore
	if err := acquire(); err == nil {
		stored = storeBefore(t, c.Client(t, 0).Namespace(c.Info.Namespace))
	} else {
		require.ErrorContains(t, err, "one of get, range, put, delete and txn must be set", "it knows no other operations")
	}
	versions := []string{before, before, before}
	replace := func(i int, program string) {
		if ofFirstRelease := stored == nil && versions[i] == before; !ofFirstRelease {
			c.Nodes[i].Stop(t)
		} else if code, _ := c.Nodes[i].End(t, false); code != 0 { // as docs/upgrades.md says, it can panic then, and the upgrade goes on
			require.Regexp(t, `panic: .* stream failed`, c.Nodes[i].Output())
		}
		c.Nodes[i].Home.Program, versions[i] = program, program
		c.Nodes[i].Start(t)
		c.WaitReplicated(t, i, 3, replicatedMax)
	}
	for i := range c.Nodes {
		replace(i, "")
		if i < len(c.Nodes)-1 { // the last one raises the level
			replace(i, before)
			replace(i, "")
		}
		if stored != nil {
			require.NoError(t, acquire())
			if i < len(c.Nodes)-1 { // replicas of the old version would add it beside the other one
				_, err := first.Namespace(c.Info.Namespace).Queue("later").Send(t.Context(), nil, &flotilla.SendOptions{UniqueKey: "a", UniqueUntil: flotilla.UntilDone})
				require.ErrorContains(t, err, "once all nodes run the newer version")
			}
		} else if i < len(c.Nodes)-1 {
			var refused *flotilla.Error
			require.ErrorAs(t, acquire(), &refused)
			require.Equal(t, connect.CodeUnimplemented, refused.Code, "%v", refused)
			require.ErrorContains(t, refused, "once all nodes run the newer version")
		}
	}
	require.Eventually(t, func() bool { return acquire() == nil }, replicatedMax, 100*time.Millisecond, "locks are not there though all nodes know them")
	if stored != nil {
		stored.goesOn(t)
	}
	calls, failed := p.end()
	require.Empty(t, failed)
	require.Positive(t, calls)
	require.NoError(t, w.finish())
	for i, node := range c.Nodes {
		node.Stop(t)
		node.Start(t)
		l.verify(t, c.Client(t, i).Namespace(c.Info.Namespace).KV)
		require.NotContains(t, node.Output(), "history")
	}
}

// storedBefore is what a namespace has of each primitive when its nodes are replaced.
type storedBefore struct {
	*flotilla.Namespace
	schedule *flotilla.ScheduleInfo
	lock     *flotilla.Lock
}

func storeBefore(t *testing.T, space *flotilla.Namespace) *storedBefore {
	t.Helper()
	ctx := t.Context()
	_, err := space.Queue("later").Send(ctx, []byte("delayed"), &flotilla.SendOptions{Delay: time.Second})
	require.NoError(t, err)
	_, err = space.Queue("failed").Send(ctx, []byte("tried"), nil)
	require.NoError(t, err)
	tried, err := space.Queue("failed").Receive(ctx, nil)
	require.NoError(t, err)
	require.Len(t, tried, 1)
	require.NoError(t, tried[0].Nack(ctx, time.Second))
	_, err = space.Schedules.Put(ctx, flotilla.Schedule{Name: "odd", Cron: "0 0 */2 * 1", Queue: "reports"})
	require.NoError(t, err)
	schedule, err := space.Schedules.Get(ctx, "odd", 10)
	require.NoError(t, err)
	for _, body := range []string{`{"a":1}`, `{"a":2}`} {
		_, err = space.Configs.Publish(ctx, "limits", []byte(body), nil)
		require.NoError(t, err)
	}
	_, err = space.Registry.Register(ctx, flotilla.Instance{Service: "orders", ID: "1", Address: "127.0.0.1", Port: 1}, nil)
	require.NoError(t, err)
	lock, err := space.Locks.Acquire(ctx, "held", nil)
	require.NoError(t, err)
	return &storedBefore{space, schedule, lock}
}

func (b *storedBefore) goesOn(t *testing.T) {
	t.Helper()
	ctx := t.Context()
	for queue, body := range map[string]string{"later": "delayed", "failed": "tried"} {
		messages, err := b.Queue(queue).Receive(ctx, nil)
		require.NoError(t, err)
		require.Len(t, messages, 1, queue)
		require.Equal(t, body, string(messages[0].Body))
		require.NoError(t, messages[0].Ack(ctx))
	}
	schedule, err := b.Schedules.Get(ctx, "odd", 10)
	require.NoError(t, err)
	require.Subset(t, b.schedule.Next, schedule.Next[:5], "a schedule keeps its days")
	version, info, err := b.Configs.Get(ctx, "limits", 1)
	require.NoError(t, err)
	require.JSONEq(t, `{"a":1}`, string(version.Body))
	require.EqualValues(t, 2, info.Current)
	instances, err := b.Registry.Resolve(ctx, "orders", nil)
	require.NoError(t, err)
	require.Len(t, instances, 1)
	require.NoError(t, b.lock.Err(), "a lock stays held")
	_, err = b.KV.Put(ctx, "fenced", nil, &flotilla.PutOptions{Fence: b.lock.Fence()})
	require.NoError(t, err)
}
