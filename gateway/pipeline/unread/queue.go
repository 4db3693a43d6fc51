package unread

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/internal/scheduling/cork"
)

// Queue holds a stream's unsent responses and batches them into messages. It also counts pending operations, so
// that the stream can stop reading when there are too many. It is safe for concurrent use.
type Queue[T any] struct {
	bytesMax int64
	part     *Part

	mu sync.Mutex
	// changed is signaled when a response is ready or sent, when no operation is pending, and by Close and End.
	changed sync.Cond
	ready   []T
	sizes   []int // of the responses in ready
	load    Load  // except UnsentBytes
	// unsentBytes changes under mu, and is read without it.
	unsentBytes atomic.Int64
	sign        bool // a heartbeat is due
	full        bool // a response did not fit
	corks       int  // while it is positive, new responses do not wake the sender
	closed      bool
	ended       error
}

// Load describes a stream's pending work.
type Load struct {
	// Begun is the number of pending operations, and BegunBytes the size of their requests.
	Begun, BegunBytes int
	// Unsent is the number of unsent responses, and UnsentBytes their size.
	Unsent, UnsentBytes int
}

// NewQueue returns a queue for up to bytesMax bytes of responses. They also count toward part, if it is set.
func NewQueue[T any](bytesMax int, part *Part) *Queue[T] {
	q := &Queue[T]{bytesMax: int64(bytesMax), part: part}
	q.changed.L = &q.mu
	return q
}

// UnsentBytes returns the size of the unsent responses.
func (q *Queue[T]) UnsentBytes() int { return int(q.unsentBytes.Load()) }

// Wait blocks until fits returns true. It fails with the cause of ctx or the error passed to End.
func (q *Queue[T]) Wait(ctx context.Context, fits func(Load) bool) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ended == nil && fits(q.now()) {
		return nil
	}
	defer context.AfterFunc(ctx, q.wake)()
	for q.ended == nil && !fits(q.now()) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		q.changed.Wait()
	}
	return q.ended
}

// now needs mu.
func (q *Queue[T]) now() Load {
	load := q.load
	load.UnsentBytes = q.UnsentBytes()
	return load
}

func (q *Queue[T]) wake() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.changed.Broadcast()
}

// Begin counts new pending operations and the size of their requests.
func (q *Queue[T]) Begin(count, bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.load.Begun += count
	q.load.BegunBytes += bytes
}

// Add queues a response of the given size. It completes count pending operations, whose requests total bytes. It
// does not block: once the queue is full, this and all later calls return false. After End, it drops the response
// and returns true.
func (q *Queue[T]) Add(answer T, size, count, bytes int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.load.Begun -= count
	q.load.BegunBytes -= bytes
	if q.ended != nil {
		return true
	}
	q.full = q.full || !q.push(answer, size)
	if q.load.Begun == 0 {
		q.changed.Broadcast()
	}
	return !q.full
}

// Offer queues a response if it fits, which one of size 0 always does. Unlike with Add, a response that does not fit
// has no effect on later ones.
func (q *Queue[T]) Offer(response T, size int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.ended != nil || q.push(response, size)
}

// push requires mu.
func (q *Queue[T]) push(response T, size int) bool {
	if q.unsentBytes.Load()+int64(size) > q.bytesMax || q.part != nil && size > 0 && !q.part.Take(size) {
		return false
	}
	q.ready, q.sizes = append(q.ready, response), append(q.sizes, size)
	q.load.Unsent++
	q.unsentBytes.Add(int64(size))
	if len(q.ready) == 1 && q.corks == 0 {
		q.changed.Broadcast()
	}
	return true
}

// Cork lets the responses that are added until c is released share a message.
func (q *Queue[T]) Cork(c *cork.Cork) {
	if c.Add(q) {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.corks++
	}
}

// Uncork implements cork.Queue.
func (q *Queue[T]) Uncork() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.corks--; len(q.ready) > 0 {
		q.changed.Broadcast()
	}
}

// Sign makes Send send a heartbeat message, even if there are no responses.
func (q *Queue[T]) Sign() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sign = true
	q.changed.Broadcast()
}

// Close makes Send return once the queue is empty.
func (q *Queue[T]) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.changed.Broadcast()
}

// End drops unsent responses, and makes Wait and Send return err. Only the first call has an effect.
func (q *Queue[T]) End(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ended != nil {
		return
	}
	q.ended = err
	q.ready, q.sizes = nil, nil
	q.forget(q.load.Unsent, q.UnsentBytes())
}

// Send passes responses to send in order, until the queue is closed and empty, End is called, or send fails. A
// message has up to messageBytes bytes, or one larger response. send must not keep the slice.
func (q *Queue[T]) Send(messageBytes int, send func([]T) error) error {
	var answers []T
	var sizes []int
	for {
		var more bool
		var err error
		if answers, sizes, more, err = q.take(answers, sizes); err != nil || !more {
			return err
		}
		for start := 0; start == 0 || start < len(answers); {
			end, bytes := start, 0
			for end < len(answers) && (end == start || bytes+sizes[end] <= messageBytes) {
				bytes += sizes[end]
				end++
			}
			err := send(answers[start:end])
			q.sent(end-start, bytes)
			if err != nil {
				return err
			}
			if start = end; start == 0 {
				break // it was only a heartbeat
			}
		}
	}
}

// take waits for responses and dequeues them all. It reuses the slices of the previous call.
func (q *Queue[T]) take(answers []T, sizes []int) (_ []T, _ []int, more bool, _ error) {
	clear(answers)
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.ready) == 0 && !q.sign && !q.closed && q.ended == nil {
		q.changed.Wait()
	}
	if q.ended != nil {
		return nil, nil, false, q.ended
	}
	more = len(q.ready) > 0 || q.sign
	q.sign = false
	answers, q.ready = q.ready, answers[:0]
	sizes, q.sizes = q.sizes, sizes[:0]
	return answers, sizes, more, nil
}

func (q *Queue[T]) sent(count, bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ended == nil {
		q.forget(count, bytes)
	}
}

// forget subtracts responses from the unsent totals. It requires mu.
func (q *Queue[T]) forget(count, bytes int) {
	q.load.Unsent -= count
	q.unsentBytes.Add(-int64(bytes))
	if q.part != nil {
		q.part.GiveBack(bytes)
	}
	q.changed.Broadcast()
}
