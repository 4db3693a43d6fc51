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

// knownMax bounds the queues that a node remembers, the last used ones.
const knownMax = 16_384

// known is what sending and receiving need to know of one version of a queue.
type known struct {
	version                            uint64
	fifo, dedupByContent, dedupByGroup bool
	dedupScopeChanged                  bool
	messageBytesMax                    int
	wait, visibility                   time.Duration
}

type queueRef struct {
	tenant          tenancy.TenantRef
	namespace, name string
}

// knownQueues saves a read for each call. Safe for concurrent use.
type knownQueues struct {
	mu     sync.Mutex
	queues *simplelru.LRU[queueRef, known]
}

func newKnownQueues() *knownQueues {
	queues, _ := simplelru.NewLRU[queueRef, known](knownMax, nil) // it fails for a size of 0 alone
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

func (k *knownQueues) remove(ref queueRef) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.queues.Remove(ref)
}

func (c *call) ref(name string) queueRef { return queueRef{c.principal.Ref(), c.namespace, name} }

// learn reads a queue for a caller who was found to be allowed something there, and remembers it.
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
	}
	c.known.add(c.ref(q.name), k)
	return k
}

// errUnconfirmed says that a result rests on what was remembered of a queue, and that the shard was not asked.
var errUnconfirmed = errors.New("the version of the queue is not confirmed")

// withQueue does something that depends on the attributes of a queue, and again if they turn out to be old. do names the version in its
// requests. If it refuses by itself it is asked again with what the queue has now: fresh says that this is so.
func (c *call) withQueue(ctx context.Context, name string, action tenancy.Action, do func(q known, fresh bool) error) error {
	if err := c.principal.Check(action, c.namespace, tenancy.OneKey([]byte(name))); err != nil {
		return err
	}
	if q, ok := c.known.get(c.ref(name)); ok {
		err := do(q, false)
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

// attemptsMax is how often a queue may change under one call, before its caller is told to try again.
const attemptsMax = 20

// untilCurrent tries something again for as long as the queue has changed since it was read.
func untilCurrent(try func() error) error {
	for range attemptsMax {
		if err := try(); !refusedFor(err, flotillav1.Reason_REASON_VERSION_MISMATCH) {
			return err
		}
	}
	return unavailable.with("The attributes of the queue change all the time. Try again.")
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }
