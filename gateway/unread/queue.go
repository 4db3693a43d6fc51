package unread

import (
	"context"
	"sync"
	"sync/atomic"
)

// A Queue holds the answers of one stream until they are sent, and groups them into
// messages. It also counts the operations that have no answer yet, so that a stream can
// stop reading while too many are in progress. Safe for concurrent use.
type Queue[T any] struct {
	bytesMax int64
	part     *Part

	mu sync.Mutex
	// changed is signaled when there is something to send, when something was sent, when
	// every operation has its answer, and when the queue is closed or ended.
	changed sync.Cond
	ready   []T
	sizes   []int // of the answers in ready
	load    Load  // but for UnsentBytes
	// unsentBytes changes under mu, and is read without it.
	unsentBytes atomic.Int64
	sign        bool // a message is due even without answers
	full        bool // an answer was refused
	closed      bool
	ended       error
}

// Load is what a stream has in progress.
type Load struct {
	// Begun is the number of operations without an answer, and BegunBytes the size of
	// their requests.
	Begun, BegunBytes int
	// Unsent is the number of answers that are not sent yet, and UnsentBytes their size.
	Unsent, UnsentBytes int
}

// NewQueue makes a queue that holds at most bytesMax bytes of answers. They also count
// against the tenant's part, unless it is nil.
func NewQueue[T any](bytesMax int, part *Part) *Queue[T] {
	q := &Queue[T]{bytesMax: int64(bytesMax), part: part}
	q.changed.L = &q.mu
	return q
}

// UnsentBytes is the size of the answers that are not sent yet.
func (q *Queue[T]) UnsentBytes() int { return int(q.unsentBytes.Load()) }

// Wait waits until fits returns true. It returns early with the cause of ctx when that
// ends, or with the error of End.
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

// Begin counts operations that will be answered, and the bytes of their requests.
func (q *Queue[T]) Begin(count, bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.load.Begun += count
	q.load.BegunBytes += bytes
}

// Add queues an answer of size bytes. It answers count of the operations that Begin counted;
// bytes is the size of their requests. Add does not block: it returns false if the queue is
// full, and then refuses all later answers too. After End it drops the answer and returns
// true.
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
	if len(q.ready) == 1 {
		q.changed.Broadcast()
	}
	return true
}

// Sign has Send send a message even if there are no answers, as a sign of life.
func (q *Queue[T]) Sign() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sign = true
	q.changed.Broadcast()
}

// Close lets Send return once every answer in the queue is sent.
func (q *Queue[T]) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.changed.Broadcast()
}

// End drops the answers that are not sent yet, and has Wait and Send return err. Only the
// first call counts.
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

// Send passes the answers to send, in order, until the queue is closed and empty, has ended,
// or send fails. One message has at most messageBytes bytes of answers, or a single larger
// answer. send must not keep the slice.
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
				break // there was no answer, only a sign of life
			}
		}
	}
}

// take waits until there is something to send and takes all of it. The queue reuses the
// slices of the previous call.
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

// forget subtracts answers from what is unsent. It needs mu.
func (q *Queue[T]) forget(count, bytes int) {
	q.load.Unsent -= count
	q.unsentBytes.Add(-int64(bytes))
	if q.part != nil {
		q.part.GiveBack(bytes)
	}
	q.changed.Broadcast()
}
