package store

import (
	"fmt"
	"io"
	"log/slog"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// A Snapshot is a point-in-time state of a shard, which can be streamed while the shard keeps accepting writes. Its data stays
// on disk until the snapshot or the store is closed. Only Close may be called concurrently with other methods.
type Snapshot struct {
	shard *Shard
	err   error // set if the snapshot could not be created

	mu sync.Mutex // guards pinned; held while the snapshot is streamed
	// pinned is the Pebble snapshot. Once the memtables have been flushed, it refers only to files, and no longer keeps memtables
	// alive. Unlike a plain Pebble snapshot, it stays valid after Restore and Destroy.
	pinned *pebble.EventuallyFileOnlySnapshot
}

// Snapshot pins the shard's current state. If that fails, WriteTo returns the error.
func (sh *Shard) Snapshot() *Snapshot {
	s := sh.store
	sn := &Snapshot{shard: sh}
	if sn.err = sh.valid(); sn.err != nil {
		return sn
	}
	if sn.err = s.acquire(); sn.err != nil {
		return sn
	}
	defer s.release()
	sn.pinned, sn.err = openCurrent(sh, func() (*pebble.EventuallyFileOnlySnapshot, error) {
		return s.db.NewEventuallyFileOnlySnapshot([]pebble.KeyRange{sh.span()}), nil
	})
	if sn.err != nil {
		return sn
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.snapshots[sn] = struct{}{}
	return sn
}

// WriteTo streams the snapshot to w (see stream.go), limited by Config.SnapshotBytesPerSecond. If stop is closed, it returns
// ErrStopped, at the latest when the current write to w returns.
func (sn *Snapshot) WriteTo(w io.Writer, stop <-chan struct{}) error {
	s := sn.shard.store
	if sn.err != nil {
		return sn.err
	}
	if err := s.acquire(); err != nil {
		return err
	}
	defer s.release()

	sn.mu.Lock()
	defer sn.mu.Unlock()
	if sn.pinned == nil {
		return ErrClosed
	}

	// Flush first. Otherwise, the snapshot would pin memtables for as long as the transfer takes.
	if err := s.flusher.flush(stop, func() error { return ErrStopped }); err != nil {
		return err
	}

	out, err := newStreamWriter(w, func(n int) error { return s.throttle.wait(n, stop) })
	if err != nil {
		return err
	}
	if err := sn.stream(out); err != nil {
		s.NoteDamage(err)
		return fmt.Errorf("snapshot of shard %d: %w", sn.shard.id, err)
	}
	s.log.Debug("snapshot streamed", slog.Uint64("shard_id", sn.shard.id), slog.Uint64("rows", out.digest.rows))
	return nil
}

func (sn *Snapshot) stream(out *streamWriter) error {
	if err := out.header(); err != nil {
		return err
	}
	it, err := sn.pinned.NewIter(&pebble.IterOptions{LowerBound: sn.shard.lower, UpperBound: sn.shard.upper})
	if err != nil {
		return err
	}
	if err := eachRow(it, out.row); err != nil {
		return err
	}
	return out.end()
}

// Close releases the pinned state. It is safe to call twice.
func (sn *Snapshot) Close() error {
	if sn.err != nil {
		return nil
	}
	s := sn.shard.store
	s.mu.Lock()
	delete(s.snapshots, sn)
	s.mu.Unlock()
	sn.mu.Lock()
	defer sn.mu.Unlock()
	if sn.pinned == nil {
		return nil
	}
	err := sn.pinned.Close()
	sn.pinned = nil
	return err
}
