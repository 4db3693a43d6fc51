package linear

import (
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/clients/verify"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	nodes = 3
	// Each of these namespaces is used to check one feature, such as watches or leases.
	watched   = "watched"
	leased    = "leased"
	contended = "contended"
	elected   = "elected"
	queued    = "queued"
	served    = "services"
)

// startCluster starts three nodes that talk over a network which can be broken.
func startCluster(t *testing.T, flags ...string) (*process.Cluster, *faultnet.Network) {
	t.Helper()
	if !faultnet.Supported() {
		t.Skip("this system has no loopback address for each node")
	}
	began, network := time.Now(), faultnet.New(t)
	c := process.StartCluster(t, process.ClusterConfig{
		Nodes: nodes, Flags: append([]string{"--data-shards", strconv.Itoa(dataShards)}, flags...), Network: network, Faults: true,
	})
	c.WaitReplicated(t, 0, nodes, recoverMax)
	for from := range nodes {
		for to := range nodes {
			// Traffic between every pair of nodes must pass through faultnet, or the injected faults would have no effect.
			require.True(t, from == to || network.Carried(from, to) > 0, "the link from %d to %d", from, to)
		}
	}
	t.Logf("the cluster is there after %s", time.Since(began).Round(time.Millisecond))
	return c, network
}

// clusterPorts returns Go SDK and etcd v3 clients for the default namespace. Each node is the first endpoint of some of these clients.
func clusterPorts(t *testing.T, c *process.Cluster) []verify.Port {
	t.Helper()
	var ports []verify.Port
	endpoints := c.EtcdEndpoints()
	for i := range endpoints {
		plain, err := newEtcd(slices.Concat(endpoints[i:], endpoints[:i]), c.TLS, c.Info.APIKey+"@"+c.Info.Namespace)
		require.NoError(t, err)
		t.Cleanup(func() { _ = plain.close() })
		ports = append(ports, plain, verify.SDK{KV: c.Client(t, i).Namespace(c.Info.Namespace).KV}, verify.SDK{KV: c.Client(t, i).Namespace(c.Info.Namespace).KV})
	}
	return ports
}

// The running type is a workload in progress.
type running struct {
	*verify.Workload
	done    chan struct{}
	history []porcupine.Operation
	err     error
}

// begin starts a workload that runs until finish is called.
func begin(t *testing.T, w *verify.Workload) *running {
	t.Helper()
	r := &running{Workload: w, done: make(chan struct{})}
	go func() {
		defer close(r.done)
		r.history, r.err = w.Run(t.Context())
	}()
	t.Cleanup(func() { <-r.done })
	return r
}

// finish waits for calls in progress, and returns the history.
func (r *running) finish(t *testing.T) []porcupine.Operation {
	t.Helper()
	r.Stop()
	<-r.done
	require.NoError(t, r.err)
	return r.history
}

// TestClusterKeepsItsGuaranteesUnderFaults injects seeded faults while clients read and write through the Go SDK and the etcd v3 API.
// Other clients use watches, leases, locks, elections, queues (with limits and unique keys), services, configuration and work groups. The
// history must be linearizable and match the watches, no lease may expire early, and every other primitive must keep its guarantees.
func TestClusterKeepsItsGuaranteesUnderFaults(t *testing.T) {
	// The long variant of this test does not run in parallel with other tests. Their long variants would use so much CPU that a node
	// could not join the cluster in time.
	strikes := 40
	if !process.Slow() {
		t.Parallel()
		strikes = 3
	}
	seed := process.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	var flags []string
	if random.IntN(2) == 0 {
		t.Log("all ports are encrypted")
		flags = []string{"--cert-dir", process.Certificates(t, nodes)}
	}
	c, network := startCluster(t, flags...)
	require.NoError(t, c.Client(t, 0).CreateNamespaces(t.Context(), watched, leased, contended, elected, queued, served))

	callers := begin(t, &verify.Workload{
		Ports: clusterPorts(t, c), Seed: seed, Callers: 18, Calls: math.MaxInt64, Rest: 20 * time.Millisecond,
		Patience: 50 * time.Millisecond, Start: time.Now(),
	})
	on := stages(t, c, seed)
	watches := verify.StartWatches(t.Context(), on(watched), 200<<10)
	ending := verify.StartLeases(t.Context(), on(leased))
	locks := verify.StartContention(t.Context(), on(contended), "locks", 4, verify.Exclusive, verify.Shared, verify.Counted)
	elections := verify.StartContention(t.Context(), on(elected), "elections", 2, verify.Election)
	messages, limits := verify.StartQueue(t.Context(), on(queued)), verify.StartQueueLimits(t.Context(), on(queued))
	services := []*verify.Part{
		verify.StartServices(t.Context(), on(served)), verify.StartConfig(t.Context(), on(served)), verify.StartWorkGroups(t.Context(), on(served)),
	}

	n := newNemesis(t, c, network, random)
	all := allFaults()
	for i := range strikes {
		if i%len(all) == 0 {
			random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		}
		n.moment(100*time.Millisecond, 500*time.Millisecond)
		n.strike(all[i%len(all)])
		callers.Epoch.Add(1)
		locks.Advance()
		elections.Advance()
	}
	history := callers.finish(t)
	require.Greater(t, len(history), 200)
	requireLinearizable(t, settled(t, c.Client(t, 0).Namespace(c.Info.Namespace).KV, history))
	requirePasses(t, watches, time.Minute)
	// The timeout is the longest TTL, plus the time by which a crash can extend a lease, plus a margin for a busy machine.
	requirePasses(t, ending, (6+6+15)*time.Second)
	for _, contention := range []*verify.Contention{locks, elections} {
		requirePasses(t, contention.Part, 2*recoverMax)
		require.Zero(t, contention.AskedAgain, "a client had to retry although the nodes are healthy")
	}
	before := limits.Count()
	require.Eventually(t, func() bool { return limits.Count() > before+20 }, recoverMax, 10*time.Millisecond, "the queue makes no progress")
	requirePasses(t, limits, recoverMax)
	requirePasses(t, messages, 2*recoverMax)
	for _, part := range services {
		requirePasses(t, part, recoverMax)
	}
}

// The stages function returns a constructor for verify.Stage, the environment in which a correctness check runs. Each Stage has a
// namespace, and its own clients and seed.
func stages(t *testing.T, c *process.Cluster, seed uint64) func(namespace string) verify.Stage {
	t.Helper()
	return func(namespace string) verify.Stage {
		target, err := verify.Connect(flotilla.Config{URLs: c.APIURLs(0), APIKey: c.Info.APIKey, AttemptsMax: 1000, TLS: c.TLS})
		require.NoError(t, err)
		t.Cleanup(target.Close)
		seed++
		return verify.Stage{Target: target, Namespace: namespace, Seed: seed}
	}
}

// requirePasses stops a running correctness check once it has made enough progress, and requires that it passes. It prints the history on
// failure. The nodes must be healthy.
func requirePasses(t *testing.T, part *verify.Part, patience time.Duration) {
	t.Helper()
	require.Eventually(t, part.Enough, time.Minute, 20*time.Millisecond, "too few calls succeed: %s", part.Name)
	f := part.Finish(t.Context(), verify.Bounds{Patience: patience, CheckTime: 5 * time.Minute})
	t.Logf("%s: %s: %s", f.Name, f.Verdict, f.Summary)
	for extension, content := range map[string][]byte{".txt": f.History, ".html": f.Picture} {
		if len(content) > 0 {
			path := filepath.Join(os.TempDir(), "flotilla-"+t.Name()+"-"+f.Name+extension)
			require.NoError(t, os.WriteFile(path, content, 0o600))
			t.Log("the history is in", path)
		}
	}
	require.Equal(t, verify.Passed, f.Verdict, "%s: %s", f.Name, strings.Join(f.Seen, "\n"))
}
