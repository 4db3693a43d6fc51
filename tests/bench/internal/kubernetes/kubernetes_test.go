package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

func TestSimulatedLoadMatchesTheLargestKnownKubernetesCluster(t *testing.T) {
	t.Parallel()
	const nodes = 130_000
	require.Equal(t, 1_000_000, stockOf(nodes))
	for kind, want := range map[harness.CallKind]float64{harness.RenewLease: 13_000, harness.CreatePod: 1000, harness.BindPod: 1000, harness.ChangeStatus: 2000, harness.DeletePod: 1000} {
		require.InDelta(t, want, askedOf(kind, nodes), 0.001, kind)
	}
	require.InDelta(t, 18_000, askedOfAll(nodes), 0.001)
}

// objectMap is a fake server that tracks object revisions and adds latency.
type objectMap struct {
	took time.Duration

	mu       sync.Mutex
	revision int64
	objects  map[string]int64
	writes   map[string]int // by the kind of object
}

func (m *objectMap) write(_ context.Context, key, value string, known int64) (int64, error) {
	time.Sleep(m.took) //nolint:forbidigo // the bubble's time
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.objects[key] != known {
		return 0, fmt.Errorf("%s is at revision %d, not %d", key, m.objects[key], known)
	}
	m.revision++
	m.objects[key] = m.revision
	if value == "" {
		delete(m.objects, key)
	}
	m.writes[strings.Split(key, "/")[2]]++
	return m.revision, nil
}

func TestSimulatedKubernetesClusterWritesItsObjects(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		took time.Duration
		pods int // pods that remain at the end
	}{
		{"at once", 0, 40},
		{"later than the next step is due", 1500 * time.Millisecond, 40},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const nodes, during = 1300, 20 * time.Second
				m := &objectMap{took: tc.took, objects: make(map[string]int64), writes: make(map[string]int)}
				c := &clusterLoad{
					OpenLoad: &harness.OpenLoad{Began: time.Now(), During: during, WaitingMax: nodes},
					servers:  []writeObject{m.write, m.write}, name: "test", values: valuePool(strings.Repeat("x", 2*podBytes)),
				}
				for range nodes {
					lease := make(chan int64, 1)
					lease <- 0
					c.leases = append(c.leases, lease)
				}
				require.NoError(t, c.Run(t.Context(), c.renewLeases, c.runPods))
				require.NoError(t, c.Failure)
				require.Len(t, c.Calls, callsDue(nodes, during))
				require.Equal(t, 2*nodes, m.writes["leases"])
				require.Equal(t, callsDue(nodes, during)-2*nodes, m.writes["pods"])
				require.Len(t, m.objects, nodes+tc.pods)
				require.Equal(t, m.revision, c.newest())
			})
		})
	}
}

func TestEventLatencyIsMeasuredFromTheScheduledTimeOfTheWrite(t *testing.T) {
	t.Parallel()
	calls := []harness.OpenCall{
		{Kind: harness.CreatePod, Due: 10, Took: 1, Revision: 7},
		{Kind: harness.RenewLease, Due: 20, Took: harness.Never},
		{Kind: harness.BindPod, Due: 30, Took: 5, Revision: 9},
		{Kind: harness.DeletePod, Due: 31, Took: 1, Revision: 8},
	}
	require.Equal(t, []harness.OpenCall{
		{Kind: harness.CreatePod, Due: 10, Took: 2, Revision: 7},
		{Kind: harness.BindPod, Due: 30, Took: 70},
		{Kind: harness.DeletePod, Due: 31, Took: 4, Revision: 8},
	}, eventsOf(calls, []arrival{{6, 1}, {7, 12}, {8, 35}}, 100))
}

func TestSearchFindsTheLargestKubernetesClusterThatAServerSustains(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		first, holds  int
		triesMax      int
		held, notHeld int
	}{
		{"above the first", 1000, 11_400, 100, 11_000, 11_500},
		{"below the first", 8000, 1100, 100, 1062, 1125},
		{"the first is the largest", 1000, 1000, 100, 1000, 1062},
		{"none", 1000, 0, 100, 0, NodesMin},
		{"any", 300_000, NodesMax, 100, NodesMax, 0},
		{"no time", 1000, 5000, 0, 0, 0},
		{"time for three", 1000, 5000, 3, 4000, 0},
		{"time for four", 1000, 5000, 4, 4000, 8000},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var tried []int
			held, notHeld, err := searchLargest(tc.first, func() bool { return len(tried) < tc.triesMax }, func(nodes int) (bool, error) {
				require.NotContains(t, tried, nodes)
				tried = append(tried, nodes)
				return nodes <= tc.holds, nil
			})
			require.NoError(t, err)
			require.Equal(t, []int{tc.held, tc.notHeld}, []int{held, notHeld}, "tried %d", tried)
		})
	}
	broken := errors.New("broken")
	_, _, err := searchLargest(1000, func() bool { return true }, func(int) (bool, error) { return false, broken })
	require.ErrorIs(t, err, broken)
}

func TestKubernetesClusterResultsArePrinted(t *testing.T) {
	t.Parallel()
	try := func(nodes int, p99 time.Duration) kubernetesTry {
		calls := harness.CallStats{Kind: "all calls", Asked: 138, Reached: 137, P50: time.Millisecond, P99: p99, P999: harness.Never}
		events := calls
		events.Kind = "events"
		return kubernetesTry{Nodes: nodes, Calls: []harness.CallStats{calls}, Events: events, ServerCPU: 0.5, ClientCPU: 0.25, Memory: harness.Memory{RSS: 1e8}}
	}
	behind := try(1000, time.Second)
	behind.Behind, behind.Failure = true, "create pod: too many requests"
	r := report{Kubernetes: &harness.Both[kubernetesResult]{
		Flotilla: kubernetesResult{Held: 2000, NotHeld: 4000, Tries: []kubernetesTry{try(1000, 0), try(2000, 20*time.Millisecond), try(4000, time.Minute)}},
		Etcd:     kubernetesResult{NotHeld: 1000, Tries: []kubernetesTry{behind}},
	}}
	var out strings.Builder
	r.printKubernetes(&out, harness.Options{KubernetesSearch: time.Minute})
	require.Equal(t, `
flotilla, 2,000 nodes  asked/s  reached/s     p50      p99   p99.9
all calls                  138        137  1.0 ms  20.0 ms  failed
events                     138        137  1.0 ms  20.0 ms  failed
holds them, p99 20.0 ms; CPU in % of one core: server 50, callers 25; RSS 100 MB

etcd, 1,000 nodes  asked/s  reached/s     p50      p99   p99.9
all calls              138        137  1.0 ms  1000 ms  failed
events                 138        137  1.0 ms  1000 ms  failed
does not keep up; CPU in % of one core: server 50, callers 25; RSS 100 MB
the first call that failed: create pod: too many requests

nodes                 flotilla   etcd  flotilla/etcd
most that were held      2,000   none              -
fewest that were not     4,000  1,000           4.00
`, out.String())

	r.Kubernetes.Flotilla.NotHeld = 0
	out.Reset()
	r.printKubernetes(&out, harness.Options{KubernetesSearch: time.Minute})
	require.Contains(t, out.String(), "flotilla may hold more")
	require.NotContains(t, out.String(), "etcd may hold more")
}
