package store

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// An unpaced compaction saturates a CPU and the disk for seconds, so requests queue up even at a
// sustainable load. While batches are being committed, compactions therefore pause between short bursts.
// Pauses shrink as L0 deepens, so there is no rate to set, and they stop long before writes would stall.
const (
	// spell is how long a compaction works before it rests.
	spell = 2 * time.Millisecond
	// restMax is how many times as long as its spell it rests, up to depthEasy. From depthHurried on it does not.
	restMax      = 6
	depthEasy    = 6
	depthHurried = 16
	// depthKnownFor is how long a look at L0 is good for.
	depthKnownFor = 100 * time.Millisecond
)

// pace says how long compactions rest. Safe for concurrent use.
type pace struct {
	commits *atomic.Uint64
	depth   func() int

	mu     sync.Mutex
	known  int
	looked time.Time
}

// pauseTime returns how long to rest after a spell.
func (p *pace) pauseTime() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.looked) > depthKnownFor {
		p.known, p.looked = p.depth(), time.Now()
	}
	room := depthHurried - min(max(p.known, depthEasy), depthHurried)
	return restMax * spell * time.Duration(room) / (depthHurried - depthEasy)
}

// depth is in how many layers the tables of L0 lie. A store whose disk is nearly full is in a hurry.
//
// It is for compactions, for which Pebble waits when it closes. They must not count as users of the store: after a fatal
// error Metrics may never return, and Close would wait for it.
func (s *Store) depth() int {
	if s.urgent.Load() {
		return depthHurried
	}
	return int(s.db.Metrics().Levels[0].Sublevels)
}

// What Pebble calls the files that compactions write, and those that replace files of values.
const (
	compactionFiles vfs.DiskWriteCategory = "pebble-compaction"
	rewriteFiles    vfs.DiskWriteCategory = "pebble-blob-file-rewrite"
)

// pacedFiles is a file system in which compactions rest when they write.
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
	return &pacedFile{File: file, pace: f.pace, began: time.Now(), commits: f.pace.commits.Load()}, nil
}

// Unwrap implements vfs.FS.
func (f *pacedFiles) Unwrap() vfs.FS { return f.FS }

type pacedFile struct {
	vfs.File
	pace *pace
	// began is when the current spell began, and commits is how many there were then.
	began   time.Time
	commits uint64
}

// Write implements vfs.File.
func (f *pacedFile) Write(b []byte) (int, error) {
	if time.Since(f.began) >= spell {
		if commits := f.pace.commits.Load(); commits != f.commits {
			f.commits = commits
			<-time.After(f.pace.pauseTime())
		}
		f.began = time.Now()
	}
	return f.File.Write(b)
}
