package host

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/disk/failstop"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/shards/raft/transport"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// A Host runs this node's replicas. It proposes commands, serves reads and drives maintenance. StartReplica and
// DropReplica determine which replicas it has.
type Host struct {
	*environment
	*supervisor
	*serving
	*leadership
	*membership
	*logMaintenance
	*stateMaintenance
	*integrity
	*quarantine
	*recovery

	cancel context.CancelFunc
}

// Start starts the Raft engine without replicas. The store must outlive the host. onHalt is called if a replica
// cannot continue, and should exit the process.
func Start(ctx context.Context, cfg Config, st *store.Store, markers Markers, reg prometheus.Registerer, log *slog.Logger, onHalt func(error)) (*Host, error) {
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}

	// The workers run until Stop, regardless of the caller's context.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	env := newEnvironment(ctx, cfg, st, newMetrics(reg), log, onHalt)
	h := &Host{environment: env, cancel: cancel}
	h.serving = newServing(env, reg)
	h.logMaintenance = &logMaintenance{environment: env, serving: h.serving}
	h.membership = &membership{env, h.preventReplay}
	h.leadership = newLeadership(env, h.membership)
	h.supervisor = newSupervisor(env, markers, h.leadership, h.newShard)
	h.stateMaintenance = newStateMaintenance(env, h.serving)
	h.integrity = &integrity{env, h.supervisor, h.membership}
	h.quarantine = &quarantine{env, h.supervisor}
	h.recovery = &recovery{env, h.supervisor, h.membership}

	var err error
	if env.engine, err = engine.Start(h.engineConfig(), log); err != nil {
		cancel()
		return nil, err
	}
	env.metrics.tornTails.Add(float64(env.engine.TornTails()))
	env.engine.Gate.Open()

	for _, run := range []func(context.Context){
		h.retireFailed, h.retrySaveMissing, h.watchForHalts,
		h.settleDeposed, h.runEarlyElections, h.watchForStalls,
		h.boundLogs, h.repairLogs,
		h.maintain, h.reclaimSpace, h.expireLeases,
		h.compareAll, h.measureLoads, h.watchForIsolation,
	} {
		env.workers.Go(func() { run(ctx) })
	}
	return h, nil
}

func (h *Host) engineConfig() engine.Config {
	cfg := &h.cfg
	return engine.Config{
		NodeID: cfg.NodeID, Dir: cfg.Dir, FS: &failstop.FS{FS: cfg.FS, Exit: cfg.Exit},
		Transport: cfg.Transport, Tick: cfg.tick(), LogStores: cfg.LogStores,
		HeartbeatInterval: 2 * cfg.RTT, TakeoverTimeout: cfg.ElectionTimeout / 2,
		Hooks: engine.Hooks{
			LeaderChanged: h.leaderChanged, Disconnected: h.disconnected, Rejects: h.rejects, AwaitSaved: h.awaitSaved,
			AdmitsSnapshot: h.admitsSnapshot, AdmitsChunk: h.admitsChunk, WithholdsSnapshots: h.withholdsSnapshots, Announces: h.announces,
		},
	}
}

// newShard creates a replica in the state lifecycle.Starting, and connects it to the components.
func (h *Host) newShard(id shards.ShardID, replicaID uint64) *shard {
	st := h.Store()
	s := &shard{env: h.environment, id: id, replicaID: replicaID, store: st, rows: st.Shard(uint64(id)), metrics: h.metrics.of(id)}
	_, s.alone = h.cfg.Transport.(transport.NoPeers)
	s.leader.lostAt.Store(time.Now().UnixNano())
	s.disk.slowWrites.electionTimeout = h.cfg.ElectionTimeout
	s.expiry.warnings.Interval = time.Minute
	s.history.firstDone = make(chan struct{})
	s.history.awaitFirst = func(ctx context.Context) error { return h.awaitFirstComparison(ctx, s) }

	proposerID := newProposerID()
	s.clock = replica.NewClock(proposerID, replica.SystemMonotonic())
	s.watches = h.newHub(s)
	s.waits = newWaits(h.waitBudget, s.catchUpForWaits, s.readForWaits)
	s.replica = replica.New(s.rows, s.clock, &applyListener{shard: s, serving: h.serving}, s.watches)
	s.replica.LimitLargeBatches(h.largeBatches)
	s.replica.ReadSnapshotsThrough(func(r io.Reader, stop <-chan struct{}) io.Reader {
		return &restoreReader{Reader: r, shard: s, stop: stop}
	})
	s.served = newServedTime(s.clock, s.replica, s.isSplit, h.cfg.ElectionTimeout)
	overlap := func() time.Duration { return h.OverlapInterval(id) }
	queue := newWriteQueue(id, h.cfg.Queue, h.scans.shared, st.Congested)
	s.proposer = newProposer(id, h.engine.Proposer(id), h.cfg, proposerID, s.clock, s.metrics, s.checkProposable, overlap, s.replica.Level, queue)
	s.reader = newReader(id, h.engine, h.cfg, s.metrics, overlap)
	s.gauges = h.metrics.watchReplica(id, s.replica, h.cfg.clusterTime)
	return s
}

// QueryBatch runs a batch of queries on the local replica. The queries share one ReadIndex round and one iterator, except for
// long reads, which must wait for a slot (see turns.Turns). QueryBatch returns the same errors as Read, and any error from the
// batch's Begin function. If too many long reads are already waiting, only the affected query fails, with a *shards.BusyError.
func (h *Host) QueryBatch(ctx context.Context, id shards.ShardID, b *shards.QueryBatch) error {
	// Other nodes also use queries to ask whether this replica has halted, and to compare its history with theirs. These queries
	// are handled first, because they must work even on a replica that serves no ordinary reads.
	if handled, err := h.serveHaltRequest(ctx, id, b); handled {
		return err
	}
	s, err := h.shard(id)
	if err != nil {
		return err
	}
	if handled, err := h.serveComparison(ctx, s, b); handled {
		return err
	}
	return h.serveQueries(ctx, s, b)
}

// Query runs one query on the local replica as the system tenant, so tenant limits do not apply.
func (h *Host) Query(ctx context.Context, id shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (proto.Message, error) {
	return shards.Ask(ctx, h, id, tenancy.SystemTenant, c, shards.Query{Namespace: ns, Request: request})
}

// stopGrace is the minimum time that Stop waits for the workers before it closes the engine, even if its context is already done.
// Stop waits because a worker must not be calling the engine while the engine closes.
const stopGrace = 250 * time.Millisecond

// Stop drains queued commands until ctx is done, and then stops the replicas. Every accepted command gets a
// response, or an error saying that its outcome is unknown.
func (h *Host) Stop(ctx context.Context) error {
	grace := time.NewTimer(stopGrace)
	defer grace.Stop()
	h.cancel()
	h.rejectNewReplicas()

	drained := make(chan struct{})
	go func() {
		h.workers.Wait()
		for _, s := range h.running() {
			s.close(shards.ErrStopping)
		}
		close(drained)
	}()

	var err error
	select {
	case <-drained:
	case <-ctx.Done():
		err = fmt.Errorf("stop the shards: %w", context.Cause(ctx))
		select {
		case <-drained:
		case <-grace.C:
		}
	}

	h.engine.Close() // this also fails the requests that are still pending
	<-drained
	h.closeReads()
	return err
}
