package host

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
)

// environment has what all components of a Host share: the configuration, the engine, the store and the running replicas.
type environment struct {
	replicaSet
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	engine  *engine.Engine
	store   atomic.Pointer[store.Store]
	// onHalt is called when a replica cannot continue. It is expected to exit the process.
	onHalt func(error)

	// ctx is canceled when Stop begins. Stop then waits for the workers.
	ctx     context.Context //nolint:containedctx // it represents the host's lifetime
	workers sync.WaitGroup

	copies    *copySpace
	diskSpace atomic.Uint32 // holds a shards.Room value
	// acceptedLevel is the highest feature level of a command that may be proposed. agreedLevel is the feature level that all
	// nodes support, to which this node raises the shards that it leads. It is 0 until SetLevel is called.
	acceptedLevel, agreedLevel atomic.Uint32
	// levelChanged is signaled when the feature level of a shard may have to be raised.
	levelChanged chan struct{}
	// deadlineNear is signaled when a shard gets a lease or timer that is due soon.
	deadlineNear chan struct{}

	// Each query holds this lock in shared mode, so that the store is not closed while a query uses it.
	reading     sync.RWMutex
	readsClosed bool
}

func newEnvironment(ctx context.Context, cfg Config, st *store.Store, m *metrics, log *slog.Logger, onHalt func(error)) *environment {
	e := &environment{ctx: ctx, cfg: cfg, log: log, metrics: m, onHalt: onHalt, levelChanged: make(chan struct{}, 1), deadlineNear: make(chan struct{}, 1)}
	e.copies = newCopySpace(cfg, log)
	e.store.Store(st)
	e.acceptedLevel.Store(machine.Level)
	return e
}

// Store returns the store in use, which ReplaceStore changes.
func (e *environment) Store() *store.Store { return e.store.Load() }

// SetRoom tells the host how full the disk is, which determines the kinds of writes that it accepts.
func (e *environment) SetRoom(room shards.Room) {
	e.diskSpace.Store(uint32(room))
	e.engine.Gate.SetPaused(room == shards.RoomForNothing)
}

// Room returns the value set by SetRoom.
func (e *environment) Room() shards.Room { return shards.Room(e.diskSpace.Load()) }

// ReadOnly reports whether writes are rejected because disk space is low.
func (e *environment) ReadOnly() bool { return e.Room() != shards.RoomForAll }

// SetLevel sets the feature level that all nodes support. The host accepts commands up to that level, and proposes that level on
// every shard that this node leads. Until the first call, the host accepts all commands that this version supports.
func (e *environment) SetLevel(level uint32) {
	e.acceptedLevel.Store(level)
	if agreed := min(level, machine.Level); e.agreedLevel.Swap(agreed) != agreed {
		e.raiseLevelsSoon()
	}
}

// raiseLevelsSoon triggers a round of maintenance, which raises the feature levels of the shards. It does not block. If a new
// shard had to wait for the next regular round, it would apply its first commands at a lower feature level.
func (e *environment) raiseLevelsSoon() {
	select {
	case e.levelChanged <- struct{}{}:
	default:
	}
}

// closeReads waits for the reads in progress, and rejects later ones.
func (e *environment) closeReads() {
	e.reading.Lock()
	defer e.reading.Unlock()
	e.readsClosed = true
}

// poll calls the done function repeatedly until it returns true. If the timeout expires first, poll returns errLate.
func (e *environment) poll(ctx context.Context, timeout time.Duration, errLate error, done func() bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errLate)
	defer cancel()
	for ; !done(); pacing.Sleep(ctx, e.cfg.RTT) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// forEachReplica calls work for every running replica at each interval, until ctx is done.
func (e *environment) forEachReplica(ctx context.Context, interval time.Duration, work func(*shard)) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		for _, s := range e.running() {
			work(s)
		}
	}
}
