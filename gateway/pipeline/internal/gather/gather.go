// Package gather batches items that arrive while others of the same kind are being processed. Batches grow with
// the load, and a single item never waits for a batch to fill.
package gather

import (
	"slices"
	"sync"
	"time"
)

// A Gatherer runs up to WorkersMax workers for each kind while items are pending. It keeps no state for
// idle kinds. Safe for concurrent use.
type Gatherer[K comparable, T any] struct {
	workersMax, itemsMax int
	slowAfter            time.Duration
	slowWorkersMax       int
	overlap              func(K) (interval time.Duration, workersMax int)

	mu     sync.Mutex
	queues map[K]*queue[T]
}

// queue holds one kind's pending items.
type queue[T any] struct {
	waiting []T
	workers int
	// began is when a worker last started or took items.
	began time.Time
	// scheduled is set while a timer is due to start an overlapping worker.
	scheduled bool
}

// New makes a gatherer whose workers take up to itemsMax at once.
func New[K comparable, T any](workersMax, itemsMax int) *Gatherer[K, T] {
	return &Gatherer[K, T]{workersMax: workersMax, itemsMax: itemsMax, queues: make(map[K]*queue[T])}
}

// WithSlowWorkers raises the limit to workersMax while every worker has been busy with its batch for slowAfter. It is for work
// that waits rather than computes, and must be called before Add.
func (g *Gatherer[K, T]) WithSlowWorkers(slowAfter time.Duration, workersMax int) *Gatherer[K, T] {
	g.slowAfter, g.slowWorkersMax = slowAfter, workersMax
	return g
}

// WithOverlap lets batches overlap while they wait for a slow network. If all workers of a kind are busy, the given function is
// asked for an interval and a higher limit. Pending items then get another worker as soon as the last batch is that old. An
// interval of 0 adds no worker. The function must not block, and WithOverlap must be called before Add.
func (g *Gatherer[K, T]) WithOverlap(overlap func(kind K) (interval time.Duration, workersMax int)) *Gatherer[K, T] {
	g.overlap = overlap
	return g
}

// Add queues items in order, to be batched with other pending items. A worker keeps the work function that
// started it, so work should be equivalent within a kind. Add does not block.
func (g *Gatherer[K, T]) Add(kind K, work func([]T), items ...T) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.queues[kind]
	if l == nil {
		l = &queue[T]{}
		g.queues[kind] = l
	}
	l.waiting = append(l.waiting, items...)
	if l.workers < g.workersMax || l.workers < g.slowWorkersMax && time.Since(l.began) >= g.slowAfter {
		g.startWorker(kind, l, work)
	} else if g.overlap != nil && !l.scheduled {
		g.startOverlapping(kind, l, work)
	}
}

// startWorker requires mu to be held.
func (g *Gatherer[K, T]) startWorker(kind K, l *queue[T], work func([]T)) {
	l.workers++
	l.began = time.Now()
	go func() {
		for taken := g.take(kind, l); len(taken) > 0; taken = g.take(kind, l) {
			work(taken)
		}
	}()
}

// startOverlapping starts an additional worker now or later, if the kind allows one. It requires mu to be held.
func (g *Gatherer[K, T]) startOverlapping(kind K, l *queue[T], work func([]T)) {
	interval, workersMax := g.overlap(kind)
	if interval == 0 || l.workers >= workersMax {
		return
	}
	early := interval - time.Since(l.began)
	if early <= 0 {
		g.startWorker(kind, l, work)
		return
	}
	l.scheduled = true
	time.AfterFunc(early, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if l.scheduled = false; len(l.waiting) > 0 {
			g.startOverlapping(kind, l, work)
		}
	})
}

// take returns pending items. A worker that gets none must exit.
func (g *Gatherer[K, T]) take(kind K, l *queue[T]) []T {
	g.mu.Lock()
	defer g.mu.Unlock()
	n := min(len(l.waiting), g.itemsMax)
	taken := slices.Clone(l.waiting[:n])
	l.waiting = slices.Delete(l.waiting, 0, n)
	if n > 0 {
		l.began = time.Now()
	} else if l.workers--; l.workers == 0 {
		delete(g.queues, kind)
	}
	return taken
}
