package placement

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

const (
	// loopEvery is the interval at which the placement loop runs even if no record changes. Such runs are needed for the
	// timeouts in the policy to take effect.
	loopEvery = time.Second
	// loopPause is the minimum time between two runs.
	loopPause = 50 * time.Millisecond
	// loopTimeout limits one run, including the writing of its steps.
	loopTimeout = 10 * time.Second
)

// Leaders reports shard leaders. It is implemented by host.Host.
type Leaders interface {
	Leader(shard shards.ShardID) (node string, term uint64)
}

// Records reads and changes the records of nodes and shards. It is implemented by the catalog.
type Records interface {
	Records(ctx context.Context) (*cluster.Records, error)
	Commit(ctx context.Context, change *cluster.Change) error
	Steps(ctx context.Context) (steps []*internalv1.PlacementStepRecord, next int, err error)
}

// Loop makes the placement decisions. It is active on the node that leads the system shard, and idle on all others. Two loops may
// briefly be active at once. That is safe because each step is a compare-and-set, so only one of two conflicting steps commits.
type Loop struct {
	self      string
	leaders   Leaders
	records   Records
	directory *cluster.Directory
	loads     *Loads
	policy    plan.Policy
	metrics   *metrics
	now       func() time.Time
	log       *slog.Logger
}

// NewLoop returns the placement loop for the node with the given ID. The now function provides the timestamps in records, and is
// used to measure how long nodes have been alive or dead.
func NewLoop(
	self string, leaders Leaders, records Records, directory *cluster.Directory, loads *Loads, policy plan.Policy,
	reg prometheus.Registerer, now func() time.Time, log *slog.Logger,
) *Loop {
	return &Loop{
		self: self, leaders: leaders, records: records, directory: directory, loads: loads, policy: policy.WithDefaults(),
		metrics: newMetrics(reg), now: now, log: log,
	}
}

// Run plans and commits steps whenever this node leads the system shard, until ctx is done.
func (l *Loop) Run(ctx context.Context) error {
	ticker := time.NewTicker(loopEvery)
	defer ticker.Stop()
	var seen *sightings // nil while another node leads the system shard
	for {
		changed := l.directory.Changed()
		leader, term := l.leaders.Leader(shards.SystemShard)
		switch {
		case leader != l.self:
			if seen != nil {
				l.log.Info("placement loop stopped", "leader", leader)
				l.metrics.leads.Set(0)
				l.metrics.underReplicated.Set(0)
			}
			seen = nil
		case seen == nil || seen.term != term:
			l.log.Info("placement loop started", "term", term)
			l.metrics.leads.Set(1)
			seen = &sightings{term: term}
			l.runOnce(ctx, seen)
		default:
			l.runOnce(ctx, seen)
		}

		pacing.Sleep(ctx, loopPause)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-ticker.C:
		}
	}
}

// runOnce reads the state of the cluster, plans the next steps, and commits them.
func (l *Loop) runOnce(ctx context.Context, seen *sightings) {
	ctx, cancel := context.WithTimeout(ctx, loopTimeout)
	defer cancel()
	records, err := l.records.Records(ctx)
	if err != nil {
		l.log.Debug("placement cannot read the cluster state", "err", err)
		return
	}

	if seen.nodes == nil {
		if _, seen.place, err = l.records.Steps(ctx); err != nil {
			l.log.Debug("placement cannot read its past steps", "err", err)
		}
	}

	view := seen.view(records, l.now())
	addLoad(&view, l.loads.Known(ctx))
	if unconfirmed := seen.origins.update(&view, l.loads.lastCalls()); unconfirmed {
		l.loads.begin(ctx, originPoll)
	}

	l.metrics.lastLoop.Set(float64(l.now().UnixMilli()) / 1000)
	l.metrics.underReplicated.Set(float64(plan.UnderReplicated(view)))
	for _, step := range plan.Plan(view, l.policy) {
		err := l.take(ctx, records, step, seen.place)
		switch {
		case errors.Is(err, catalog.ErrConflict):
			return // the records were changed concurrently, so the next run plans again
		case err != nil:
			l.log.Warn("placement step failed", "step", string(step.Kind), "shard_id", step.Shard, "err", err)
			return
		}
		seen.place++
		seen.origins.took(step, view.Now)
		l.metrics.steps[step.Kind].Inc()
		l.log.Info("placement step", "step", string(step.Kind), "shard_id", step.Shard, "replica_id", step.Replica,
			"node", step.Node, "why", step.String())
	}
}

// take commits a step, together with an entry in the placement history. place is the history slot in which that entry is stored.
func (l *Loop) take(ctx context.Context, records *cluster.Records, step plan.Step, place int) error {
	change := records.Change()
	change.PutStep(place, &internalv1.PlacementStepRecord{
		TimeMs: uint64(l.now().UnixMilli()), Kind: string(step.Kind), Shard: step.Shard, NodeId: step.Node, Text: step.String(),
	})
	switch step.Kind {
	case plan.KindDead, plan.KindAlive:
		node := proto.CloneOf(records.Directory.GetNodes()[step.Node])
		node.DeadSinceMs = 0
		if step.Kind == plan.KindDead {
			node.DeadSinceMs = uint64(l.now().UnixMilli())
		}
		change.PutNode(step.Node, node)
	case plan.KindLevel, plan.KindPause:
		clusterRecord := proto.CloneOf(records.Directory.GetCluster())
		if step.Kind == plan.KindLevel {
			cluster.RaiseLevel(clusterRecord, step.Level, l.now())
		} else {
			clusterRecord.GetPause().Lifted = false
		}
		change.PutCluster(clusterRecord)
	case plan.KindAdd, plan.KindPromote, plan.KindRemove, plan.KindLead, plan.KindSettle:
		id := shards.ShardID(step.Shard)
		change.PutPlacement(id, step.Placement(records.Directory.GetPlacements()[step.Shard]))
	}
	return l.records.Commit(ctx, change)
}

// replicationOf returns the cluster's default number of voters per shard.
func replicationOf(c *internalv1.ClusterRecord) int { return max(1, int(c.GetReplication())) }
