package replica

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

const (
	// hashingMax limits the number of row ranges (slices) that a replica hashes concurrently. While that many are being hashed,
	// the replica skips further requests. Requests can pile up while a replica replays its log, for example.
	hashingMax = 8
	// hashesKept is the number of results that a replica remembers.
	hashesKept = 256
	// sliceBytesMax is the maximum size of a range of rows to hash. It limits how long the hashing keeps a view of the store
	// open.
	sliceBytesMax = 16 << 20
)

// ErrNotHashed means that a replica has no hash for the requested range of rows. The replica was too busy to compute it, has
// restarted since, or received a snapshot instead of the log entry that asked for the hash.
var ErrNotHashed = errors.New("the replica has not hashed these rows")

// hashes holds the results of the most recent HashRows commands, including those that are still being computed.
type hashes struct {
	running atomic.Int32

	mu     sync.Mutex
	recent []*sliceHash
	added  chan struct{} // closed and replaced each time that a result is added
}

type sliceHash struct {
	slice *internalv1.RowSlice
	done  chan struct{} // closed once hash and err are set
	hash  *internalv1.RowHash
	err   error
}

// RowHash returns this replica's hash of the range of rows that the response of a HashRows command describes. The hash covers
// the rows as of that command's log index. RowHash waits until the replica has applied the command and computed the hash.
func (r *Replica) RowHash(ctx context.Context, slice *internalv1.RowSlice) (*internalv1.RowHash, error) {
	for {
		// Read the applied index before searching. The replica registers a range before it advances its applied index. If the
		// range is missing although its entry had already been applied, it will therefore never be added.
		applied := r.AppliedIndex()
		found, changed := r.hashes.find(slice)
		if found != nil {
			changed = found.done
		} else if applied >= slice.GetIndex() {
			return nil, ErrNotHashed
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-changed:
		}
		if found != nil {
			return found.hash, found.err
		}
	}
}

// slicesToHash returns the ranges of rows that the HashRows commands in a log entry ask the replica to hash.
func slicesToHash(results []machine.Result) (list []*internalv1.RowSlice) {
	for _, result := range results {
		if slice, ok := result.Response.(*internalv1.RowSlice); ok {
			list = append(list, slice)
		}
	}
	return list
}

// startHash opens a view of the committed state, and hashes the given range of its rows in the background.
func (r *Replica) startHash(slice *internalv1.RowSlice) {
	h := &sliceHash{slice: slice, done: make(chan struct{}), err: ErrNotHashed}
	r.hashes.add(h)
	if r.hashes.running.Load() >= hashingMax || slice.GetBytesMax() > sliceBytesMax {
		close(h.done)
		return
	}
	r.hashes.running.Add(1)
	view := r.shard.NewView()
	// The goroutine does not have to be tracked, because closing the store waits until the view is closed.
	go func() {
		defer close(h.done)
		defer r.hashes.running.Add(-1)
		hash, next, err := view.HashSlice(slice.GetStart(), int(slice.GetBytesMax()))
		if h.err = errors.Join(err, view.Close()); h.err != nil {
			r.shard.NoteDamage(h.err)
			return
		}
		h.hash = &internalv1.RowHash{Hash: hash[:], Next: next}
	}()
}

func (h *hashes) add(hash *sliceHash) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.recent) == hashesKept {
		h.recent = slices.Delete(h.recent, 0, 1)
	}
	h.recent = append(h.recent, hash)
	close(h.added)
	h.added = make(chan struct{})
}

func (h *hashes) find(slice *internalv1.RowSlice) (found *sliceHash, added <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, hash := range h.recent {
		if hash.slice.GetIndex() == slice.GetIndex() && proto.Equal(hash.slice, slice) {
			return hash, h.added
		}
	}
	return nil, h.added
}
