package chaos

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestUpgrade upgrades the nodes from a released version one by one, under load. No replica may stop or diverge, no acknowledged write may
// be lost, and existing data must stay usable. Each node but the last is rolled back once. From 0.5.0, no call may fail. From an older
// release, upgraded nodes reject clients until the last node is upgraded.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	before := os.Getenv("FLOTILLA_LAST_RELEASE") // set by `make test-system`, which runs no other upgrade test
	if before == "" {
		before = releasedProgram(t)
	}
	seed, outage := process.Seed(t), needsOutage(t, before)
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
	// The first release supported only keys and leases.
	var stored *storedBefore
	if err := acquire(); err == nil {
		stored = storeBefore(t, c.Client(t, 0).Namespace(c.Info.Namespace))
	} else {
		require.ErrorContains(t, err, "needs a server of 0.5.0 or later", "the first release does not support locks")
	}
	var billed *billedTenant
	if stored != nil {
		billed = newBilledTenant(t, c)
	}
	versions := []string{before, before, before}
	replace := func(i int, program string) {
		switch {
		case versions[i] != before:
			c.Nodes[i].Stop(t)
		case stored == nil: // the first release
			stopReleased(t, c.Nodes[i])
		default:
			if code, _ := c.Nodes[i].End(t, false); code != 0 {
				require.Regexp(t, slowStop, c.Nodes[i].Output())
			}
		}
		c.Nodes[i].Home.Program, versions[i] = program, program
		c.Nodes[i].Start(t)
		c.WaitReplicated(t, i, 3, replicatedMax)
		if !outage {
			billed.use(t)
		}
	}
	for i := range c.Nodes {
		replace(i, "")
		if i < len(c.Nodes)-1 { // upgrading the last node raises the feature level
			replace(i, before)
			replace(i, "")
		}
		if i == 0 && stored != nil { // the result depends on n3, which still runs the release; the first release reports no load
			checked := c.Nodes[0].Home.Run(t, "node", "ok-to-stop", "n2", "--wait", "1m", "--ops-url", c.OpsURL(0))
			require.Zero(t, checked.Code, checked.Stdout+checked.Stderr)
		}
		if !outage {
			require.NoError(t, acquire())
		} else if i < len(c.Nodes)-1 {
			requireWaiting(t, c, i)
		}
	}
	require.Eventually(t, func() bool { return acquire() == nil }, replicatedMax, 100*time.Millisecond, "locks are still unavailable after all nodes were upgraded")
	c.Home.Program = "" // CLI commands now use this tree's binary; nodes are unaffected, because each has its own Home
	require.Eventually(t, func() bool {
		var status upgradeStatus
		return json.Unmarshal([]byte(c.Operate(t, 0, "upgrade", "status", "-o", "json").Stdout), &status) == nil && status.Level == machine.Level
	}, replicatedMax, 100*time.Millisecond, "the cluster does not reach this version's feature level")
	if stored != nil {
		stored.goesOn(t)
		billed.use(t)
	}
	calls, failed := p.end()
	if !outage {
		require.Empty(t, failed)
	}
	require.Positive(t, calls)
	require.NoError(t, w.finish())
	for i, node := range c.Nodes {
		node.Stop(t)
		node.Start(t)
		l.verify(t, c.Client(t, i).Namespace(c.Info.Namespace).KV)
		require.NotContains(t, node.Output(), "history")
	}
	requireIntact(t, c)
}

// billedTenant is a tenant for checking usage reports. Every node must report its usage exactly, whichever version the node runs.
type billedTenant struct {
	// clients has a client for each node.
	clients []*flotilla.Client
	puts    uint64
}

func newBilledTenant(t *testing.T, c *process.Cluster) *billedTenant {
	t.Helper()
	created := c.Operate(t, 0, "tenant", "create", "billed")
	key, b := regexp.MustCompile(`flk_\S+`).FindString(created.Stdout), &billedTenant{}
	require.NotEmpty(t, key, created.Stderr)
	for i := range c.Nodes {
		client, err := flotilla.New(flotilla.Config{URL: c.APIURLs(i)[0], APIKey: key})
		require.NoError(t, err)
		t.Cleanup(func() { client.Close() })
		b.clients = append(b.clients, client)
	}
	b.use(t)
	return b
}

// use writes a key through each node, and waits until all nodes report the new total.
func (b *billedTenant) use(t *testing.T) {
	t.Helper()
	for _, client := range b.clients {
		_, err := client.Namespace("default").KV.Put(t.Context(), "k", nil, nil)
		require.NoError(t, err)
		b.puts++
	}
	require.Eventually(t, func() bool {
		exact := true
		for _, client := range b.clients { // each call also stores the usage that its node has counted
			used, err := client.Usage(t.Context(), time.Now().Add(-2*time.Hour), time.Now())
			exact = exact && err == nil && used.GetTotal().GetWriteUnits() == b.puts
		}
		return exact
	}, replicatedMax, 500*time.Millisecond, "not all nodes report %d write units", b.puts)
}

// requireIntact runs this version's `shard check`. That command must report a legacy-format Raft log as unchecked.
func requireIntact(t *testing.T, c *process.Cluster) {
	t.Helper()
	c.Home.Program = ""
	segments, err := filepath.Glob(filepath.Join(c.Nodes[0].DataDir, logFiles))
	require.NoError(t, err)
	want := "intact"
	if len(segments) == 0 {
		want = "unchecked: the store passed, but the Raft log has the legacy format"
	}
	checked := c.Operate(t, 0, "shard", "check")
	require.Equal(t, len(c.Nodes), strings.Count(checked.Stdout, want), "%s%s", checked.Stdout, checked.Stderr)
}

// TestUpgradeOnHoldCanBeRolledBackOrFinalized upgrades all nodes with the upgrade put on hold, so that it is not finalized automatically.
// It then rolls all of them back to the released version, upgrades them again and finalizes, with writes in every phase. No acknowledged
// write is lost, and no node reports damage. If the released version has the same feature level as this source tree, finalizing only
// takes the upgrade off hold.
func TestUpgradeOnHoldCanBeRolledBackOrFinalized(t *testing.T) {
	t.Parallel()
	before := releasedProgram(t)
	skipIfItNeedsOutage(t, before)
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Flags: []string{"--data-shards", "1"}, Program: before})
	c.WaitReplicated(t, 0, 3, replicatedMax)
	c.Home.Program = "" // CLI commands now use this tree's binary; nodes are unaffected, because each has its own Home
	u := &heldUpgrade{
		kvs: clusterKVs(t, c, 4), ledger: newLedger(), seed: process.Seed(t),
		operate: func(args ...string) process.Result { return c.Operate(t, 0, args...) },
	}
	upgrade := func(i int) {
		stopReleased(t, c.Nodes[i])
		u.start(t, c.Nodes[i], "")
		c.Nodes[i].WaitReady(t)
		c.WaitReplicated(t, i, 3, replicatedMax)
	}

	var held upgradeStatus
	u.whileWriting(t, func() {
		upgrade(0)
		u.must(t, "upgrade", "hold", "testing")
		if u.status(t).Level < machine.Level {
			require.Contains(t, u.operate("upgrade", "finalize").Stderr, "n2, n3: upgrade or remove these nodes first")
		}
		upgrade(1)
		upgrade(2)
		held = u.awaitUpgraded(t)
	})
	require.Equal(t, held, u.status(t))
	requireHeld(t, held)

	// All nodes are rolled back at once, so an old version leads the system shard while every node record still lists the new
	// version.
	c.Nodes[0].Stop(t)
	c.Nodes[1].Kill(t)
	c.Nodes[2].Kill(t)
	for _, node := range c.Nodes {
		u.start(t, node, before)
	}
	for _, node := range c.Nodes {
		node.WaitReady(t)
	}
	u.whileWriting(t, func() {})
	require.True(t, u.status(t).Held)
	u.shortenLogs(t)

	u.whileWriting(t, func() {
		for i := range c.Nodes {
			upgrade(i)
		}
		require.Equal(t, held, u.awaitUpgraded(t), "the released version has preserved the hold")
	})
	u.finalize(t, held)

	if held.Level < machine.Level {
		c.Nodes[2].Stop(t)
		u.start(t, c.Nodes[2], before)
		require.Eventually(t, c.Nodes[2].HasEnded, replicatedMax, 20*time.Millisecond, "the released version runs after the upgrade is final")
		u.start(t, c.Nodes[2], "")
		c.Nodes[2].WaitReady(t)
	}
	for i, node := range c.Nodes {
		u.ledger.verify(t, u.kvs[i])
		requireNoDamage(t, node)
	}
}

// TestUpgradeOnHoldCanBeRolledBackOrFinalizedOnASingleNode is like TestUpgradeOnHoldCanBeRolledBackOrFinalized for a single node, which
// needs --hold-upgrade at the first start of the new version.
func TestUpgradeOnHoldCanBeRolledBackOrFinalizedOnASingleNode(t *testing.T) {
	t.Parallel()
	before := releasedProgram(t)
	skipIfItNeedsOutage(t, before)
	home, commands := process.NewHome(t), process.NewHome(t)
	home.Program = before
	node := home.Dev(t, filepath.Join(t.TempDir(), "data"), "--data-shards", "1")
	kv := node.Client(t).Namespace(node.Info.Namespace).KV
	u := &heldUpgrade{
		kvs: []*flotilla.KV{kv, kv, kv, kv}, ledger: newLedger(), seed: process.Seed(t),
		operate: func(args ...string) process.Result {
			return commands.Run(t, append(args, "--ops-url", node.Info.OpsURL, "--operator-token-file", filepath.Join(node.DataDir, "operator.token"))...)
		},
	}
	restart := func(program string, flags ...string) {
		u.whileWriting(t, func() {})
		node.Stop(t)
		u.start(t, node, program, flags...)
		node.WaitReady(t)
	}

	restart("", "--hold-upgrade")
	if u.status(t).Level == machine.Level { // --hold-upgrade has no effect if the release already has this feature level
		u.must(t, "upgrade", "hold")
	}
	held := u.awaitUpgraded(t)
	requireHeld(t, held)
	restart(before)
	u.shortenLogs(t)
	restart("")
	require.Equal(t, held, u.status(t), "the hold outlasts the flag and the released version")
	u.finalize(t, held)
	restart("", "--hold-upgrade")
	require.False(t, u.status(t).Held, "the flag has no effect once the upgrade is final")
	u.ledger.verify(t, kv)
	requireNoDamage(t, node)
}

// releasedProgram returns the binary to upgrade from, or skips the test.
func releasedProgram(t *testing.T) string {
	t.Helper()
	before := os.Getenv("FLOTILLA_BEFORE")
	if before == "" {
		t.Skip("FLOTILLA_BEFORE is not set to the binary of a release: run `make test-upgrade`")
	}
	return before
}

// slowStop is the message that a released version logs as it exits, if its shutdown has waited too long for an LSM compaction. See
// CHANGELOG.md.
const slowStop = `it hung while stopping the store; acknowledged writes are on disk\s*$`

// stopReleased stops a node of a released version. As CHANGELOG.md says, the first release can panic while it stops.
func stopReleased(t *testing.T, node *process.Process) {
	t.Helper()
	if code, _ := node.End(t, false); code != 0 {
		require.Regexp(t, `panic: .* (stream failed|recover failed: .*stopped by the caller)|`+slowStop, node.Output())
	}
}

func requireHeld(t *testing.T, status upgradeStatus) {
	t.Helper()
	require.True(t, status.Held)
	require.Equal(t, status.Level < machine.Level, status.CanGoBack)
}

func requireNoDamage(t *testing.T, node *process.Process) {
	t.Helper()
	require.NotRegexp(t, `damaged|set aside|different histories`, node.Output())
}

// upgradeStatus is the output of `flotilla upgrade status -o json`.
type upgradeStatus struct {
	Level         uint32   `json:"level"`
	TargetLevel   uint32   `json:"target_level"`
	Held          bool     `json:"held"`
	CanGoBack     bool     `json:"can_go_back"`
	BlockingNodes []string `json:"blocking_nodes"`
}

// heldUpgrade provides the steps shared by the tests that put an upgrade on hold.
type heldUpgrade struct {
	kvs     []*flotilla.KV
	ledger  *ledger
	seed    uint64
	round   int
	operate func(args ...string) process.Result
}

// start launches a stopped node with another binary, after checking the log of the node's previous run. An empty path selects the binary
// built from this source tree.
func (*heldUpgrade) start(t *testing.T, node *process.Process, program string, flags ...string) {
	t.Helper()
	requireNoDamage(t, node)
	node.Home.Program = program
	node.Launch(t, flags...)
}

// whileWriting calls the given function while clients are writing. It then waits for more writes to succeed, and checks all writes so
// far.
func (u *heldUpgrade) whileWriting(t *testing.T, do func()) {
	t.Helper()
	u.round++
	w := startWriters(t, u.kvs, u.ledger, u.round, u.seed)
	do()
	for range 100 {
		_, err := u.kvs[0].Put(t.Context(), "progress", nil, nil)
		require.NoError(t, err)
	}
	require.NoError(t, w.finish())
	u.ledger.verify(t, u.kvs[0])
}

// shortenLogs makes the released version compact its Raft logs, so that they differ from the logs that the new version left behind.
func (u *heldUpgrade) shortenLogs(t *testing.T) {
	t.Helper()
	for _, shard := range []string{"1", "2"} {
		u.must(t, "placement", "snapshot", shard)
	}
}

func (u *heldUpgrade) must(t *testing.T, args ...string) string {
	t.Helper()
	result := u.operate(args...)
	require.Zero(t, result.Code, result.Stderr)
	return result.Stdout
}

func (u *heldUpgrade) status(t *testing.T) (status upgradeStatus) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(u.must(t, "upgrade", "status", "-o", "json")), &status))
	return status
}

// awaitUpgraded waits until every node has recorded its new version. A node may do that shortly after it becomes ready.
func (u *heldUpgrade) awaitUpgraded(t *testing.T) upgradeStatus {
	t.Helper()
	deadline := time.Now().Add(replicatedMax)
	for {
		status := u.status(t)
		if len(status.BlockingNodes) == 0 {
			return status
		}
		require.True(t, time.Now().Before(deadline), "%+v", status)
	}
}

func (u *heldUpgrade) finalize(t *testing.T, held upgradeStatus) {
	t.Helper()
	u.whileWriting(t, func() { u.must(t, "upgrade", "finalize") })
	require.Equal(t, upgradeStatus{Level: held.TargetLevel, TargetLevel: held.TargetLevel, BlockingNodes: []string{}}, u.status(t))
}

// storedBefore records the state that each feature stored before the upgrade.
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
