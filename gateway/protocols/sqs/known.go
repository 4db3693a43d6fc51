package sqs

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// knownMax is the number of queues in a node's LRU cache of queue attributes.
const knownMax = 16_384

// known holds the attributes that sends and receives depend on, as of one version of a queue.
type known struct {
	version                            uint64
	fifo, dedupByContent, dedupByGroup bool
	dedupScopeChanged, hasTLSRules     bool
	messageBytesMax                    int
	wait, visibility                   time.Duration
	// confirmed is when the shard last had this version.
	confirmed time.Time
}

type queueRef struct {
	tenant          tenancy.TenantRef
	namespace, name string
}

// knownQueues caches queue attributes, which saves a read on each call. It is safe for concurrent use.
type knownQueues struct {
	mu     sync.Mutex
	queues *simplelru.LRU[queueRef, known]
}

func newKnownQueues() *knownQueues {
	queues, _ := simplelru.NewLRU[queueRef, known](knownMax, nil) // NewLRU fails only if the size is not positive
	return &knownQueues{queues: queues}
}

func (k *knownQueues) get(ref queueRef) (known, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.queues.Get(ref)
}

func (k *knownQueues) add(ref queueRef, q known) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.queues.Add(ref, q)
}

// confirm records that the shard has accepted a request for the given version.
func (k *knownQueues) confirm(ref queueRef, version uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if q, ok := k.queues.Peek(ref); ok && q.version == version {
		q.confirmed = time.Now()
		k.queues.Add(ref, q)
	}
}

func (k *knownQueues) remove(ref queueRef) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.queues.Remove(ref)
}

func (c *call) ref(name string) queueRef { return queueRef{c.principal.Ref(), c.namespace, name} }

// learn reads a queue's attributes and caches them. It bypasses permissions, so the caller must already be authorized to use
// the queue.
func (c *call) learn(ctx context.Context, name string) (known, error) {
	q, err := c.existing(c.unrestricted(ctx), name)
	if err != nil {
		return known{}, err
	}
	return c.remember(q), nil
}

func (c *call) remember(q *queue) known {
	k := known{
		version: q.version, fifo: q.settings.GetFifo(),
		dedupByContent: q.attribute(contentDedup) == "true", dedupByGroup: q.attribute(dedupScope) == "messageGroup", dedupScopeChanged: q.attribute(scopeChanged) != "",
		messageBytesMax: q.number(maximumSize), wait: seconds(q.number(receiveWait)), visibility: q.visibility(),
		hasTLSRules: len(q.tlsRules()) > 0, confirmed: time.Now(),
	}
	// A default dead-letter queue gets a version with its first message. Request IDs depend on the version, so a retry of that
	// send would be applied again. Without a version, every call reads the attributes instead of using the cache.
	if hasAlias(q.name) {
		k.version = 0
	}
	c.known.add(c.ref(q.name), k)
	return k
}

// errUnconfirmed means that a result is based on cached attributes whose version the shard has not confirmed.
var errUnconfirmed = errors.New("the version of the queue is not confirmed")

// withQueue authorizes an action, and then calls the callback with the queue's attributes, which come from the cache if possible.
// The callback's second argument is true if the attributes were just read from the shard.
//
// The callback must include the queue version in its requests. If the shard reports a version mismatch, the callback is called
// again with current attributes. The same happens if it fails with an SQS error or errUnconfirmed while using cached attributes,
// because those may be stale.
func (c *call) withQueue(ctx context.Context, name string, action tenancy.Action, do func(q known, fresh bool) error) error {
	if err := c.principal.Check(action, c.namespace, tenancy.OneKey([]byte(name))); err != nil {
		return err
	}
	if q, ok := c.known.get(c.ref(name)); ok && q.version != 0 && c.mayUseCached(q) { // the shard does not check version 0
		err := do(q, false)
		if err == nil {
			c.known.confirm(c.ref(name), q.version)
		}
		if !refusedFor(err, flotillav1.Reason_REASON_VERSION_MISMATCH) && !errors.As(err, new(*faultError)) && !errors.Is(err, errUnconfirmed) {
			return err
		}
	}
	return untilCurrent(func() error {
		q, err := c.learn(ctx, name)
		if err != nil {
			return err
		}
		return do(q, true)
	})
}

// attemptsMax limits the attempts of a call whose queue keeps changing. After that, the client gets a retryable error.
const attemptsMax = 20

// untilCurrent calls the given function again for as long as it fails with a version mismatch, up to attemptsMax times in total.
func untilCurrent(try func() error) error {
	for range attemptsMax {
		if err := try(); !refusedFor(err, flotillav1.Reason_REASON_VERSION_MISMATCH) {
			return err
		}
	}
	return unavailable.with("The attributes of the queue change all the time. Try again.")
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }
