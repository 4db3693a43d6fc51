package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/data/repair"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

const (
	haltsEvery = time.Second
	// holdTimeout is how long a replica holds an entry before its node aborts the quarantine attempt.
	holdTimeout = 30 * time.Second
	// abortTimeout limits the catalog write that does so.
	abortTimeout = 10 * time.Second
)

// haltMonitor passes quarantine decisions to the local replicas, and finds halted shards for the readiness check.
type haltMonitor struct {
	*localNode
	storage *storage
	peers   *peerClient
	routing *routing
	health  *health

	heldSince map[quarantineAttempt]time.Time
}

type quarantineAttempt struct {
	shard  shards.ShardID
	number uint64
}

func (m *haltMonitor) start(ctx context.Context) (func() error, error) {
	if m.storage.host == nil {
		return noStop, nil
	}
	return m.life.background(ctx, func(ctx context.Context) error {
		for range pacing.Every(ctx, haltsEvery) {
			m.syncQuarantines(ctx)
			m.findHalted(ctx)
		}
		return nil
	}), nil
}

func (m *haltMonitor) syncQuarantines(ctx context.Context) {
	held := make(map[quarantineAttempt]time.Time)
	for _, s := range m.storage.host.Replicas() {
		record, err := m.storage.host.SyncQuarantine(ctx, s.Shard, m.directory.Placement(s.Shard).GetQuarantine())
		if record.GetHeld() != nil {
			attempt := quarantineAttempt{s.Shard, record.GetAttempts()}
			if held[attempt] = cmp.Or(m.heldSince[attempt], time.Now()); time.Since(held[attempt]) > holdTimeout {
				err = errors.Join(err, m.abort(ctx, attempt))
			}
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, shards.ErrShardNotFound) {
			m.log.Warn("cannot finish a quarantine attempt, will retry", "shard_id", uint64(s.Shard), "err", err)
		}
	}
	m.heldSince = held
}

func (m *haltMonitor) abort(ctx context.Context, attempt quarantineAttempt) error {
	ctx, cancel := context.WithTimeout(ctx, abortTimeout)
	defer cancel()
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + m.cfg.Name, Procedure: "QuarantineNamespace"})
	return m.routing.catalog.AbortQuarantine(ctx, attempt.shard, attempt.number)
}

// findHalted checks the shards that keep a starting node from becoming ready.
func (m *haltMonitor) findHalted(ctx context.Context) {
	if m.health.filled.Load() {
		m.health.haltedElsewhere.Clear()
		return
	}
	ctx, cancel := context.WithTimeout(ctx, haltsEvery)
	defer cancel()
	records := m.directory.Records()
	awaited := repair.AwaitedShards(records, m.id())
	var checks sync.WaitGroup
	for id, placed := range records.GetPlacements() {
		shard := shards.ShardID(id)
		if local, ok := m.storage.host.ShardStatus(shard); local.Leaderless > haltsEvery || !ok && slices.Contains(awaited, id) {
			checks.Go(func() { m.checkShard(ctx, shard, placed) })
		} else {
			m.health.haltedElsewhere.Delete(shard)
		}
	}
	checks.Wait()
}

// checkShard counts a shard as halted once a replica has halted and none has a leader. That lasts until there is a leader,
// because the halted nodes restart during the rollout of a fix.
func (m *haltMonitor) checkShard(ctx context.Context, shard shards.ShardID, placed *internalv1.PlacementRecord) {
	var halted, led atomic.Bool
	var calls sync.WaitGroup
	for _, r := range placed.GetReplicas() {
		calls.Go(func() {
			response, _ := m.ask(ctx, r.GetNodeId(), shard, &internalv1.HaltRequest{ReplicaId: r.GetReplicaId()})
			halted.CompareAndSwap(false, response.GetHaltedAt() != nil)
			led.CompareAndSwap(false, response.GetHasLeader())
		})
	}
	calls.Wait()
	if led.Load() {
		m.health.haltedElsewhere.Delete(shard)
	} else if halted.Load() {
		m.health.haltedElsewhere.Store(shard, true)
	}
}

// ask sends a request to a shard's replica on any node.
func (m *haltMonitor) ask(ctx context.Context, node string, shard shards.ShardID, req *internalv1.HaltRequest) (_ *internalv1.HaltResponse, err error) {
	var message proto.Message
	switch {
	case node == m.id() && m.storage.host != nil:
		message, err = m.storage.host.Query(ctx, shard, 0, shards.Linearizable, req)
	case m.cfg.standalone():
		err = shards.ErrShardNotFound
	default:
		message, err = m.peers.queryReplica(ctx, node, shard, req)
	}
	if err != nil {
		return nil, err
	}
	response, _ := message.(*internalv1.HaltResponse)
	return response, nil
}
