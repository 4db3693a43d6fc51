package reports

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
)

// BytesMax is the default for Config.BytesMax.
const BytesMax = 128 << 20

// The package comment explains these times.
const (
	cancelGrace   = 2 * time.Second
	responseGrace = 15 * time.Second
	retention     = 5 * time.Minute
)

// Config connects a Tracker to the other nodes. The zero value is for a standalone node.
type Config struct {
	NodeID string
	// BytesMax limits the memory of all watchers. One tenant can use a quarter of it.
	BytesMax int
	// Nodes returns the cluster's nodes by ID.
	Nodes func() map[string]*internalv1.NodeRecord
	// ListWatchers calls ReportService on another node.
	ListWatchers func(ctx context.Context, node string, req *internalv1.ListWatchersRequest) (*internalv1.ListWatchersResponse, error)
}

// A Tracker keeps a node's configuration watchers. It is safe for concurrent use.
type Tracker struct {
	cfg Config
	// listing lets one tenant at a time list its watchers, so that status calls use at most one CPU.
	listing *turns.Turns

	mu      sync.Mutex
	bytes   int
	tenants map[tenancy.TenantID]*tenant
}

// tenant holds the watchers of one tenant. It exists only while it has any.
type tenant struct {
	id    tenancy.TenantID
	bytes int
	// replaceable has the waits that a new wait with the same key replaces: all waits of watchers with an ID, and the ended
	// waits of other watchers (REP2).
	replaceable index[watcherKey]
	byDocument  index[documentKey]
	// untracked counts the watchers that did not fit (REP3).
	untracked int
	// lastUntracked is the last of them to end its wait. It stays counted for a while, in place of all that are between waits.
	lastUntracked *Wait
}

type documentKey struct {
	namespace tenancy.NamespaceID
	name      string
}

// An index holds sets of waits by key.
type index[K comparable] map[K]map[*Wait]struct{}

func (x index[K]) add(key K, w *Wait) {
	if x[key] == nil {
		x[key] = map[*Wait]struct{}{}
	}
	x[key][w] = struct{}{}
}

func (x index[K]) remove(key K, w *Wait) {
	if delete(x[key], w); len(x[key]) == 0 {
		delete(x, key)
	}
}

// one returns any wait with the key, or nil.
func (x index[K]) one(key K) *Wait {
	for w := range x[key] {
		return w
	}
	return nil
}

// A Wait is the latest wait of a watcher. Its methods accept a nil Wait, and only the first call has an effect.
type Wait struct {
	tracker *Tracker
	tenant  *tenant
	// watcher is nil if it did not fit.
	watcher *watcher
	began   time.Time
	// applying is true if the watcher was sent a change, and its reports have stayed the same since.
	applying bool

	// Tracker.mu guards the fields below.
	state state
	ended time.Time
	// expiry removes a wait that has ended.
	expiry *time.Timer
}

type state uint8

const (
	waiting state = iota
	idle          // the wait has ended without a change
	changed       // the watcher was sent a change, and is lost if it does not wait again
	stopped
	removed
)

// New returns a Tracker.
func New(cfg Config) *Tracker {
	cfg.BytesMax = cmp.Or(cfg.BytesMax, BytesMax)
	return &Tracker{cfg: cfg, listing: turns.New(1), tenants: map[tenancy.TenantID]*tenant{}}
}

// Begin counts the watcher of a validated and authorized request that starts to wait. The caller must end or cancel the result.
func (t *Tracker) Begin(id tenancy.TenantID, namespace tenancy.NamespaceID, req *flotillav1.FetchConfigsRequest) *Wait {
	watcher := newWatcher(namespace, req)
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.add(id, watcher)
}

// Stop records the last request of a watcher, which has `stopped` set.
func (t *Tracker) Stop(id tenancy.TenantID, namespace tenancy.NamespaceID, req *flotillav1.FetchConfigsRequest) {
	watcher := newWatcher(namespace, req)
	keep := responseGrace // hides the watcher's earlier waits on this and other nodes
	if watcher.rejects() {
		keep = retention
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := t.add(id, watcher); w != nil {
		w.end(stopped, keep)
	}
}

// End records the result of the wait. hasChange is false if the wait timed out.
func (w *Wait) End(hasChange bool, err error) {
	if w == nil {
		return
	}
	w.tracker.mu.Lock()
	defer w.tracker.mu.Unlock()
	if hasChange && err == nil && w.watcher != nil && len(w.watcher.reports) > 0 {
		w.end(changed, responseGrace+retention)
	} else {
		w.end(idle, responseGrace)
	}
}

// Cancel records that the watcher canceled the wait, or disconnected.
func (w *Wait) Cancel() {
	if w == nil {
		return
	}
	w.tracker.mu.Lock()
	defer w.tracker.mu.Unlock()
	if w.applying { // the change may have killed it
		w.end(changed, responseGrace+retention)
	} else {
		w.end(idle, cancelGrace)
	}
}

// add replaces the previous wait of a watcher. It returns nil if the watcher has stopped, because its last request can overtake
// a wait. The caller must hold t.mu.
func (t *Tracker) add(id tenancy.TenantID, watcher *watcher) *Wait {
	applying := false
	if tn := t.tenants[id]; tn != nil {
		if previous := tn.replaceable.one(watcher.key); previous != nil {
			if previous.state == stopped {
				return nil
			}
			applying = (previous.state == changed || previous.applying) && slices.Equal(previous.watcher.reports, watcher.reports)
			previous.remove()
		}
	}
	tn := t.tenants[id]
	if tn == nil {
		tn = &tenant{id: id, replaceable: index[watcherKey]{}, byDocument: index[documentKey]{}}
		t.tenants[id] = tn
	}
	w := &Wait{tracker: t, tenant: tn, began: time.Now(), applying: applying}
	if tn.bytes+watcher.bytes > fair.Share(t.cfg.BytesMax-t.bytes, t.cfg.BytesMax) {
		tn.untracked++
		return w
	}
	w.watcher = watcher
	t.bytes += watcher.bytes
	tn.bytes += watcher.bytes
	if watcher.key.identified {
		tn.replaceable.add(watcher.key, w)
	}
	for _, name := range watcher.names {
		tn.byDocument.add(documentKey{watcher.key.namespace, name}, w)
	}
	return w
}

// end keeps the watcher for a while after its wait. The caller must hold Tracker.mu.
func (w *Wait) end(next state, keep time.Duration) {
	if w.state != waiting {
		return
	}
	w.state, w.ended = next, time.Now()
	if w.watcher != nil {
		w.tenant.replaceable.add(w.watcher.key, w)
	} else {
		if w.tenant.lastUntracked != nil {
			w.tenant.lastUntracked.remove()
		}
		w.tenant.lastUntracked, keep = w, responseGrace
	}
	w.expiry = time.AfterFunc(keep, func() {
		w.tracker.mu.Lock()
		defer w.tracker.mu.Unlock()
		w.remove()
	})
}

// remove forgets the watcher. The caller must hold Tracker.mu.
func (w *Wait) remove() {
	if w.state == removed {
		return
	}
	w.state = removed
	if w.expiry != nil {
		w.expiry.Stop()
	}
	t, tn := w.tracker, w.tenant
	if watcher := w.watcher; watcher == nil {
		tn.untracked--
	} else {
		t.bytes -= watcher.bytes
		tn.bytes -= watcher.bytes
		tn.replaceable.remove(watcher.key, w)
		for _, name := range watcher.names {
			tn.byDocument.remove(documentKey{watcher.key.namespace, name}, w)
		}
	}
	if tn.bytes == 0 && tn.untracked == 0 {
		delete(t.tenants, tn.id)
	}
}
