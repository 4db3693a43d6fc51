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

// pace computes how long compactions pause. It is safe for concurrent use.
type pace struct {
	commits *atomic.Uint64
	depth   func() int
	// canceled makes compactions fail at their next write to a table. Pebble's Close would otherwise wait for them to finish,
	// which can take longer than a node has to shut down.
	canceled atomic.Bool

	mu     sync.Mutex
	known  int
	looked time.Time
}

// pauseTime returns how long a compaction should pause after a burst of work.
func (p *pace) pauseTime() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.looked) > depthKnownFor {
		p.known, p.looked = p.depth(), time.Now()
	}
	room := depthHurried - min(max(p.known, depthEasy), depthHurried)
	return restMax * burst * time.Duration(room) / (depthHurried - depthEasy)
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

// Pebble's write categories for the output of compactions and of blob file rewrites.
const (
	compactionFiles vfs.DiskWriteCategory = "pebble-compaction"
	rewriteFiles    vfs.DiskWriteCategory = "pebble-blob-file-rewrite"
)

// pacedFiles is a file system that paces compactions by pausing in their writes.
type pacedFiles struct {
	vfs.FS
	pace *pace
}

// Create implements vfs.FS.
func (f *pacedFiles) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil || category != compactionFiles && category != rewriteFiles {
		return file, err
	}
	return &pacedFile{File: file, pace: f.pace, isTable: strings.HasSuffix(name, tableSuffix), began: time.Now(), commits: f.pace.commits.Load()}, nil
}

// Unwrap implements vfs.FS.
func (f *pacedFiles) Unwrap() vfs.FS { return f.FS }

type pacedFile struct {
	vfs.File
	pace *pace
	// isTable is false for a blob file, whose writes must not fail (see blobFiles).
	isTable bool
	// began is when the current burst of work started, and commits is the store's commit count at that time.
	began   time.Time
	commits uint64
}

// Write implements vfs.File.
func (f *pacedFile) Write(b []byte) (int, error) {
	if f.isTable && f.pace.canceled.Load() {
		return 0, pebble.ErrCancelledCompaction
	}
	if time.Since(f.began) >= burst {
		if commits := f.pace.commits.Load(); commits != f.commits {
			f.commits = commits
			<-time.After(f.pace.pauseTime())
		}
		f.began = time.Now()
	}
	return f.File.Write(b)
}
