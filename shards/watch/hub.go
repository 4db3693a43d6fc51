package watch

import (
	"cmp"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// feedBytesMax limits the size of the events in one namespace's feed queue. It also limits the events that are recorded for
	// a namespace in one batch.
	feedBytesMax = 16 << 20
	// queuedBytesMax limits the total size of a tenant's feed queues on this node. The effective limit shrinks as node-wide
	// usage grows (see amount.most).
	queuedBytesMax = 32 << 20
)

// A ReadFunc calls the given function with a namespace's current state on this node. The state must include every revision
// that was published to the hub before the call.
type ReadFunc func(ns tenancy.NamespaceID, read func(mvcc.Reader, mvcc.State) error) error

// Config sets the limits for a shard's watches. Zero fields use the defaults.
type Config struct {
	// WatchBytesMax is the upper limit for the size of one watch's buffer. The actual limit can be lower: it is the tenant's free
	// buffer capacity, or a sixteenth of TenantBytesMax if that is larger. A watch that overflows its buffer reads the events
	// from history later. Default 32 MiB.
	WatchBytesMax int
	// TenantBytesMax limits the total size of a tenant's watch buffers on this node. The node-wide limit for all tenants is four
	// times as large, and a tenant's effective limit shrinks as total usage approaches the node-wide limit. Default 64 MiB.
	TenantBytesMax int
	// SendingBytesMax limits the size of a tenant's in-flight responses on this node, including their encoded copies. Above it,
	// the tenant's streams return no events until some responses have been sent. The node-wide limit for all tenants is four
	// times as large, and a tenant's effective limit shrinks as total usage approaches the node-wide limit. Default 64 MiB.
	SendingBytesMax int
	// RecentBytesMax limits the size of one namespace's recent events, which are cached while it has lagging watches so that
	// they do not have to read from disk. Default 32 MiB.
	RecentBytesMax int
	// TenantRecentBytesMax limits the total size of a tenant's recent events on this node. Default 32 MiB.
	TenantRecentBytesMax int

	// Confirmed reports whether this replica is known to be at least as new as any revision that a client has seen. If it is
	// nil, the replica is always assumed to be that new.
	Confirmed func() bool
	// CheckLeader returns an error if this replica has been without a leader for so long that it may be missing changes. It
	// may be nil.
	CheckLeader func() error
}

// WithDefaults returns the configuration with its zero fields set to the defaults.
func (c Config) WithDefaults() Config {
	c.WatchBytesMax = cmp.Or(c.WatchBytesMax, 32<<20)
	c.TenantBytesMax = cmp.Or(c.TenantBytesMax, 64<<20)
	c.SendingBytesMax = cmp.Or(c.SendingBytesMax, 64<<20)
	c.RecentBytesMax = cmp.Or(c.RecentBytesMax, 32<<20)
	c.TenantRecentBytesMax = cmp.Or(c.TenantRecentBytesMax, 32<<20)
	if c.Confirmed == nil {
		c.Confirmed = func() bool { return true }
	}
	return c
}

// A Hub holds the watches on one replica of a shard. It is safe for concurrent use.
type Hub struct {
	cfg      Config
	accounts *Accounts
	read     ReadFunc
	metrics  *Metrics

	// count is the number of feeds. While it is 0, the Recorder records no events.
	count atomic.Int64
	// feeds is modified under mu. The apply goroutine reads it without locking.
	feeds sync.Map // maps each tenancy.NamespaceID to its *feed
	mu    sync.Mutex
	ended error // set by Close, and returned to new watches; guarded by mu

	workerMu sync.Mutex // guards stopped, so that no worker starts after it is set
	stopped  bool
	workers  sync.WaitGroup // the running feed workers
}

// NewHub returns the hub for one shard. All hubs on a node share the same accounts.
func NewHub(cfg Config, accounts *Accounts, metrics *Metrics, read ReadFunc) *Hub {
	return &Hub{cfg: cfg.WithDefaults(), accounts: accounts, metrics: metrics, read: read}
}

// idle reports whether the hub has no watches.
func (h *Hub) idle() bool { return h.count.Load() == 0 }

// feed returns a namespace's feed, or nil if the namespace has no watches.
func (h *Hub) feed(ns tenancy.NamespaceID) *feed {
	if f, ok := h.feeds.Load(ns); ok {
		if f, ok := f.(*feed); ok {
			return f
		}
	}
	return nil
}

// enter returns the namespace's feed, creating it if necessary, and counts one more watch on it. Each successful call must be
// paired with a call to leave. The given account must be that of the namespace's tenant.
func (h *Hub) enter(ns tenancy.NamespaceID, own *account) (*feed, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended != nil {
		return nil, h.ended
	}
	f := h.feed(ns)
	if f == nil {
		f = &feed{hub: h, namespace: ns, account: own}
		h.feeds.Store(ns, f)
		h.count.Add(1)
	}
	f.users++
	return f, nil
}

func (h *Hub) leave(f *feed) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f.users--; f.users == 0 {
		h.feeds.Delete(f.namespace)
		h.count.Add(-1)
	}
}

// reset makes all watches fall back to reading history. It is called when the state has advanced without publishing events.
func (h *Hub) reset() {
	h.feeds.Range(func(_, f any) bool {
		if f, ok := f.(*feed); ok {
			f.reset()
		}
		return true
	})
}

// Close cancels all watches with an error, and waits for the feed workers to exit. Events that are published later are dropped.
func (h *Hub) Close(err error) {
	if err == nil {
		err = errors.New("the shard is closed")
	}
	h.mu.Lock()
	h.ended = err
	h.mu.Unlock()
	h.workerMu.Lock()
	h.stopped = true
	h.workerMu.Unlock()
	h.workers.Wait()
	h.EndAll(err)
}

// EndAll cancels the current watches with an error. Unlike Close, it still allows new watches.
func (h *Hub) EndAll(err error) {
	h.feeds.Range(func(_, f any) bool {
		if f, ok := f.(*feed); ok {
			f.cancelAll(err)
		}
		return true
	})
}

// startWorker runs a feed's worker, unless the hub is being closed.
func (h *Hub) startWorker(run func()) bool {
	h.workerMu.Lock()
	defer h.workerMu.Unlock()
	if h.stopped {
		return false
	}
	h.workers.Go(run)
	return true
}

// closed returns the error that the hub was closed with, or nil if it is open.
func (h *Hub) closed() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ended
}
