package host

import (
	"io"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/store"
)

// A copy of a shard arrives faster than the node checks its disk, and is written twice: as a snapshot file or a log, and then to the
// store. A failed write ends the process. Each part of a copy is therefore admitted only if it leaves the disk reserve free.

const (
	// copySettles is the time within which received data is assumed to reach the store.
	copySettles = 10 * time.Second
	// copyRefusedFor is how long a refusal lasts. Placement abandons the copy meanwhile, and starts no other on this node.
	copyRefusedFor = 5 * time.Minute
	// voterReservePart is the part of the reserve that a voter's snapshot must leave free. A voter that cannot catch up weakens its
	// shard, so it may use the rest.
	voterReservePart = 4
	// catchUpBytesMin is the size from which a voter's log entries are checked too. A voter that has been offline receives up to 64 MiB in
	// each message, and can use up the whole reserve between two checks of the disk.
	catchUpBytesMin = 1 << 20
)

// copySpace decides whether the disk has space for the replicas that are being copied to this node.
type copySpace struct {
	// free is nil if the space is unlimited.
	free    func() (uint64, error)
	reserve uint64
	log     *slog.Logger

	mu sync.Mutex
	// arriving has what each shard has received, and has yet to write to the store.
	arriving map[shards.ShardID]arrival
	refused  map[shards.ShardID]copyRefusal
}

// A copyRefusal lasts until the given time, or until someone has freed much more space than the copy itself uses.
type copyRefusal struct {
	until      time.Time
	freeEnough uint64
}

type arrival struct {
	bytes       uint64
	began, last time.Time
}

func newCopySpace(cfg Config, log *slog.Logger) *copySpace {
	return &copySpace{
		free: cfg.FreeBytes, reserve: cfg.ReserveBytes, log: log,
		arriving: make(map[shards.ShardID]arrival), refused: make(map[shards.ShardID]copyRefusal),
	}
}

// A copyPart is a chunk of a snapshot, or the log entries of one message.
type copyPart struct {
	shard shards.ShardID
	bytes int
	// first is set for the first chunk of a snapshot, which replaces an unfinished snapshot. entries is set for log entries.
	first, entries bool
	voter          bool
}

// admits reports whether a part may be written.
func (c *copySpace) admits(p copyPart) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if c.expireRefusals(); c.refused[p.shard] != (copyRefusal{}) && !p.voter {
		return false
	}
	maps.DeleteFunc(c.arriving, func(_ shards.ShardID, a arrival) bool { return now.Sub(a.last) > copySettles })
	own, known := c.arriving[p.shard]
	if !known || p.first {
		own = arrival{began: now}
	} else if p.entries && now.Sub(own.began) > copySettles { // entries are applied while more arrive
		own = arrival{bytes: own.bytes / 2, began: now}
	}
	own.bytes, own.last = own.bytes+uint64(p.bytes), now
	c.arriving[p.shard] = own

	needed := uint64(p.bytes)
	for _, a := range c.arriving {
		needed += a.bytes
	}
	if c.fits(needed, p.voter) {
		return true
	}
	delete(c.arriving, p.shard)
	c.refuse(p.shard, 2*own.bytes)
	return false
}

func (c *copySpace) fits(bytes uint64, voter bool) bool {
	if c.free == nil {
		return true
	}
	reserve := c.reserve
	if voter {
		reserve /= voterReservePart
	}
	free, err := c.free()
	return err != nil || free >= reserve+bytes // the disk monitor reports the error
}

// refuse records a refusal. It takes the space that abandoning the copy frees. The caller holds mu.
func (c *copySpace) refuse(shard shards.ShardID, used uint64) {
	if _, known := c.refused[shard]; !known {
		free, _ := c.free() // fits has just read it
		c.log.Warn("stopped copying a replica, because the copy would use the disk reserve", "shard_id", shard, "free_bytes", free, "disk_reserve_bytes", c.reserve)
		c.refused[shard] = copyRefusal{until: time.Now().Add(copyRefusedFor), freeEnough: max(free, c.reserve) + used + c.reserve}
	}
}

// expireRefusals removes the refusals that have ended. The caller holds mu.
func (c *copySpace) expireRefusals() {
	if len(c.refused) > 0 {
		free, _ := c.free() // 0 after an error
		maps.DeleteFunc(c.refused, func(_ shards.ShardID, r copyRefusal) bool { return free >= r.freeEnough || time.Now().After(r.until) })
	}
}

// CopyRefused reports whether the node has recently stopped copying a replica for lack of disk space.
func (e *environment) CopyRefused() bool {
	c := e.copies
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expireRefusals()
	return len(c.refused) > 0
}

// A restoreReader pauses the restore of a snapshot while the disk lacks space. The store's tables can be larger than the snapshot, and
// the Raft library accepts no error from a restore other than that it was stopped.
type restoreReader struct {
	io.Reader
	shard *shard
	stop  <-chan struct{}
	// unchecked counts the bytes that were read since the last check.
	unchecked int
}

const (
	restoreCheckBytes = 64 << 10
	restoreRetryAfter = time.Second
)

func (r *restoreReader) Read(p []byte) (int, error) {
	for c := r.shard.env.copies; r.unchecked >= restoreCheckBytes && !c.fits(0, r.shard.isVoter()); {
		c.mu.Lock()
		c.refuse(r.shard.id, 0)
		c.mu.Unlock()
		if !pacing.SleepOrStop(r.stop, restoreRetryAfter) {
			return 0, store.ErrStopped
		}
	}
	n, err := r.Reader.Read(p)
	r.unchecked = r.unchecked%restoreCheckBytes + n
	return n, err //nolint:wrapcheck // a reader must return io.EOF itself
}

// admitsChunk implements engine.Hooks.AdmitsChunk.
func (su *supervisor) admitsChunk(id shards.ShardID, receiver uint64, bytes int, first bool) bool {
	s := su.replica(id, receiver)
	return su.copies.admits(copyPart{shard: id, bytes: bytes, first: first, voter: s != nil && s.isVoter()})
}

// admitsEntries reports whether a replica may store log entries. A voter may store small messages until the whole node stops writing.
func (s *shard) admitsEntries(bytes int) bool {
	switch {
	case bytes == 0:
		return true
	case s.isVoter():
		return bytes < catchUpBytesMin || s.env.copies.admitsCatchUp(s.id, uint64(bytes))
	default:
		return s.env.copies.admits(copyPart{shard: s.id, bytes: bytes, entries: true})
	}
}

// admitsCatchUp reports whether a large message of a voter fits into both the log and the store.
func (c *copySpace) admitsCatchUp(shard shards.ShardID, bytes uint64) bool {
	if c.fits(2*bytes, true) {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refuse(shard, 0)
	return false
}

// voterCheckEvery limits how often a joining replica asks the engine for its group, which is slow.
const voterCheckEvery = 100 * time.Millisecond

// isVoter reports whether the replica is known to be a voter. A voter never becomes a non-voting replica again.
func (s *shard) isVoter() bool {
	if s.replicaID == shards.FirstReplica || s.voter.known.Load() {
		return true
	}
	if now := time.Now().UnixNano(); now-s.voter.checked.Load() >= int64(voterCheckEvery) {
		s.voter.checked.Store(now)
		if group, ok := s.env.engine.LocalGroup(s.id); ok && group.Voters[s.replicaID] != "" {
			s.voter.known.Store(true)
		}
	}
	return s.voter.known.Load()
}

type voterState struct {
	known   atomic.Bool
	checked atomic.Int64 // Unix nanoseconds
}
