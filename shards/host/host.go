package host

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/failstop"
	"github.com/flotillakv/flotilla/internal/waitlock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/raftlog"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// A Host runs this node's replicas: it proposes commands to those that lead,
// makes them current for reads, and drives their maintenance. Which replicas
// there are is told by StartReplica and DropReplica.
type Host struct {
	cfg      Config
	log      *slog.Logger
	store    atomic.Pointer[store.Store]
	engine   engine.Engine
	node     *dragonboat.NodeHost
	logs     raftio.ILogDB // nil for the library's own store, which it does not let others read
	markers  Markers
	metrics  *metrics
	watching *watch.Metrics
	onHalt   func(error)

	diskSpace atomic.Uint32 // a Room
	level     atomic.Uint32
	agreed    atomic.Uint32 // the level that SetLevel told, 0 before it
	// repairedLog is what RepairedLog returns.
	repairedLog atomic.Pointer[raftlog.DamagedError]
	// terms is what SetTerms told.
	terms atomic.Pointer[Terms]
	// levelChanged holds a token when shards may have to come to it.
	levelChanged chan struct{}
	accounts     watch.Accounts
	readSlots    *turns.Turns
	slices       chan struct{} // has one element for each slice of compaction on its way
	waitBudget   *waitBudget
	ctx          context.Context //nolint:containedctx // the host's own life
	stop         context.CancelFunc
	workers      sync.WaitGroup
	deposed      chan *shard  // replicas that lead no more
	lost         chan *shard  // replicas that have lost entries, or are halted
	loaded       atomic.Int64 // replicas that the engine has not closed yet

	// changing is held while a replica starts or is dropped, before mu.
	changing waitlock.Mutex
	halted   map[shards.ShardID]*shard // see noteHalted
	mu       sync.RWMutex
	shards   map[shards.ShardID]*shard
	retired  map[replicaKey]bool // see retireLost
	ended    bool                // no replica starts any more

	// reading is held shared by each read for as long as it uses the store,
	// so that the store is not closed under it.
	reading sync.RWMutex
	stopped bool
}

type replicaKey struct{ shard, replica uint64 }

// Start starts a node's consensus engine over its store, without replicas. The
// store must outlive the host. onHalt is called if a replica cannot go on: the
// process should end.
func Start(ctx context.Context, cfg Config, st *store.Store, markers Markers, reg prometheus.Registerer, log *slog.Logger, onHalt func(error)) (*Host, error) {
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	h := &Host{
		cfg: cfg, log: log, halted: make(map[shards.ShardID]*shard), markers: markers, metrics: newMetrics(reg),
		shards: make(map[shards.ShardID]*shard), onHalt: onHalt, waitBudget: newWaitBudget(), deposed: make(chan *shard, 1024),
		lost: make(chan *shard, 1024), retired: make(map[replicaKey]bool), levelChanged: make(chan struct{}, 1),
		readSlots: turns.New(cfg.LongReadsMax), slices: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
	}
	h.store.Store(st)
	h.metrics.watchReadSlots(h.readSlots)
	h.watching = watch.NewMetrics(reg, &h.accounts)
	h.level.Store(machine.Level)
	var err error
	h.engine, err = engine.Start(engine.Config{
		NodeID: cfg.NodeID, Dir: cfg.Dir, FS: &failstop.FS{FS: cfg.FS, Exit: cfg.Exit},
		Transport: cfg.Transport, RTT: cfg.RTT, LogStores: cfg.LogStores, Listener: h,
		HeartbeatInterval: (heartbeatTicks - 1) * cfg.RTT, TakeoverTimeout: electionTicks * cfg.RTT / 2,
		Hooks: engine.Hooks{
			Rejects: h.rejects, AdmitsSnapshot: h.admitsSnapshot, AwaitSaved: h.awaitSaved,
			WithholdsSnapshots: func(id shards.ShardID, replica uint64) bool {
				s, err := h.shard(id)
				return err != nil || s.replicaID != replica || h.withholdsSnapshots(s)
			},
		},
	}, log)
	if err != nil {
		return nil, err
	}
	h.node, h.logs = h.engine.Node, h.engine.Log.ILogDB
	h.metrics.tornTails.Add(float64(raftlog.TornTails(h.logs)))
	// Maintenance ends by Stop, in its turn, not with the caller's context.
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	h.ctx, h.stop = ctx, stop
	h.engine.Gate.Open()
	h.workers.Go(func() { h.maintain(ctx) })
	h.workers.Go(func() { h.reclaimSpace(ctx) })
	h.workers.Go(func() { h.expireLeases(ctx) })
	h.workers.Go(func() { h.compareAll(ctx) })
	h.workers.Go(func() { h.settleDeposed(ctx) })
	h.workers.Go(func() { h.watchForStalls(ctx) })
	h.workers.Go(func() { h.retireLost(ctx) })
	h.workers.Go(func() { h.repairLogs(ctx) })
	h.workers.Go(func() { h.measureLoads(ctx) })
	return h, nil
}

func proposerID() uint64 {
	var b [8]byte
	rand.Read(b[:]) // it never fails
	return binary.LittleEndian.Uint64(b[:])
}

// stopGrace is how long Stop waits for the workers even if its context has ended.
// The engine clears its fields without a lock when it closes, so nothing may be calling it then.
const stopGrace = 250 * time.Millisecond

// Stop lets the commands in line go their way for as long as ctx
// lasts, then stops the replicas. No accepted command is lost: each was
// answered, or its caller was told that its outcome is unknown.
func (h *Host) Stop(ctx context.Context) error {
	grace := time.NewTimer(stopGrace)
	defer grace.Stop()
	h.stop()
	h.mu.Lock()
	h.ended = true
	h.mu.Unlock()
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
	h.node.Close() // ends what still waits
	<-drained
	h.reading.Lock()
	h.stopped = true
	h.reading.Unlock()
	return err
}

// shard is this node's replica of a shard, if it has one.
func (h *Host) shard(id shards.ShardID) (*shard, error) {
	h.mu.RLock()
	s, ok := h.shards[id]
	h.mu.RUnlock()
	if !ok {
		return nil, notFound(id)
	}
	return s, nil
}

func notFound(id shards.ShardID) error {
	return fmt.Errorf("shard %d: %w", id, shards.ErrShardNotFound)
}

// running lists the replicas in the order of their shards.
func (h *Host) running() []*shard {
	h.mu.RLock()
	defer h.mu.RUnlock()
	list := slices.Collect(maps.Values(h.shards))
	slices.SortFunc(list, func(a, b *shard) int { return cmp.Compare(a.id, b.id) })
	return list
}

// SetRoom tells what the disk has room for.
func (h *Host) SetRoom(room shards.Room) {
	h.diskSpace.Store(uint32(room))
	h.engine.Gate.SetPaused(room == shards.RoomForNothing)
}

// Room is what SetRoom told.
func (h *Host) Room() shards.Room { return shards.Room(h.diskSpace.Load()) }

// ReadOnly reports whether writes are refused for want of room.
func (h *Host) ReadOnly() bool { return h.Room() != shards.RoomForAll }

// SetLevel lets in commands up to a feature level, and has the shards come to it that
// this node leads. It is what every node knows; until it is set, commands are let in
// that this one does.
func (h *Host) SetLevel(level uint32) {
	h.level.Store(level)
	if agreed := min(level, machine.Level); h.agreed.Swap(agreed) != agreed {
		h.levelSoon()
	}
}

// Submit puts a call in its tenant's line, if this node leads the shard. An
// error says that it was refused, and that Done will not be called.
func (h *Host) Submit(id shards.ShardID, c *shards.Call) error {
	c.Arrive()
	s, err := h.shard(id)
	if err != nil {
		return err
	}
	if !h.Room().Admits(c) {
		return shards.ErrDiskFull
	}
	if needs := machine.LevelOf(c.Command); needs > h.level.Load() {
		return &shards.LevelError{Needs: needs, Has: h.level.Load()}
	}
	return s.proposer.submit(c)
}

// Propose applies one command and waits for its answer. When ctx ends while
// the command is in line it was not applied; when it ends later the error is
// shards.ErrOutcomeUnknown.
func (h *Host) Propose(ctx context.Context, id shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	return shards.Await(ctx, tenant, command, func(c *shards.Call) error { return h.Submit(id, c) })
}
