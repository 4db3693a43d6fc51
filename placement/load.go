package placement

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

const (
	// loadEvery is how often the loop polls the nodes for their load.
	loadEvery = 10 * time.Second
	// loadFresh is the maximum age of the reports that are used for an operator's request.
	loadFresh = 2 * time.Second
	// loadMaxAge is how long a node's last report remains in use after the node stops responding.
	loadMaxAge = time.Minute
	// loadTimeout is how long a node may take to respond to a request for its load.
	loadTimeout = time.Second
	// systemApplyingMin is subtracted from the fraction of a CPU that the system shard spends applying its log, so that
	// placement's own writes to that shard are ignored. Those writes use a few percent of a CPU. If they counted as load, the
	// planner would move the leaders of all idle shards off the nodes that host the system shard.
	systemApplyingMin = 0.1
)

// LoadFunc asks a node for its load.
type LoadFunc func(ctx context.Context, node string) (*internalv1.LoadResponse, error)

// Loads caches the latest load report of each node in memory. It refreshes the reports on demand in rounds, and each round
// queries all nodes concurrently. Nodes that do not respond or that run an older version have no report, so callers must tolerate
// missing reports.
type Loads struct {
	directory *cluster.Directory
	ask       LoadFunc

	// mu guards the fields below.
	mu       sync.Mutex
	reported map[string]reportedLoad // by node ID
	silent   map[string]bool         // IDs of the nodes that missed the last round
	asked    time.Time               // when the last round began
	asking   chan struct{}           // closed when the current round ends; nil between rounds
	calls    callSample              // the call counts of the last round
}

type reportedLoad struct {
	load *internalv1.LoadResponse
	at   time.Time
}

// NewLoads returns a Loads that queries the nodes in the directory.
func NewLoads(directory *cluster.Directory, ask LoadFunc) *Loads {
	return &Loads{directory: directory, ask: ask, reported: make(map[string]reportedLoad)}
}

// Known returns the cached reports by node ID. If they are more than ten seconds old, it starts a refresh in the background. It
// waits for the refresh only if there are no cached reports at all.
func (l *Loads) Known(ctx context.Context) map[string]*internalv1.LoadResponse {
	if known := l.known(); len(known) > 0 {
		l.begin(ctx, loadEvery)
		return known
	}
	return l.noOlderThan(ctx, loadEvery)
}

// Fresh is like Known, but waits for a new round of queries if the last one began more than two seconds ago.
func (l *Loads) Fresh(ctx context.Context) map[string]*internalv1.LoadResponse {
	return l.noOlderThan(ctx, loadFresh)
}

// Silent returns the IDs of the nodes that did not respond to the last round of load queries. Nodes that are marked as dead are
// not queried, so they are not included. The caller must not modify the result.
func (l *Loads) Silent() map[string]bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.silent
}

func (l *Loads) noOlderThan(ctx context.Context, age time.Duration) map[string]*internalv1.LoadResponse {
	select {
	case <-l.begin(ctx, age):
	case <-ctx.Done():
	}
	return l.known()
}

func (l *Loads) known() map[string]*internalv1.LoadResponse {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := make(map[string]*internalv1.LoadResponse, len(l.reported))
	for id, said := range l.reported {
		if time.Since(said.at) < loadMaxAge {
			known[id] = said.load
		}
	}
	return known
}

// begin starts a round of load queries, unless one is in progress or the last one began less than the given duration ago. The
// returned channel is closed once no round is in progress.
func (l *Loads) begin(ctx context.Context, age time.Duration) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.asking != nil {
		return l.asking
	}
	done := make(chan struct{})
	if !l.asked.IsZero() && time.Since(l.asked) < age {
		close(done)
		return done
	}
	l.asked, l.asking = time.Now(), done
	// The round must not be canceled with this caller's context, because other callers may be waiting for it too. It has its own
	// timeout.
	go l.round(context.WithoutCancel(ctx), done)
	return done
}

// round queries all live nodes, and discards the reports that are too old or whose nodes no longer exist.
func (l *Loads) round(ctx context.Context, done chan struct{}) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	nodes := l.directory.Nodes()
	silent := make(map[string]bool)
	var asking sync.WaitGroup
	for id, node := range nodes {
		if node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED || node.GetDeadSinceMs() != 0 {
			continue
		}
		asking.Go(func() {
			load, err := l.ask(ctx, id)
			l.mu.Lock()
			defer l.mu.Unlock()
			switch {
			case status.Code(err) == codes.Unimplemented: // the node is alive, but its version does not report load
			case err != nil || load.GetNodeId() != id: // a different node may have taken over the address
				silent[id] = true
			default:
				l.reported[id] = reportedLoad{load, time.Now()}
			}
		})
	}
	asking.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()

	maps.DeleteFunc(l.reported, func(id string, said reportedLoad) bool { return nodes[id] == nil || time.Since(said.at) >= loadMaxAge })
	l.calls = callSample{at: l.asked}
	if len(silent) == 0 {
		l.calls.byNode = l.callCounts()
	}
	l.silent, l.asking = silent, nil
	close(done)
}

// callCounts returns the number of calls per shard that each node reported in the current round, keyed by node ID. It returns nil
// if any node runs a version that does not count calls. The caller must hold mu.
func (l *Loads) callCounts() map[string]map[uint64]uint64 {
	counts := make(map[string]map[uint64]uint64)
	for id, report := range l.reported {
		if report.load.GetCalls() == nil {
			return nil
		}
		if !report.at.Before(l.asked) {
			counts[id] = report.load.GetCalls().GetByShard()
		}
	}
	return counts
}

func (l *Loads) lastCalls() callSample {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.calls
}

// ReplicaLoads converts a host's measurements to the form in which nodes report them.
func ReplicaLoads(list []shards.Load) []*internalv1.ReplicaLoad {
	said := make([]*internalv1.ReplicaLoad, len(list))
	for i, r := range list {
		busiest := make([]*internalv1.NamespaceLoad, len(r.Busiest))
		for j, ns := range r.Busiest {
			busiest[j] = &internalv1.NamespaceLoad{
				NamespaceId: uint64(ns.Namespace), Writes: ns.Writes, WrittenBytes: ns.WrittenBytes, Reads: ns.Reads, ReadBytes: ns.ReadBytes,
			}
		}
		said[i] = &internalv1.ReplicaLoad{
			Busiest: busiest,
			Shard:   uint64(r.Shard), Replica: r.Replica, Leads: r.Leads, Writes: r.Writes, Reads: r.Reads, ReadBytes: r.ReadBytes,
			AppliedBytes: r.AppliedBytes, Applying: r.Applying, AppliedIndex: r.Applied, DiskBytes: r.DiskBytes,
		}
	}
	return said
}

// addLoad adds the nodes' load reports to a view.
func addLoad(view *plan.View, said map[string]*internalv1.LoadResponse) {
	if len(said) == 0 {
		return
	}
	for i, n := range view.Nodes {
		if load := said[n.ID]; load != nil {
			view.Nodes[i].Load = nodeLoad(load)
		}
	}
	loads := shardLoads(said)
	system := loads[uint64(shards.SystemShard)]
	system.Applying = max(0, system.Applying-systemApplyingMin)
	loads[uint64(shards.SystemShard)] = system
	for i, s := range view.Shards {
		view.Shards[i].Load = loads[s.ID]
	}
}

func nodeLoad(said *internalv1.LoadResponse) *plan.NodeLoad {
	free := said.GetDiskFreeBytes() - min(said.GetDiskFreeBytes(), said.GetDiskReserveBytes())
	load := &plan.NodeLoad{Processor: said.GetProcessor(), DiskBytes: said.GetDataBytes() + free, Damaged: said.GetStoreDamaged(), CopyRefused: said.GetCopyRefused()}
	// Measure disk usage relative to the space that this node can use, which is its own data plus the free space. Other programs'
	// files are left out, because a disk that is nearly full of them may still have enough space for a node with little data.
	load.Disk = partOf(said.GetDataBytes(), load.DiskBytes)
	load.Memory = partOf(said.GetMemoryBytes(), said.GetMemoryLimitBytes())
	return load
}

func partOf(some, all uint64) float64 {
	if all == 0 {
		return 0
	}
	return min(float64(some)/float64(all), 1)
}

// shardLoads combines the load of each shard's replicas, and returns it by shard ID.
func shardLoads(said map[string]*internalv1.LoadResponse) map[uint64]plan.ShardLoad {
	loads := make(map[uint64]plan.ShardLoad)
	led := make(map[uint64]bool)
	for _, id := range slices.Sorted(maps.Keys(said)) { // sorted, because floating-point sums depend on the order
		node := said[id]
		// The rest of the node's data is mostly Raft logs, which also hold the writes that are not in the store's files yet.
		rest := node.GetDataBytes()
		for _, r := range node.GetReplicas() {
			rest -= min(rest, r.GetDiskBytes())
		}
		for _, r := range node.GetReplicas() {
			load := loads[r.GetShard()]
			load.Reads += r.GetReads()
			load.ReadBytes += r.GetReadBytes()
			load.Applying = max(load.Applying, r.GetApplying())
			load.Bytes = max(load.Bytes, r.GetDiskBytes()+rest/uint64(len(node.GetReplicas())))
			// Prefer the leader's write rate. All replicas apply the same writes, but one that is catching up reports a higher
			// rate.
			writer := r.GetLeads() || !led[r.GetShard()]
			if writer {
				load.Writes, load.WrittenBytes, led[r.GetShard()] = r.GetWrites(), r.GetAppliedBytes(), r.GetLeads()
			}
			load.Busiest = addNamespaceLoads(load.Busiest, r.GetBusiest(), writer)
			loads[r.GetShard()] = load
		}
	}
	return loads
}

// addNamespaceLoads adds one replica's reads to the load of a shard's namespaces. If writer is set, the replica's writes replace
// those of the earlier replicas.
func addNamespaceLoads(list []plan.NamespaceLoad, reported []*internalv1.NamespaceLoad, writer bool) []plan.NamespaceLoad {
	if writer {
		for i := range list {
			list[i].Writes, list[i].WrittenBytes = 0, 0
		}
	}
	for _, ns := range reported {
		i := slices.IndexFunc(list, func(known plan.NamespaceLoad) bool { return known.ID == ns.GetNamespaceId() })
		if i < 0 {
			i, list = len(list), append(list, plan.NamespaceLoad{ID: ns.GetNamespaceId()})
		}
		list[i].Reads += ns.GetReads()
		list[i].ReadBytes += ns.GetReadBytes()
		if writer {
			list[i].Writes, list[i].WrittenBytes = ns.GetWrites(), ns.GetWrittenBytes()
		}
	}
	return list
}
