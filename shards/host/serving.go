package host

import (
	"context"
	"errors"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// serving runs callers' writes, reads, waits and watches. It owns the limits that all shards of the node share.
type serving struct {
	*environment
	readSlots    *turns.Turns
	readGate     *readGate
	scans        *scanPacer
	waitBudget   *waitBudget
	watchUsage   watch.Accounts
	watchMetrics *watch.Metrics
	// largeBatches is a semaphore for the replicas that are applying large amounts of data.
	largeBatches chan struct{}
	// pushReady holds the function to call when a push target has deliverable messages. OnPushReady sets it.
	pushReady     atomic.Pointer[pushListener]
	triggersReady atomic.Pointer[func(tenancy.NamespaceID)]
	// restrained is nil unless SetRestraints has named a tenant.
	restrained atomic.Pointer[map[tenancy.TenantID]restrainedTenant]
}

// largeBatchMemory is the part of the memory limit of the Go runtime that allows for one large batch.
const largeBatchMemory = 512 << 20

func newServing(env *environment, reg prometheus.Registerer) *serving {
	sv := &serving{environment: env, readSlots: turns.New(env.cfg.LongReadsMax), scans: newScanPacer(env.cfg.LongReadsMax), waitBudget: newWaitBudget()}
	sv.readGate = newReadGate()
	sv.largeBatches = make(chan struct{}, max(1, min(debug.SetMemoryLimit(-1)/largeBatchMemory, int64(runtime.GOMAXPROCS(0)))))
	sv.watchMetrics = watch.NewMetrics(reg, &sv.watchUsage)
	env.metrics.watchReadSlots(sv.readSlots)
	return sv
}

// Submit adds a call to its tenant's queue, if this node leads the shard. If it returns an error, the call's Done function is
// never called.
func (sv *serving) Submit(id shards.ShardID, c *shards.Call) error {
	c.Arrive()
	s, err := sv.shard(id)
	if err != nil {
		return err
	}
	if !sv.Room().Admits(c) {
		return shards.ErrDiskFull
	}
	if needs, has := machine.LevelOf(c.Command), sv.acceptedLevel.Load(); needs > has {
		return &shards.LevelError{Needs: needs, Has: has}
	}
	if s.mustSkipLost() && !precedesSkip(c) {
		return &shards.NotLeaderError{Shard: id}
	}
	if restrained := sv.restrained.Load(); restrained != nil && s.leads() {
		if err := (*restrained)[c.Tenant].restrain(s, c); err != nil {
			return err
		}
	}

	sv.scans.observe(c.Tenant)
	if s.waits.commands.Load() > 0 && len(c.Command) <= supplyBytesMax {
		if supplied := machine.Supplied(c.Command); supplied.Most > 0 {
			return sv.submitSupply(s, c, supplied)
		}
	}
	return s.proposer.submit(c)
}

// Propose applies one command and waits for its response. If ctx is done while the command is queued, it is not
// applied. If ctx is done later, the error is shards.ErrOutcomeUnknown.
func (sv *serving) Propose(ctx context.Context, id shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	return shards.Await(ctx, tenant, command, func(c *shards.Call) error { return sv.Submit(id, c) })
}

// proposeMaintenance proposes a maintenance command and returns its response. It returns nil if the command failed, in which case
// the caller should retry later. The timeout is short, so that a shard without a quorum does not delay the maintenance of other
// shards.
func (sv *serving) proposeMaintenance(ctx context.Context, s *shard, command *internalv1.Command) proto.Message {
	ctx, cancel := context.WithTimeout(ctx, max(sv.cfg.MaintenanceInterval, 100*time.Millisecond))
	defer cancel()
	response, err := sv.Propose(ctx, s.id, tenancy.SystemTenant, command)
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, shards.ErrStopping) {
			sv.log.Warn("shard maintenance postponed", "shard_id", uint64(s.id), "err", err)
		}
		return nil
	}
	return response
}

// Read calls the given function with a consistent view of the shard. All reads that the function makes share one ReadIndex round
// and one iterator.
func (sv *serving) Read(ctx context.Context, id shards.ShardID, c shards.Consistency, read func(*View) error) error {
	s, err := sv.shard(id)
	if err != nil {
		return err
	}
	return s.read(ctx, c, read)
}

// Current waits until the local replica of a shard has applied everything that was committed before the call.
func (sv *serving) Current(ctx context.Context, id shards.ShardID) error {
	s, err := sv.shard(id)
	if err != nil {
		return err
	}
	return s.catchUp(ctx)
}

// Presentable reports whether the local replica can serve serializable reads immediately.
func (sv *serving) Presentable(id shards.ShardID) bool {
	s, err := sv.shard(id)
	return err == nil && (s.state().IsCaughtUp() || s.isStale())
}
