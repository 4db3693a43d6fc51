package store

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A compaction that runs at full speed saturates a CPU and the disk for seconds. Requests then queue up, even under a load that
// the node could otherwise sustain. While batches are being committed, compactions therefore work in short bursts with pauses in
// between. The pauses get shorter as L0 gets deeper, so no rate needs to be configured. They disappear long before Pebble would
// stall writes.
const (
	// burst is how long a compaction runs between pauses.
	burst = 2 * time.Millisecond
	// A pause lasts restMax times as long as a burst while L0 has at most depthEasy sublevels. As L0 gets deeper, the pause
	// shrinks linearly, and it reaches zero at depthHurried sublevels.
	restMax      = 6
	depthEasy    = 6
	depthHurried = 16
	// depthKnownFor is how long the measured depth of L0 is cached.
	depthKnownFor = 100 * time.Millisecond
)

// A flush occupies a CPU for about 100 ms. It pauses too, but only while the next memtable is less than flushHurried full. The
// rest of that memtable, and the one after it, are enough to finish the flush before writes would stall.
const (
	flushBurst   = 500 * time.Microsecond
	flushPause   = 2 * time.Millisecond
	flushHurried = 0.35
)

// pace computes how long compactions and flushes pause. It is safe for concurrent use.
type pace struct {
	commits *atomic.Uint64
	depth   func() int
	// filled returns the used fraction of the memtable that receives writes.
	filled func() float64
	// flushing is shared by the files of all flushes. Only one flush runs at a time, but it writes a table and a blob file at once.
	flushing bursts
	// canceled makes compactions fail at their next write to a table. Pebble's Close would otherwise wait for them to finish,
	// which can take longer than a node has to shut down.
	canceled atomic.Bool
	// awaited counts the restores that wait for compactions, which then do not pause.
	awaited atomic.Int32

	mu     sync.Mutex
	known  int
	looked time.Time
}

// pauseTime returns how long a compaction should pause after a burst of work.
func (p *pace) pauseTime() time.Duration {
	if p.awaited.Load() > 0 {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.looked) > depthKnownFor {
		p.known, p.looked = p.depth(), time.Now()
	}
	room := depthHurried - min(max(p.known, depthEasy), depthHurried)
	return restMax * burst * time.Duration(room) / (depthHurried - depthEasy)
}

// flushPauseTime returns how long a flush should pause after a burst of work.
func (p *pace) flushPauseTime() time.Duration {
	if p.canceled.Load() || p.filled() >= flushHurried {
		return 0
	}
	return flushPause
}

// Congested reports whether two writes of the given size would fill half of a memtable before the previous one is flushed.
// Writers that can wait should then do so, because Pebble blocks all writers once its memtables are full. It also ends the pauses
// of that flush.
func (s *Store) Congested(bytes int) bool {
	current := s.recents.current()
	if len(*s.recents.generations.Load()) == 1 || uint64(current.bytes.Load())+2*uint64(bytes) < s.cfg.MemTableBytes/2 {
		return false
	}
	current.awaited.Store(true)
	return true
}

func (s *Store) memTableFilled() float64 {
	if s.recents.current().awaited.Load() {
		return 1
	}
	return float64(s.recents.current().bytes.Load()) / float64(s.cfg.MemTableBytes)
}

// depth returns the number of L0 sublevels. If the disk is nearly full, it returns depthHurried so that compactions do not
// pause.
//
// Unlike other methods, depth must not call Store.acquire. db.Metrics may never return after a fatal error, and Store.Close would
// then wait for depth forever. Skipping acquire is safe because only compactions call depth, and Pebble waits for those before it
// closes the database.
func (s *Store) depth() int {
	if s.urgent.Load() {
		return depthHurried
	}
	return int(s.db.Metrics().Levels[0].Sublevels)
}

// Pebble's write categories for the output of flushes, compactions and blob file rewrites.
const (
	flushFiles      vfs.DiskWriteCategory = "pebble-memtable-flush"
	compactionFiles vfs.DiskWriteCategory = "pebble-compaction"
	rewriteFiles    vfs.DiskWriteCategory = "pebble-blob-file-rewrite"
)

// pacedFiles is a file system that paces compactions and flushes by pausing in their writes.
type pacedFiles struct {
	vfs.FS
	pace *pace
}

// Create implements vfs.FS.
func (f *pacedFiles) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	paced := &pacedFile{File: file, pace: f.pace}
	switch category {
	case flushFiles:
		paced.bursts, paced.burst, paced.pauseTime = &f.pace.flushing, flushBurst, f.pace.flushPauseTime
	case compactionFiles, rewriteFiles:
		paced.bursts, paced.burst, paced.pauseTime = new(bursts), burst, f.pace.pauseTime
		paced.cancelable = strings.HasSuffix(name, tableSuffix)
	default:
		return file, nil
	}
	paced.bursts.start(f.pace.commits.Load())
	return paced, nil
}

// Unwrap implements vfs.FS.
func (f *pacedFiles) Unwrap() vfs.FS { return f.FS }

type pacedFile struct {
	vfs.File
	pace      *pace
	bursts    *bursts
	burst     time.Duration
	pauseTime func() time.Duration
	// cancelable is false for a flush, and for a blob file, whose writes must not fail (see blobFiles).
	cancelable bool
}

// Write implements vfs.File.
func (f *pacedFile) Write(b []byte) (int, error) {
	if f.cancelable && f.pace.canceled.Load() {
		return 0, pebble.ErrCancelledCompaction
	}
	if ended, busy := f.bursts.end(f.burst, f.pace.commits.Load()); ended {
		if busy {
			<-time.After(f.pauseTime())
		}
		f.bursts.resume()
	}
	return f.File.Write(b)
}

// bursts times the bursts of one compaction file, or of a flush. It is safe for concurrent use.
type bursts struct {
	mu     sync.Mutex
	began  time.Time
	paused bool
	// commits is the store's commit count at the end of the previous burst.
	commits uint64
}

func (b *bursts) start(commits uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.began, b.commits = time.Now(), commits
}

// end ends the current burst if it has lasted long enough, and the caller must then call resume. busy reports whether batches
// were committed since the previous burst.
func (b *bursts) end(after time.Duration, commits uint64) (ended, busy bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.paused || time.Since(b.began) < after {
		return false, false
	}
	busy, b.commits, b.paused = commits != b.commits, commits, true
	return true, busy
}

func (b *bursts) resume() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.began, b.paused = time.Now(), false
}
