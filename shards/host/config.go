package host

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/internal/disk/failstop"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/fault"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/raft/transport"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// ElectionTimeoutDefault is the default of Config.ElectionTimeout. It is long enough for disk syncs that take 400 ms, and a
// leader that stops responding is replaced within 2 to 4 s.
const ElectionTimeoutDefault = 2 * time.Second

const rttDefault = 30 * time.Millisecond

// Config configures a Host. Zero fields use the defaults.
type Config struct {
	// NodeID is the UUID from the node's identity file. Raft addresses nodes by ID, so their network addresses can
	// change.
	NodeID string
	// Dir is the directory of the Raft logs.
	Dir string
	// FS accesses the Raft logs in Dir. Default: the real file system.
	FS vfs.FS
	// FreeBytes returns the free space on the disk, of which the copy of a replica leaves ReserveBytes unused. By default, copies
	// are not limited.
	FreeBytes    func() (uint64, error)
	ReserveBytes uint64
	// Exit ends the process after an error on which the engine would panic. The default is failstop.Exit.
	Exit func(error)
	// Now reads the wall clock. The default is the system clock.
	Now func() time.Time
	// Time provides the timestamps of log entries, on which schedules and compaction by age are based. If it is nil, the
	// timestamps come from Now.
	Time *clustertime.Clock
	// Transport sends Raft messages to other nodes, by node ID. By default, the node has no peers.
	Transport transport.Network

	// RTT is the assumed round-trip time between nodes. Retry delays are multiples of it. The default is 30 ms.
	RTT time.Duration
	// ElectionTimeout is the minimum time that a follower waits for a message from its leader before it starts an election. It
	// should be at least five times as long as a disk sync. A leader sends 25 heartbeats per election timeout. The default is
	// ElectionTimeoutDefault, scaled in proportion to RTT if RTT is set.
	ElectionTimeout time.Duration
	// LogStores is the number of log stores, each of which has its own writer and its own syncs. It can never change on a
	// deployed node, so it is kept in the identity file. The default is 1, so that one sync serves all shards.
	LogStores uint64
	// SnapshotEntries is the number of entries after which the state is flushed and the log is compacted. Default
	// 16,384.
	SnapshotEntries uint64
	// LogBytesMax is the log size in bytes at which the state is flushed and the log is compacted. The default is 256 MiB.
	LogBytesMax int64

	// InFlightMax limits how many of a shard's entries can be proposed but not yet applied. The default is 4. Entries that are
	// unusually slow, or wait for a slow network, do not count toward it, as long as their combined size is at most twice the
	// maximum entry size.
	InFlightMax int
	// EntryCommandsMax limits the number of commands in one entry. Default 512.
	EntryCommandsMax int
	// Queue limits the commands queued for a shard.
	Queue fair.Config
	// ProposeTimeout is the time after which an entry's outcome is reported as unknown. The default is 10 s or three
	// election timeouts, whichever is longer.
	ProposeTimeout time.Duration

	// LostUpTo returns the floor with which each data shard must have applied SkipLost before it serves writes and linearizable
	// reads. It is called for each of them, and may be nil.
	LostUpTo func() uint64

	// Ask queries other nodes. It is nil for a node without peers.
	Ask Asker
	// StaleAfter is how long a restarted replica waits for a leader before it serves serializable reads anyway. Those reads may
	// return older data than the replica served before the restart. Default 10 s.
	StaleAfter time.Duration

	// LongReadsMax limits how many long reads run at once on the node. Each tenant can run only one at a time. The default is the
	// number of CPUs minus one. Very long reads run in a separate pool of half that size.
	LongReadsMax int

	// Slow logs slow requests from other nodes and from the platform. It can be nil.
	Slow *shards.SlowLog

	// Watch limits the buffers of watches.
	Watch watch.Config

	// CompactionAge is how long old revisions stay readable. If a tenant's history limit is longer than the default limit, the
	// difference is added for that tenant. A negative value disables compaction by age. Default 1 h.
	CompactionAge time.Duration
	// MaintenanceInterval is the time between checks for revisions and logs to compact. Default 1 s.
	MaintenanceInterval time.Duration
}

func (c Config) clusterTime() time.Time {
	if c.Time == nil {
		return c.Now()
	}
	return c.Time.Now()
}

// WithDefaults fills the zero fields.
func (c Config) WithDefaults() Config {
	c.RTT = cmp.Or(c.RTT, rttDefault)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, ElectionTimeoutDefault*c.RTT/rttDefault) //nolint:durationcheck // the factor is a ratio of two durations
	c.LogStores = cmp.Or(c.LogStores, 1)
	c.SnapshotEntries = cmp.Or(c.SnapshotEntries, 16_384)
	c.LogBytesMax = cmp.Or(c.LogBytesMax, 256<<20)
	c.InFlightMax = cmp.Or(c.InFlightMax, 4)
	c.EntryCommandsMax = cmp.Or(c.EntryCommandsMax, 512)
	c.ProposeTimeout = cmp.Or(c.ProposeTimeout, max(10*time.Second, 3*c.ElectionTimeout))
	c.StaleAfter = cmp.Or(c.StaleAfter, 10*time.Second)
	c.LongReadsMax = cmp.Or(c.LongReadsMax, max(1, runtime.GOMAXPROCS(0)-1))
	c.CompactionAge = cmp.Or(c.CompactionAge, tenancy.HistorySecondsMin*time.Second)
	c.MaintenanceInterval = cmp.Or(c.MaintenanceInterval, time.Second)
	c.Queue = c.Queue.WithDefaults()
	if c.Exit == nil {
		c.Exit = failstop.Exit
	}
	if c.FS == nil {
		c.FS = store.DefaultFS()
	}
	if c.Now == nil {
		c.Now = fault.Now
	}
	if c.Transport == nil {
		c.Transport = transport.NoPeers{}
	}
	return c
}

// tick returns the interval of the Raft clock. Each tick wakes every replica, which is most of an idle node's work, so the
// replicas tick only once per heartbeat interval. A node without peers ticks faster, to elect itself sooner at startup.
func (c Config) tick() time.Duration {
	if _, alone := c.Transport.(transport.NoPeers); alone {
		return c.RTT
	}
	return (c.ElectionTimeout / engine.ElectionTicks).Truncate(time.Millisecond)
}

// Validate returns an error that lists all invalid fields.
func (c Config) Validate() error {
	var errs []error
	if c.NodeID == "" {
		errs = append(errs, errors.New("the node id is missing"))
	}
	if c.Dir == "" {
		errs = append(errs, errors.New("the directory of the Raft logs is missing"))
	}
	if c.RTT < time.Millisecond || c.RTT > time.Second {
		errs = append(errs, fmt.Errorf("the Raft RTT of %v is not between 1 ms and 1 s", c.RTT))
	}
	if least := engine.ElectionTicks * time.Millisecond; c.ElectionTimeout != 0 && c.ElectionTimeout < least {
		errs = append(errs, fmt.Errorf("the election timeout of %v is less than %v", c.ElectionTimeout, least))
	}
	if c.ProposeTimeout < 10*c.RTT {
		errs = append(errs, fmt.Errorf("the proposal timeout of %v is less than ten times the Raft RTT", c.ProposeTimeout))
	}
	return errors.Join(errs...)
}
