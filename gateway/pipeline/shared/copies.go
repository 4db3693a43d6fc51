package shared

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/config"
	"github.com/flotillakv/flotilla/shards/procedures/registry"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
)

// Level is the feature level from which shards support copies.
const Level = max(registry.LevelChanges, config.LevelReadServed)

const (
	// copyBytes is the approximate memory use of an empty copy, including the goroutine that it has while it is updated.
	copyBytes = 8 << 10
	// idleFor is how long a copy without watchers is kept, so that clients that reconnect get only what they have missed. It also
	// covers the minute between two reads by Prometheus.
	idleFor = 90 * time.Second
	// largeReadsMax limits a tenant's concurrent reads of documents. Their responses are counted only once they have arrived.
	largeReadsMax = 4
)

// ErrBypass means that the request must be sent to the shard instead (C4).
var ErrBypass = errors.New("the shared copy cannot serve the request")

// A Source reaches the shard of one namespace. A copy makes one call at a time.
type Source interface {
	// Read runs a linearizable read.
	Read(ctx context.Context, request proto.Message) (proto.Message, error)
	// Await starts a wait, and calls done when it is ready or has failed. done does not block, and may run before Await returns.
	Await(ctx context.Context, request proto.Message, done func(error)) (cancel func())
}

// Copies holds the copies of a node. It is safe for concurrent use.
type Copies struct {
	buffer *unread.Answers
	// building lets large responses be encoded one at a time, and round-robin by tenant. Rate limits count only the compressed
	// result, so they do not bound that work.
	building *turns.Turns

	mu      sync.Mutex
	tenants map[tenancy.TenantID]*tenantCopies
}

// tenantCopies holds the copies of one tenant. Copies.mu guards it.
type tenantCopies struct {
	part   *unread.Part
	bytes  int
	copies map[key]*sharedCopy
	// idle has the copies without watchers.
	idle map[*sharedCopy]*time.Timer
	// largeReads is a semaphore, and is used without the lock.
	largeReads chan struct{}
}

// A key identifies a copy. Documents that are watched together have one copy, so that they change together.
type key struct {
	namespace          tenancy.NamespaceID
	service, documents string
}

// New returns an empty set of copies, whose memory counts toward the response buffer.
func New(buffer *unread.Answers) *Copies {
	return &Copies{buffer: buffer, building: turns.New(1), tenants: make(map[tenancy.TenantID]*tenantCopies)}
}

// Serves reports whether copies can serve a type of request.
func Serves(request proto.Message) bool {
	switch request.(type) {
	case *flotillav1.ResolveServiceRequest, *flotillav1.FetchConfigsRequest:
		return true
	default:
		return false
	}
}

// A Caller describes who wants to be served from a copy.
type Caller struct {
	Tenant    tenancy.TenantID
	Namespace tenancy.NamespaceID
	Source    Source
	// Request must be valid and authorized, and Serves must be true for it.
	Request proto.Message
	// Waits is true if the caller waits for a change. Other callers do not create a copy, unless they accept changes, which
	// shows that they are about to wait.
	Waits bool
	// OverRate is true if the caller is over its rate limit. It then creates no copy, which would read more than it asks for.
	OverRate bool
	// Wake is called once the watcher can call Next, and whenever the result of Next may have changed. It delays the copy's
	// other watchers while it runs, and can run once more after Close.
	Wake func(*Watcher)
}

// Join adds a watcher to the copy that its request needs. It returns nil if the request must be sent to the shard.
// Otherwise, the watcher must be closed.
func (c *Copies) Join(caller Caller) *Watcher {
	k, create := key{namespace: caller.Namespace}, caller.Waits
	var empty func() state
	switch r := caller.Request.(type) {
	case *flotillav1.ResolveServiceRequest:
		k.service, create = r.GetService(), create || r.GetAcceptChanges()
		empty = func() state { return newService(r.GetService()) }
	case *flotillav1.FetchConfigsRequest:
		k.documents, create = strings.Join(r.GetNames(), "\xff"), create || r.GetAcceptChanges() // UTF-8 has no such byte
		empty = func() state { return newDocuments(r.GetNames()) }
	}

	c.mu.Lock()
	own := c.tenants[caller.Tenant]
	var found *sharedCopy
	if own != nil {
		found = own.copies[k]
	}
	if found == nil && create && !caller.OverRate {
		found = c.add(caller.Tenant, k, empty())
	}
	if found != nil {
		found.users++
		found.owner.endIdle(found)
	}
	c.mu.Unlock()
	if found == nil {
		return nil
	}
	return found.join(caller)
}

// add creates a copy, or returns nil if it does not fit. The caller holds mu.
func (c *Copies) add(tenant tenancy.TenantID, k key, s state) *sharedCopy {
	own := c.tenants[tenant]
	if own == nil {
		own = &tenantCopies{
			part: c.buffer.Open(tenant), copies: make(map[key]*sharedCopy), idle: make(map[*sharedCopy]*time.Timer),
			largeReads: make(chan struct{}, largeReadsMax),
		}
		c.tenants[tenant] = own
	}
	defer c.dropIfEmpty(tenant)
	added := newCopy(c, own, tenant, k, s)
	if !own.resize(added, 0) {
		return nil
	}
	own.copies[k] = added
	return added
}

// use keeps a copy from being removed until leave is called. The copy must already have a user.
func (c *Copies) use(one *sharedCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one.users++
}

// leave ends one use of a copy. After the last, the copy is removed when idleFor has passed or its memory is needed.
func (c *Copies) leave(one *sharedCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if one.users--; one.users > 0 {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(idleFor, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if one.owner.idle[one] == timer {
			one.owner.remove(one)
			c.dropIfEmpty(one.tenant)
		}
	})
	one.owner.idle[one] = timer
}

// resize sets the size of the content of a copy that is in use, and reports whether it fits.
func (c *Copies) resize(one *sharedCopy, bytes int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return one.users > 0 && one.owner.resize(one, bytes)
}

func (c *Copies) dropIfEmpty(tenant tenancy.TenantID) {
	if own := c.tenants[tenant]; len(own.copies) == 0 {
		own.part.Close()
		delete(c.tenants, tenant)
	}
}

// resize removes idle copies until the new size fits (C3).
func (t *tenantCopies) resize(one *sharedCopy, bytes int) bool {
	more := copyBytes + 3*len(one.key.documents) + bytes - one.reserved
	if more <= 0 {
		t.part.GiveBack(-more)
	}
	for more > 0 && (t.bytes+more > t.part.Max()/2 || !t.part.Take(more)) {
		if !t.removeIdle() {
			return false
		}
	}
	t.bytes, one.reserved = t.bytes+more, one.reserved+more
	return true
}

func (t *tenantCopies) removeIdle() bool {
	for one := range t.idle {
		t.remove(one)
		return true
	}
	return false
}

func (t *tenantCopies) remove(one *sharedCopy) {
	t.endIdle(one)
	delete(t.copies, one.key)
	t.part.GiveBack(one.reserved)
	t.bytes -= one.reserved
}

func (t *tenantCopies) endIdle(one *sharedCopy) {
	if timer := t.idle[one]; timer != nil {
		timer.Stop()
		delete(t.idle, one)
	}
}
