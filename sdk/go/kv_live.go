package flotilla

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// LiveOptions configures KV.Live.
type LiveOptions struct {
	// BytesMax limits the total size of keys and values. It defaults to 64 MiB. If the limit is exceeded, the Live
	// stops updating with ErrTooLarge.
	BytesMax int
	// OnChange, if set, is called sequentially after each change, and can read the entries. Calling Close from it
	// deadlocks, unless you use another goroutine.
	OnChange func(*Live)
}

// liveBytesMax is the default of LiveOptions.BytesMax.
const liveBytesMax = 64 << 20

// Live returns an in-memory copy of the keys with a prefix, which stays up to date until you call Close.
//
//	flags, err := ns.KV.Live(ctx, "flags/", nil)
//	if err != nil {
//		return err
//	}
//	defer flags.Close()
//	if flag := flags.Get("flags/new-checkout"); flag != nil && string(flag.Value) == "on" { ... }
//
// It returns after the initial read, and ctx applies only to that read. Transactions are applied atomically.
// During an outage, the last known entries remain available.
func (k *KV) Live(ctx context.Context, prefix string, opts *LiveOptions) (*Live, error) {
	opts = orZero(opts)
	watching, cancel := context.WithCancel(context.WithoutCancel(ctx))
	l := &Live{kv: k, prefix: prefix, opts: *opts, cancel: cancel, changed: make(chan struct{}), first: make(chan struct{})}
	if l.opts.BytesMax <= 0 {
		l.opts.BytesMax = liveBytesMax
	}
	l.done.Go(func() { l.run(watching) })
	var err error
	select {
	case <-l.first:
		err = l.Err()
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		l.Close()
		return nil, fmt.Errorf("load keys with prefix %q: %w", prefix, err)
	}
	return l, nil
}

// A Live is an automatically updated cache of keys. It is safe for concurrent use.
type Live struct {
	kv     *KV
	prefix string
	opts   LiveOptions
	cancel context.CancelFunc
	done   sync.WaitGroup
	// first is closed when the initial read succeeds or fails.
	first chan struct{}

	mu sync.Mutex
	// entries is sorted by key. If lent is set, it must be copied before it is modified.
	entries  []*KeyValue
	lent     bool
	bytes    int
	revision uint64
	err      error
	changed  chan struct{} // closed with the next change
}

// Get returns an entry, or nil if the key does not exist. Do not modify it.
func (l *Live) Get(key string) *KeyValue {
	l.mu.Lock()
	defer l.mu.Unlock()
	if index, found := l.find(key); found {
		return l.entries[index]
	}
	return nil
}

// Entries returns a consistent snapshot of all entries, sorted by key. Do not modify it.
func (l *Live) Entries() []*KeyValue {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lent = true
	return l.entries
}

// Revision returns the revision of the cached entries.
func (l *Live) Revision() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.revision
}

// Changed returns a channel that is closed on the next change to the entries or to Err.
func (l *Live) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

// Err returns the error that stopped updates, such as ErrTooLarge. It is nil while running and after Close.
func (l *Live) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// Close stops updating. The last entries remain available.
func (l *Live) Close() {
	l.cancel()
	l.done.Wait()
}

func (l *Live) run(ctx context.Context) {
	ready := sync.OnceFunc(func() { close(l.first) })
	defer ready()
	for begun := false; ; begun = true {
		err := l.follow(ctx, begun, ready)
		if ctx.Err() != nil {
			return
		}
		// Reload after a long outage, or after an older backup was restored.
		if _, dropped := errors.AsType[*CompactedError](err); dropped || errors.Is(err, ErrRevisionInFuture) {
			l.kv.client.backOff(ctx, pacing.EqualJitter(backoffMax))
			continue
		}
		l.mu.Lock()
		l.err = err
		l.hasChanged()
		l.mu.Unlock()
		return
	}
}

// follow loads the entries and applies changes until an error occurs.
func (l *Live) follow(ctx context.Context, begun bool, ready func()) error {
	c, read := l.kv.client, false
	for batch, err := range l.kv.WatchBatches(ctx, Prefix(l.prefix), &WatchOptions{again: begun}) {
		changed := !read || batch != nil && len(batch.Events) > 0
		switch {
		case err != nil:
			return err
		case !read: // everything after this revision will follow
			read = true
			err = c.persist(ctx, time.Minute, c.newRetryLoop(begun), func(ctx context.Context) error { return l.read(ctx, batch.Revision) })
		default:
			err = l.apply(batch)
		}
		if err != nil {
			return err
		}
		if changed && l.opts.OnChange != nil {
			l.opts.OnChange(l)
		}
		ready()
	}
	return ctx.Err()
}

// read replaces the entries with those of a revision.
func (l *Live) read(ctx context.Context, revision uint64) error {
	var entries []*KeyValue
	bytes := 0
	for kv, err := range l.kv.Range(ctx, Prefix(l.prefix), &RangeOptions{Revision: revision}) {
		if err != nil {
			return err
		}
		if bytes += entryBytes(kv); bytes > l.opts.BytesMax {
			return l.tooLarge()
		}
		entries = append(entries, kv)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries, l.lent, l.bytes, l.revision = entries, false, bytes, revision
	l.hasChanged()
	return nil
}

// apply applies a batch of events atomically.
func (l *Live) apply(batch *WatchBatch) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(batch.Events) == 0 {
		l.revision = batch.Revision
		return nil
	}
	if l.lent {
		l.entries, l.lent = slices.Clone(l.entries), false
	}
	for _, e := range batch.Events {
		index, found := l.find(e.KV.Key)
		if found {
			l.bytes -= entryBytes(l.entries[index])
		}
		switch {
		case e.Deleted && found:
			l.entries = slices.Delete(l.entries, index, index+1)
		case e.Deleted:
		case found:
			l.entries[index] = e.KV
		default:
			l.entries = slices.Insert(l.entries, index, e.KV)
		}
		if !e.Deleted {
			l.bytes += entryBytes(e.KV)
		}
	}
	l.revision = batch.Revision
	l.hasChanged()
	if l.bytes > l.opts.BytesMax {
		return l.tooLarge()
	}
	return nil
}

// find searches for a key. The caller must hold l.mu.
func (l *Live) find(key string) (index int, found bool) {
	return slices.BinarySearchFunc(l.entries, key, func(kv *KeyValue, key string) int { return strings.Compare(kv.Key, key) })
}

// hasChanged wakes the readers of Changed. The caller must hold l.mu.
func (l *Live) hasChanged() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// entryBytes estimates an entry's size.
func entryBytes(kv *KeyValue) int { return len(kv.Key) + len(kv.Value) + operationOverheadBytes }

func (l *Live) tooLarge() error {
	return &Error{
		Code: connect.CodeResourceExhausted, Reason: flotillav1.Reason_REASON_TOO_LARGE,
		Message: fmt.Sprintf("the keys with prefix %q exceed %d bytes: use a narrower prefix, or raise LiveOptions.BytesMax", l.prefix, l.opts.BytesMax),
	}
}
