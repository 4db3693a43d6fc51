package store

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// Flush makes every batch durable that was committed before the call (S2). Concurrent callers share flushes, but a caller only
// joins a flush that has not started yet. After an error, durability is unknown: the data stays in memory, and Pebble keeps
// trying to write it.
func (s *Store) Flush(ctx context.Context) error {
	if err := s.acquire(); err != nil {
		return err
	}
	defer s.release()
	return s.flusher.flush(ctx.Done(), func() error { return context.Cause(ctx) })
}

// Flush is like Store.Flush, but cannot be canceled.
func (sh *Shard) Flush() error {
	if err := sh.store.acquire(); err != nil {
		return err
	}
	defer sh.store.release()
	return sh.store.flush()
}

// FlushOlderThan starts a flush if the last one began longer ago than age, and something has been committed since. It does not
// wait for the flush.
func (s *Store) FlushOlderThan(age time.Duration) error {
	if err := s.acquire(); err != nil {
		return err
	}
	defer s.release()
	if time.Since(s.recents.current().began) < age {
		return nil
	}
	return s.flusher.begin()
}

func (s *Store) flush() error { return s.flusher.flush(nil, nil) }

// awaitFreeMemTable waits while Pebble has no space for another memtable, which one large batch can cause. Starting a flush would
// then block all commits until an earlier flush has finished, although the current memtable could still take them. The wait
// ends after two flushes, because busy writers can take each free memtable first.
func (s *Store) awaitFreeMemTable(db *pebble.DB) {
	const interval = 10 * time.Millisecond
	m := db.Metrics()
	for last := m.Flush.Count + 2; m.MemTable.Size >= memTablesMax*s.cfg.MemTableBytes && m.Flush.Count < last; m = db.Metrics() {
		s.recents.current().awaited.Store(true)
		if !pacing.SleepOrStop(s.flusher.quit, interval) {
			return
		}
	}
}

// flusher lets concurrent callers share flushes.
type flusher struct {
	// start begins to flush all committed data. It returns a channel that is closed when the flush succeeds. If the flush
	// fails, the channel is never closed. succeeded is called after each successful flush.
	start     func() (<-chan struct{}, error)
	succeeded func()
	// commits counts committed batches.
	commits atomic.Uint64

	loops sync.WaitGroup
	quit  chan struct{} // closed to stop the loop

	mu sync.Mutex // guards the fields below; see the locking rule in doc.go
	// looping is set while the goroutine that runs the loop method is active.
	looping bool
	// running is the round that is being flushed, and waiting is the round that new callers join. Either may be nil.
	running, waiting *flushRound
	// durable is the number of commits known to be durable.
	durable uint64
	fatal   error
	// lastEnd is the error that the last flush ended with. A non-nil value does not always mean a failure, because Pebble also
	// reports an error for a flush that had nothing to write. The flush has failed only if Pebble then reports the same error as
	// a background error.
	lastEnd error
	// failures counts failed attempts to flush.
	failures uint64
}

// A flushRound is one flush, whose result all of its callers share.
type flushRound struct {
	done  chan struct{}
	ended bool // guarded by flusher.mu
	err   error
}

func (r *flushRound) end(err error) {
	if r == nil || r.ended {
		return
	}
	r.ended, r.err = true, err
	close(r.done)
}

func newFlusher() *flusher { return &flusher{quit: make(chan struct{})} }

// flush waits until all committed data is durable, or until flushing fails. If the stop channel is closed first, it returns
// the error that the given function reports.
func (f *flusher) flush(stop <-chan struct{}, cause func() error) error {
	round, err := f.join()
	if round == nil || err != nil {
		return err
	}
	select {
	case <-round.done:
		return round.err
	case <-stop:
		return fmt.Errorf("flush: %w", cause())
	}
}

// join registers the caller for the next flush that has not started yet, and returns that flush. It returns nil if all committed
// data is already durable.
func (f *flusher) join() (*flushRound, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fatal != nil || f.durable == f.commits.Load() {
		return nil, f.fatal
	}
	if f.waiting == nil {
		f.waiting = &flushRound{done: make(chan struct{})}
	}
	if !f.looping {
		f.looping = true
		f.loops.Go(f.loop)
	}
	return f.waiting, nil
}

// begin starts a flush without waiting for it.
func (f *flusher) begin() error {
	_, err := f.join()
	return err
}

// loop runs flush rounds until no caller is waiting.
func (f *flusher) loop() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.waiting != nil && f.fatal == nil {
		round := f.waiting
		f.running, f.waiting = round, nil
		commits := f.commits.Load()
		f.mu.Unlock()
		err := f.flushOnce()
		f.mu.Lock()
		if err == nil {
			f.durable = commits
		}
		round.end(err)
		f.running = nil
	}
	f.looping = false
}

func (f *flusher) flushOnce() error {
	flushed, err := f.start()
	if err != nil {
		return fmt.Errorf("flush: %w", err)
	}
	select {
	case <-flushed:
		f.succeeded()
		return nil
	case <-f.quit:
		return ErrClosed
	}
}

// close stops the loop. No caller may still be waiting for a flush.
func (f *flusher) close() {
	close(f.quit)
	f.loops.Wait()
}

// ended records the result of a flush, as reported by Pebble's event listener.
func (f *flusher) ended(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastEnd = err
}

// backgroundError handles an error from Pebble's background work. If the error is from a flush, it is returned to all waiting
// callers. Pebble retries the flush, but that might never succeed.
func (f *flusher) backgroundError(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lastEnd == nil || !errors.Is(err, f.lastEnd) {
		return
	}
	f.failures++
	err = fmt.Errorf("flush: %w", err)
	f.running.end(err)
	f.waiting.end(err)
	f.waiting = nil
}

// fail makes all current and future flush calls return a fatal error.
func (f *flusher) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fatal = err
	f.running.end(err)
	f.waiting.end(err)
}
