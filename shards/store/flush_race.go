package store

import (
	"io"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// flushRace protects readers from a race in Pebble. A commit releases its memtable before it makes its writes visible. If the
// committing goroutine is delayed in between, a flush can finish and drop the rows that these writes replace. A reader that opens
// then sees neither, and gets rows from before that memtable: an earlier state than other readers have seen.
//
// A reader therefore waits for its shard's running commit if a flush has begun since that commit began. A Pebble snapshot around
// each commit would also work, but closing a snapshot waits for syncs of the manifest.
type flushRace struct {
	// begun counts the flushes that have begun. Pebble runs one at a time.
	begun atomic.Uint64
	// shards maps a shard's number to its *runningCommit.
	shards sync.Map

	mu sync.Mutex
	// ended is the number of the last flush that has ended, and wrote that of the last flush that has succeeded.
	ended, wrote uint64
	// changed is closed when a waiting reader should check again. It is nil without such readers.
	changed chan struct{}
}

// A runningCommit holds the number of the first flush that can contain a shard's running commit, or 0 if there is no commit.
type runningCommit struct{ firstFlush atomic.Uint64 }

func (r *flushRace) ofShard(number uint32) *runningCommit {
	stored, _ := r.shards.LoadOrStore(number, &runningCommit{})
	c, _ := stored.(*runningCommit)
	return c
}

func (r *flushRace) flushEnded(succeeded bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended = r.begun.Load(); succeeded {
		r.wrote = r.ended
	}
	r.wakeReaders()
}

func (r *flushRace) commit(c *runningCommit, commit func() error) error {
	first := r.begun.Load() + 1
	c.firstFlush.Store(first)
	defer func() {
		if c.firstFlush.Store(0); r.begun.Load() >= first {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.wakeReaders()
		}
	}()
	return commit()
}

func (r *flushRace) wakeReaders() {
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// await waits while one of the flushes up to the given number may have written the running commit. Failed flushes do not count,
// so that reads continue while a full disk stalls the commit.
func (r *flushRace) await(c *runningCommit, last uint64) {
	for {
		first := c.firstFlush.Load()
		if first == 0 || first > last {
			return
		}
		r.mu.Lock()
		if c.firstFlush.Load() != first || r.ended >= last && r.wrote < first {
			r.mu.Unlock()
			return
		}
		if r.changed == nil {
			r.changed = make(chan struct{})
		}
		changed := r.changed
		r.mu.Unlock()
		<-changed
	}
}

// openCurrent opens an iterator or a snapshot that shows all of the shard's finished commits.
func openCurrent[R io.Closer](sh *Shard, open func() (R, error)) (R, error) {
	r := &sh.store.flushRace
	for {
		begun := r.begun.Load()
		r.await(sh.committing, begun)
		reader, err := open()
		if err != nil || r.begun.Load() == begun {
			return reader, err
		}
		if err := reader.Close(); err != nil {
			var none R
			return none, err
		}
	}
}

// newIter opens an iterator over the shard's committed state.
func (sh *Shard) newIter(options *pebble.IterOptions) (*pebble.Iterator, error) {
	return openCurrent(sh, func() (*pebble.Iterator, error) { return sh.store.db.NewIter(options) })
}
