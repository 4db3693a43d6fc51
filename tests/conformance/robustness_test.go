package conformance

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"

	"github.com/flotillakv/flotilla/tests/process"
)

// TestRobustness runs the etcd robustness traffic, with compactions, while nodes are killed and paused. The etcd validators
// check linearizability, reads at old revisions and watch guarantees.
func TestRobustness(t *testing.T) {
	rounds, lasts, seed := 1, 12*time.Second, uint64(1)
	if process.Slow() {
		rounds, lasts, seed = 10, time.Minute, process.Seed(t)
	}
	for _, tt := range []struct {
		name    string
		nodes   int
		traffic traffic.Traffic
	}{
		{"one node", 1, traffic.EtcdPutDeleteLease},
		{"three nodes", 3, traffic.Kubernetes},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for round := range rounds {
				random := rand.New(rand.NewPCG(seed, uint64(round)))
				kind := tt.traffic
				if round%2 == 1 { // odd rounds use the other traffic pattern
					kind = map[int]traffic.Traffic{1: traffic.Kubernetes, 3: traffic.EtcdPutDeleteLease}[tt.nodes]
				}
				t.Run(fmt.Sprint(round+1), func(t *testing.T) {
					t.Parallel() // the load is light enough to run beside other tests
					robustness(t, tt.nodes, kind, lasts, random)
				})
			}
		})
	}
}

// robustnessProfile is the etcd profile for slow machines, without its minimum request rate, so that the result does not depend
// on machine speed.
var robustnessProfile = traffic.Profile{
	KeyValue: &traffic.KeyValue{
		MaximalQPS: 100, BurstableQPS: 100, MemberClientCount: 6, ClusterClientCount: 2, MaxNonUniqueRequestConcurrency: 3,
	},
	Watch:      &traffic.WatchDefault,
	Compaction: &traffic.CompactionDefault,
}

// faultEvery is how often a node is killed or paused.
const faultEvery = 5 * time.Second

func robustness(t *testing.T, nodes int, kind traffic.Traffic, lasts time.Duration, random *rand.Rand) {
	t.Helper()
	cluster := process.NewCluster(t, nodes)
	cluster.WaitReplicated(t, 0, nodes, time.Minute)
	var members e2e.EtcdProcessCluster
	journal := &journal{passed: make(chan struct{})}
	for _, endpoint := range cluster.EtcdEndpoints() {
		members.Procs = append(members.Procs, member{endpoint: newDoor(t, endpoint, cluster.Info.APIKey, journal.admit)})
	}
	log := zaptest.NewLogger(t, zaptest.Level(zap.ErrorLevel))
	ctx, cancel := context.WithTimeout(t.Context(), lasts+3*time.Minute)
	defer cancel()
	ids, begin := identity.NewIDProvider(), time.Now()

	keeper, err := clientv3.New(clientv3.Config{Endpoints: members.EndpointsGRPC(), Logger: zap.NewNop()})
	require.NoError(t, err)
	defer func() { _ = keeper.Close() }()
	journal.client = keeper
	go journal.follow(ctx)
	// Watch each node for the whole duration of the test.
	watchers, newest := client.NewSet(ids, begin), make(chan int64, 1)
	defer watchers.Close()
	watched := make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: log, Endpoints: members.EndpointsGRPC(), MaxRevisionChan: newest, ClientSet: watchers,
		})
	}()

	callers, faults := client.NewSet(ids, begin), make(chan report.FailpointInjection, 1)
	defer callers.Close()
	simulated := make(chan []report.ClientReport, 1)
	go func() {
		defer close(simulated)
		simulated <- traffic.SimulateTraffic(ctx, t, log, &members, robustnessProfile, kind, faults, callers)
	}()
	start := time.Since(begin)
	for end := time.Now().Add(lasts); time.Now().Before(end); {
		next := time.Now().Add(faultEvery)
		disturb(t, cluster.Nodes[random.IntN(nodes)], random.IntN(2) == 0)
		wait(ctx, min(time.Until(next), time.Until(end)))
	}
	faults <- report.FailpointInjection{Start: start, End: time.Since(begin)}

	reports := <-simulated
	require.NotEmpty(t, reports)
	last := report.OperationsMaxRevision(reports)
	newest <- last
	require.NoError(t, <-watched)
	require.NoError(t, journal.reach(ctx, last))
	require.NoError(t, client.CheckEndOfTestHashKV(ctx, &members))
	reports = append(reports, watchers.Reports()...)
	changes := journal.changes()
	judged := time.Now()
	result := validate.ValidateAndReturnVisualize(log, validate.Config{ExpectRevisionUnique: kind.ExpectUniqueRevision()},
		withFates(reports, changes), changes, 5*time.Minute)
	t.Logf("validated %d requests up to revision %d in %v", count(reports), last, time.Since(judged).Round(time.Millisecond))
	require.NoError(t, result.Error())
}

// count returns the number of requests in the reports.
func count(reports []report.ClientReport) (n int) {
	for _, r := range reports {
		n += len(r.KeyValue)
	}
	return n
}

// disturb kills a node and starts it again, or pauses it for longer than an election takes.
func disturb(t *testing.T, node *process.Process, kill bool) {
	t.Helper()
	if kill {
		node.Kill(t)
		node.Start(t)
		return
	}
	node.Pause(t)
	wait(t.Context(), 2*time.Second)
	node.Resume(t)
}

// wait sleeps while the traffic continues.
func wait(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// A journal lists all committed changes in revision order, as input for the validators. etcd's own robustness tests read these changes
// from the WAL. This test reads them from a watch, so a compaction must wait until the watch has caught up.
type journal struct {
	client   *clientv3.Client
	mu       sync.Mutex
	requests []model.EtcdRequest
	passed   chan struct{} // closed at the next revision, or when the watch stops
	ended    error
}

// follow records changes until ctx is cancelled.
func (j *journal) follow(ctx context.Context) {
	ended := errors.New("the journal's watch ended")
	defer func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.ended = ended
		close(j.passed)
	}()
	for response := range j.client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(2)) {
		if err := response.Err(); err != nil {
			ended = fmt.Errorf("the journal's watch: %w", err)
		}
		var last int64
		j.mu.Lock()
		for _, event := range response.Events {
			operation := model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: string(event.Kv.GetKey())}}
			if event.Type == clientv3.EventTypePut {
				operation = model.EtcdOperation{Type: model.PutOperation, Put: model.PutOptions{
					Key: string(event.Kv.GetKey()), Value: model.ToValueOrHash(string(event.Kv.GetValue())), LeaseID: event.Kv.GetLease(),
				}}
			}
			if event.Kv.GetModRevision() != last {
				last = event.Kv.GetModRevision()
				j.requests = append(j.requests, model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{}})
			}
			txn := j.requests[len(j.requests)-1].Txn
			txn.OperationsOnSuccess = append(txn.OperationsOnSuccess, operation)
		}
		close(j.passed)
		j.passed = make(chan struct{})
		j.mu.Unlock()
	}
}

// admit delays a compaction until the journal contains the revision to compact to. It rejects a future revision as a node would, because
// that revision may never be reached.
func (j *journal) admit(ctx context.Context, revision int64) error {
	newest, err := j.client.Get(ctx, "any", clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	if revision > newest.Header.GetRevision() {
		return rpctypes.ErrGRPCFutureRev
	}
	return j.reach(ctx, revision)
}

// reach waits until the journal contains the given revision. The journal starts at revision 2 and has no gaps.
func (j *journal) reach(ctx context.Context, revision int64) error {
	for {
		j.mu.Lock()
		last, passed, ended := int64(len(j.requests))+1, j.passed, j.ended
		j.mu.Unlock()
		if last >= revision {
			return nil
		}
		if ended != nil {
			return ended
		}
		select {
		case <-passed:
		case <-ctx.Done():
			return fmt.Errorf("the journal has revision %d, not yet %d: %w", last, revision, ctx.Err())
		}
	}
}

// changes returns the journal so far, preceded by a grant for each lease that it uses.
func (j *journal) changes() []model.EtcdRequest {
	j.mu.Lock()
	defer j.mu.Unlock()
	var grants []model.EtcdRequest
	granted := map[int64]bool{0: true}
	for _, request := range j.requests {
		for _, operation := range request.Txn.OperationsOnSuccess {
			if lease := operation.Put.LeaseID; !granted[lease] {
				granted[lease] = true
				grants = append(grants, model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: lease}})
			}
		}
	}
	return append(grants, j.requests...)
}

// member adapts a node to the process interface of the etcd traffic generator.
type member struct {
	e2e.EtcdProcess // the other methods are never called
	endpoint        string
}

// EndpointsGRPC implements e2e.EtcdProcess.
func (m member) EndpointsGRPC() []string { return []string{m.endpoint} }
