// Package fair divides limited resources among tenants. A Queue holds a shard's pending writes. It is bounded,
// FIFO within each tenant, and serves tenants by weighted deficit round robin (Shreedhar and Varghese, 1995). A
// Budget divides any other capacity. Both use dynamic thresholds (see Share). The package is pure, and callers
// must do their own locking.
package fair

import "errors"

// Push returns these errors when it reaches a limit. The item is then not queued.
var (
	// ErrTenantFull means that the tenant has reached its limit, which shrinks as other tenants queue more.
	ErrTenantFull = errors.New("the tenant's queue is full")
	// ErrQueueFull means that other tenants have left too little capacity, even for a tenant with nothing queued.
	ErrQueueFull = errors.New("the queue is full")
)

// WeightMax is the maximum weight of a tenant. Larger weights are clamped to it. It limits how long other tenants wait while one
// tenant is served.
const WeightMax = 100

// Config sets the limits of a Queue. Zero fields use the defaults.
type Config struct {
	// Quantum is the cost, in bytes, that a tenant of weight 1 may dequeue per round. Default 16 KiB.
	Quantum int
	// TenantItemsMax limits the number of items per tenant. Default 16,384.
	TenantItemsMax int
	// TenantCostMax limits the total cost of one tenant's items, in bytes. A tenant's first item may exceed it. Default 32 MiB.
	TenantCostMax int
	// ItemsMax limits the number of items of all tenants together. Through Share, it also limits each tenant. Default 65,536.
	ItemsMax int
	// CostMax is like ItemsMax, but limits the total cost, in bytes. Default 128 MiB.
	CostMax int
}

// WithDefaults returns the configuration with its zero fields set to the defaults.
func (c Config) WithDefaults() Config {
	set := func(field *int, value int) {
		if *field == 0 {
			*field = value
		}
	}
	set(&c.Quantum, 16<<10)
	set(&c.TenantItemsMax, 16<<10)
	set(&c.TenantCostMax, 32<<20)
	set(&c.ItemsMax, 64<<10)
	set(&c.CostMax, 128<<20)
	return c
}

// A Queue holds items of type T, in a separate FIFO queue for each tenant K.
//
// F1: a tenant has a queue if and only if it has items. The queue is either in the active ring, or paused because the TakeIf
// callback rejected its next item.
//
// F2: in each round, an active queue may dequeue at least its weight times Quantum, whatever other tenants have queued. The
// costs that two backlogged tenants have dequeued, each divided by its weight, therefore differ by at most one item plus one
// quantum.
//
// F3: Fits limits both the number and the cost of each tenant's items. The exception is that an empty Queue accepts an item of
// any cost.
//
// F4: the platform, which is the tenant that stands for Flotilla's own work, is subject only to the per-tenant limits. Other
// tenants therefore cannot lock it out. Total usage is at most the overall limits plus the per-tenant limits.
type Queue[K comparable, T any] struct {
	cfg      Config
	platform K
	queues   map[K]*tenantQueue[K, T]
	// next is the queue to serve next in the active ring. It is nil if the ring is empty.
	next *tenantQueue[K, T]
	// paused is the head of the ring of paused queues, which is the queue that has been paused the longest.
	paused *tenantQueue[K, T]
	// spare keeps one empty tenantQueue for reuse. Without it, a client that sends one write at a time would cause an allocation
	// for every write, because its queue is removed whenever it becomes empty.
	spare *tenantQueue[K, T]
	// price is the function from SetPrice, or nil.
	price func(T) int
	items int
	cost  int
}

type tenantQueue[K comparable, T any] struct {
	key        K
	prev, next *tenantQueue[K, T]
	entries    []entry[T] // entries[head:] are the queued items
	head       int
	cost       int
	deficit    int
	weight     int
	// served is set once the queue has received its quantum for the current round.
	served bool
	paused bool
}

type entry[T any] struct {
	item T
	cost int
}

// New returns an empty queue. platform is the tenant that is exempt from the shared limits (F4).
func New[K comparable, T any](cfg Config, platform K) *Queue[K, T] {
	return &Queue[K, T]{cfg: cfg.WithDefaults(), platform: platform, queues: make(map[K]*tenantQueue[K, T])}
}

// Len returns the number of queued items.
func (q *Queue[K, T]) Len() int { return q.items }

// Push appends an item to its tenant's queue, or returns ErrTenantFull or ErrQueueFull. It also sets the tenant's weight. A
// weight of 0 keeps the current weight, which is initially 1. The item's cost must be positive.
func (q *Queue[K, T]) Push(key K, weight int, item T, cost int) error {
	l := q.queues[key]
	if err := q.checkCapacity(key, l, cost); err != nil {
		return err
	}
	if l == nil {
		l = q.join(key)
	}
	if weight > 0 {
		l.weight = min(weight, WeightMax)
	}
	l.entries = append(l.entries, entry[T]{item, cost})
	l.cost += cost
	q.items++
	q.cost += cost
	return nil
}

// PushFront returns an item that was taken to the front of its tenant's queue. The item was admitted before, so no limit applies.
func (q *Queue[K, T]) PushFront(key K, weight int, item T, cost int) {
	l := q.queues[key]
	if l == nil {
		l = q.join(key)
		l.weight = min(max(weight, 1), WeightMax)
	}
	if l.head == 0 { // make space for many items at once
		l.head = len(l.entries)/2 + 1
		l.entries = append(make([]entry[T], l.head, l.head+len(l.entries)), l.entries...)
	}
	l.head--
	l.entries[l.head] = entry[T]{item, cost}
	l.cost += cost
	q.items++
	q.cost += cost
}

// SetPrice sets a function that estimates what an item will cost once it is taken. If that is more than the cost that was passed to
// Push, it replaces that cost in F2 and in the limit of Take. It does not affect the capacity of the queue.
func (q *Queue[K, T]) SetPrice(price func(T) int) { q.price = price }

// checkCapacity returns an error if an item does not fit. l is nil if the tenant has nothing queued.
func (q *Queue[K, T]) checkCapacity(key K, l *tenantQueue[K, T], cost int) error {
	items, held, full := 0, 0, ErrQueueFull
	if l != nil {
		items, held, full = len(l.entries)-l.head, l.cost, ErrTenantFull
	}
	fits := q.items == 0
	if !fits && key == q.platform {
		fits = l == nil || items+1 <= q.cfg.TenantItemsMax && held+cost <= q.cfg.TenantCostMax
	} else if !fits {
		fits = Fits(items, 1, q.items, q.cfg.TenantItemsMax, q.cfg.ItemsMax) && Fits(held, cost, q.cost, q.cfg.TenantCostMax, q.cfg.CostMax)
	}
	if !fits {
		return full
	}
	return nil
}

// Take dequeues the next items and appends them to dst. It takes at most itemsMax items with a total cost of at most costMax,
// except that the first item may cost more.
func (q *Queue[K, T]) Take(dst []T, itemsMax, costMax int) []T {
	return q.TakeIf(dst, itemsMax, costMax, func(T) bool { return true })
}

// TakeIf is like Take, but calls the given predicate once for each item that is about to be dequeued. If the predicate returns
// false, the item stays queued, and its tenant's queue is paused until it is resumed. Other tenants' queues are still served.
func (q *Queue[K, T]) TakeIf(dst []T, itemsMax, costMax int, may func(T) bool) []T {
	taken := 0
	for first := true; q.next != nil && itemsMax > 0; {
		l := q.next
		if !l.served {
			l.deficit += l.weight * q.cfg.Quantum
			l.served = true
		}

		for l.head < len(l.entries) && itemsMax > 0 {
			e := &l.entries[l.head]
			price := e.cost
			if q.price != nil {
				price = max(price, q.price(e.item))
			}
			if price > l.deficit {
				break
			}
			if !first && taken+price > costMax {
				return dst
			}

			if !may(e.item) {
				q.pause(l)
				break
			}
			first = false
			dst = append(dst, e.item)
			taken += price
			itemsMax--
			l.deficit -= price
			q.drop(l, e)
		}

		switch {
		case l.head == len(l.entries):
			q.leave(l)
		case !l.paused && itemsMax > 0: // the queue has used up its allowance for this round, so serve the next queue
			l.served = false
			q.next = l.next
		}
	}
	return dst
}

// drop removes the entry at the head of a tenant's queue.
func (q *Queue[K, T]) drop(l *tenantQueue[K, T], e *entry[T]) {
	l.cost -= e.cost
	q.cost -= e.cost
	q.items--
	*e = entry[T]{} // clear the entry, so that the garbage collector can free the item
	l.head++
	if l.head >= 1024 && l.head*2 >= len(l.entries) {
		kept := copy(l.entries, l.entries[l.head:])
		clear(l.entries[kept:])
		l.entries, l.head = l.entries[:kept], 0
	}
}

// join creates a tenant's queue and adds it to the active ring, where it is served after all other queues.
func (q *Queue[K, T]) join(key K) *tenantQueue[K, T] {
	l := q.spare
	if l == nil {
		l = &tenantQueue[K, T]{}
	}
	q.spare = nil
	l.key, l.weight = key, 1
	q.queues[key] = l
	q.next = q.next.before(l)
	return l
}

// leave removes an empty queue from the ring. The unused part of its allowance (its deficit) is discarded, so an idle tenant
// cannot save up credit.
func (q *Queue[K, T]) leave(l *tenantQueue[K, T]) {
	delete(q.queues, l.key)
	q.next = q.next.without(l)
	entries := l.entries[:0]
	if cap(entries) > 4096 {
		entries = nil
	}
	*l = tenantQueue[K, T]{entries: entries}
	q.spare = l
}
