// Package engine wraps dragonboat, the Raft library, in Flotilla's own types. It adapts the library's transport, log,
// files and logging, and contains the workarounds for its behavior, which ops/decisions/0020 lists.
//
// The package does not track running replicas. The host makes all decisions about them, through Hooks and ApplyHooks.
package engine

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	enginevfs "github.com/lni/vfs"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/raft/raftlog"
	"github.com/flotillakv/flotilla/shards/raft/transport"
)

// Config configures the engine. All fields are required. See host.Config for those without a comment.
type Config struct {
	NodeID    string
	Dir       string
	FS        vfs.FS
	Transport transport.Network
	LogStores uint64
	// Tick is the interval of the Raft clock, in whole milliseconds.
	Tick time.Duration
	// HeartbeatInterval is the minimum time between the ReadIndex heartbeats sent to a lagging replica.
	HeartbeatInterval time.Duration
	// TakeoverTimeout is the period during which a request to take over leadership is redelivered (see takeovers).
	TakeoverTimeout time.Duration
	Hooks           Hooks
}

// Hooks let the host observe and filter Raft traffic. They must not block unless stated otherwise.
type Hooks struct {
	// LeaderChanged reports a local replica's new leader and term. The leader is 0 if it is unknown.
	LeaderChanged func(shard shards.ShardID, replica, leader, term uint64)
	// Rejects reports whether an incoming message must be dropped.
	Rejects func(Message) bool
	// AdmitsSnapshot is called before each incoming snapshot. It may block.
	AdmitsSnapshot func(shard shards.ShardID, sender, receiver uint64) bool
	// AdmitsChunk, if set, is called before each chunk of an incoming snapshot is written.
	AdmitsChunk func(shard shards.ShardID, receiver uint64, bytes int, first bool) bool
	// AwaitSaved blocks until a leader has saved its log up to the commit index in a message that it is about to send. If it
	// returns false, the message is dropped.
	AwaitSaved func(shard shards.ShardID, leader, commit uint64) bool
	// Announces, if set, is called before a leader sends a commit index, up to which the recipient may then apply entries.
	Announces func(shard shards.ShardID, leader, commit uint64)
	// Disconnected is called when a node has closed its connections, if the transport can detect that.
	Disconnected func(node string)
	// WithholdsSnapshots reports whether a local replica must not send snapshots.
	WithholdsSnapshots func(shard shards.ShardID, replica uint64) bool
}

// leaderListener adapts Hooks.LeaderChanged.
type leaderListener func(shard shards.ShardID, replica, leader, term uint64)

// LeaderUpdated implements raftio.IRaftEventListener.
func (l leaderListener) LeaderUpdated(info raftio.LeaderInfo) {
	l(shards.ShardID(info.ShardID), info.ReplicaID, info.LeaderID, info.Term)
}

// An Engine is a running dragonboat instance and its adapters.
type Engine struct {
	Gate     *Gate
	Registry *Registry
	Streams  *Streams

	cfg  Config
	node *dragonboat.NodeHost
	log  *safeLog
}

// Start starts an engine without replicas. Incoming messages are dropped until Gate.Open is called.
func Start(cfg Config, log *slog.Logger) (*Engine, error) {
	logLibraryTo(log)
	logs, err := FindLogs(cfg.FS, cfg.Dir, log)
	if err == nil {
		err = removeDamagedFlags(cfg.Dir, log)
	}
	if err != nil {
		return nil, fmt.Errorf("inspect the Raft logs: %w", err)
	}
	e := &Engine{
		cfg:      cfg,
		log:      newSafeLog(),
		Registry: &Registry{nodes: make(map[replicaKey]string)},
		Streams: newStreams(func(sender replicaKey) bool {
			return cfg.Hooks.WithholdsSnapshots(shards.ShardID(sender.shard), sender.replica)
		}),
	}
	e.Gate = &Gate{
		Network: cfg.Transport, hooks: cfg.Hooks, streams: e.Streams,
		heartbeats: &heartbeats{interval: cfg.HeartbeatInterval}, takeovers: takeovers{lasts: cfg.TakeoverTimeout},
		campaigns:  campaigns{tick: cfg.Tick, started: time.Now(), shards: make(map[uint64]*campaign)},
		roundTrips: roundTrips{started: time.Now()},
		nonVoting:  nonVotingBeats{gapMax: 2 * cfg.Tick, pendingSince: make(map[uint64]time.Time)},
	}
	node := cfg.nodeHost(e.Registry, e.Gate)
	if logs != nil { // dragonboat's built-in log store does not accept another file system
		node.Expert.LogDBFactory, node.Expert.FS = safeLogFactory{logs, e.log}, &engineFS{enginevfs.Default, cfg.FS}
	}
	if e.node, err = dragonboat.NewNodeHost(node); err != nil {
		return nil, fmt.Errorf("start the Raft engine: %w", err)
	}
	return e, nil
}

// Close stops all replicas and fails their pending requests. No other call to the engine may be in progress, because dragonboat
// clears its own fields without a lock while it closes.
func (e *Engine) Close() { e.node.Close() }

// IsClosed reports whether Close has been called.
func (e *Engine) IsClosed() bool {
	_, err := e.node.GetNodeUser(0)
	return errors.Is(err, ErrClosed)
}

// FindLogs returns the factory for the Raft logs in dir, even if they were written under another hostname. It returns nil if the
// logs belong to dragonboat's built-in log store (see HasLegacyLog).
func FindLogs(files vfs.FS, dir string, log *slog.Logger) (config.LogDBFactory, error) {
	name, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	if err := AdoptHostname(dir, name); err != nil {
		return nil, err
	}
	return raftlog.FactoryOn(files, dir, log)
}

// snapshotWorkers limits how many replicas start, save or restore their state concurrently. Each replica uses at most one worker,
// and the limit is about twice the number of replicas on a node, so no replica has to wait. The limit need not bound memory use,
// because the store does that. Sending a snapshot does not occupy a worker: see Streams.
const snapshotWorkers = 128

func (c *Config) nodeHost(registry *Registry, gate *Gate) config.NodeHostConfig {
	logs := config.GetSmallMemLogDBConfig()
	logs.Shards = c.LogStores
	// This setting affects only dragonboat's built-in log store. Entries are compacted soon after they are applied, so larger
	// buffers would waste memory.
	logs.KVWriteBufferSize = 8 << 20
	return config.NodeHostConfig{
		NodeHostID:     c.NodeID,
		NodeHostDir:    c.Dir,
		RTTMillisecond: uint64(c.Tick / time.Millisecond),
		RaftAddress:    c.NodeID,
		// Limit the engine's message queues, which are unbounded by default.
		MaxSendQueueSize:    64 << 20,
		MaxReceiveQueueSize: 64 << 20,
		RaftEventListener:   leaderListener(c.Hooks.LeaderChanged),
		Expert: config.ExpertConfig{
			NodeRegistryFactory: registry,
			TransportFactory:    gate,
			LogDB:               logs,
			Engine: config.EngineConfig{
				ExecShards: c.LogStores, CommitShards: 4, ApplyShards: applyWorkers,
				SnapshotShards: snapshotWorkers, CloseShards: 2,
			},
		},
	}
}

// applyWorkers is the number of goroutines that apply entries. dragonboat assigns a shard to the worker with its ID modulo this
// number, and a long entry blocks the worker's other shards. This gives each shard of a default cluster a worker of its own.
const applyWorkers = 17
