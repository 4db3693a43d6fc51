package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// queued is the name of the FIFO queue under test, and deadLetters is the name of its dead-letter queue.
	queued      = "work"
	deadLetters = "work/dead"
	// queueGroups is the number of message groups. Each has its own producer.
	queueGroups = 6
	// queueDeliveries is the number of deliveries after which a message is dead-lettered.
	queueDeliveries = 3
	queueVisibility = 2 * time.Second
	// groupBacklogMax limits how far a producer runs ahead of the consumers, so that the time to drain the queue does not
	// grow with the length of the run.
	groupBacklogMax = 100
)

// queueing runs producers and consumers on one queue, and records their history. Times are in nanoseconds since the start.
type queueing struct {
	*workerPool
	saw queueHistory
	// delivered holds the sequence number of the last delivered message of each group.
	delivered [queueGroups]atomic.Int64
}

// queueHistory records what the producers and consumers observed.
type queueHistory struct {
	// sent is the number of messages sent in each group. Messages are numbered in the order in which they were sent.
	sent       [queueGroups]int
	deliveries []queueDelivery
	settled    []queueSettled
	// dead holds the bodies of the dead letters, and deadCounted is the dead-letter count that the queue reported.
	dead        []string
	deadCounted uint64
}

// queueDelivery is a received message. asked and answered are the times at which the receive call started and returned.
type queueDelivery struct {
	body            string
	deliveries      int
	asked, answered int64
}

// queueSettled records an ack, a nack or a visibility extension of a delivery.
type queueSettled struct {
	delivery    int // an index into queueHistory.deliveries
	ack         bool
	begun, done int64
	// known is false if no response arrived. refused is true if the call was rejected because the receipt was stale.
	known, refused bool
}

// StartQueue starts producers and consumers on a FIFO queue, which preserves the order within each message group.
func StartQueue(ctx context.Context, s Stage) *Part {
	q := &queueing{workerPool: s.workerPool()}
	return q.start(ctx, &Part{
		Name: "queues", needed: 51, unit: "deliveries", run: q.run, rest: q.drain, summary: q.saw.String, check: plainly(q.saw.check),
		count: func() int { return len(q.saw.deliveries) },
		record: func(w io.Writer) {
			list(w, "messages sent, by group", q.saw.sent[:])
			list(w, "deliveries", q.saw.deliveries)
			list(w, "acks and nacks", q.saw.settled)
			list(w, "dead letters", q.saw.dead)
		},
	})
}

// run configures the queue, and runs the producers and consumers until the part is stopped.
func (q *queueing) run(ctx context.Context) {
	q.setQueue(ctx, queued, flotilla.QueueSettings{FIFO: true, DeliveriesMax: queueDeliveries, DeadLetterQueue: deadLetters, DedupWindow: time.Hour})
	var all sync.WaitGroup
	for group := range queueGroups {
		all.Go(func() { q.produce(ctx, group) })
	}
	for i := range 4 * len(q.spaces) {
		all.Go(func() {
			random := q.newRand(i)
			for q.proceed(ctx, 3) {
				q.consume(ctx, q.spaces[i%len(q.spaces)].Queue(queued), random, false)
			}
		})
	}
	all.Wait()
}

// produce sends the messages of one group sequentially. It retries a send whose outcome is unknown, and relies on the
// deduplication ID to prevent a duplicate.
func (q *queueing) produce(ctx context.Context, group int) {
	to := q.spaces[group%len(q.spaces)].Queue(queued)
	random := q.newRand(100 + group)
	for n := 0; q.proceed(ctx, 1); n++ {
		for int64(n)-q.delivered[group].Load() > groupBacklogMax && q.proceed(ctx, 0) {
			pacing.Sleep(ctx, 100*time.Millisecond)
		}

		body := fmt.Sprintf("%d/%d", group, n)
		opts := &flotilla.SendOptions{Group: strconv.Itoa(group), DedupID: body}
		var first *flotilla.SendResult
		for first == nil && ctx.Err() == nil {
			sent, err := to.Send(ctx, []byte(body), opts)
			if err != nil && !isTransient(err) {
				q.fail(fmt.Errorf("send %s: %w", body, err))
				return
			}
			first = sent
		}

		if random.IntN(5) == 0 {
			again, err := to.Send(ctx, []byte(body), opts)
			if err == nil && first != nil && (!again.Duplicate || again.ID != first.ID) {
				q.fail(violated("%s was sent twice, as %+v and %+v", body, first, again))
				return
			}
		}

		if first != nil {
			q.mu.Lock()
			q.saw.sent[group] = n + 1
			q.mu.Unlock()
		}
		pacing.Sleep(ctx, time.Duration(random.IntN(200))*time.Millisecond)
	}
}

// consume receives a batch of messages. If well is true, it acknowledges them all. Otherwise, it also drops, delays, nacks or
// extends some of them at random.
func (q *queueing) consume(ctx context.Context, from *flotilla.Queue, random *rand.Rand, well bool) {
	got, asked, answered := q.receive(ctx, from, 1+random.IntN(4), queueVisibility)
	for _, m := range got {
		q.mu.Lock()
		place := len(q.saw.deliveries)
		q.saw.deliveries = append(q.saw.deliveries, queueDelivery{string(m.Body), m.Deliveries, asked, answered})
		q.mu.Unlock()
		var group, n uint
		// A body in any other format is ignored here, and left to queueHistory.check.
		if _, err := fmt.Sscanf(string(m.Body), "%d/%d", &group, &n); err == nil && group < queueGroups {
			q.delivered[group].Store(int64(n))
		}

		act := random.IntN(20)
		switch {
		case well: // always acknowledge
		case act == 0: // simulate a consumer that crashes
			continue
		case act == 1: // simulate a consumer that pauses until after redelivery
			pacing.Sleep(ctx, queueVisibility+queueVisibility/2)
		case act < 4:
			q.settle(place, false, func() error { return m.Nack(ctx, time.Duration(random.IntN(2))*100*time.Millisecond) })
			continue
		case act < 8:
			q.settle(place, false, func() error { return m.Extend(ctx, queueVisibility) })
		}
		q.settle(place, true, func() error { return m.Ack(ctx) })
	}
}

func (q *queueing) settle(delivery int, ack bool, do func() error) {
	s := queueSettled{delivery: delivery, ack: ack, begun: q.now()}
	err := do()
	s.done, s.refused = q.now(), errors.Is(err, flotilla.ErrReceiptStale)
	s.known = err == nil || s.refused
	if !s.known && !isTransient(err) {
		q.fail(fmt.Errorf("ack or nack a message: %w", err))
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.saw.settled = append(q.saw.settled, s)
}

// drain consumes the remaining messages, and then records the dead letters.
func (q *queueing) drain(ctx context.Context) error {
	consumers, end := context.WithCancel(ctx)
	defer end()
	var all sync.WaitGroup
	for i := range 4 * len(q.spaces) {
		all.Go(func() {
			random := q.newRand(1000 + i)
			for consumers.Err() == nil && q.failure() == nil {
				q.consume(consumers, q.spaces[i%len(q.spaces)].Queue(queued), random, true)
			}
		})
	}

	err := q.watchDrain(ctx)
	end()
	all.Wait()
	if err = errors.Join(err, q.failure()); err != nil {
		return err
	}

	dead := q.spaces[0].Queue(deadLetters)
	for {
		got, err := dead.TryReceive(ctx, &flotilla.ReceiveOptions{Max: 100, Visibility: time.Hour})
		if err != nil || len(got) == 0 {
			return err
		}
		for _, m := range got {
			if m.DeadFrom != queued {
				return violated("the dead letter %s comes from %q", m.Body, m.DeadFrom)
			}
			q.saw.dead = append(q.saw.dead, string(m.Body))
		}
	}
}

// watchDrain returns once the queue is empty.
func (q *queueing) watchDrain(ctx context.Context) error {
	for ; q.failure() == nil; pacing.Sleep(ctx, 100*time.Millisecond) {
		info, err := q.spaces[0].Queue(queued).Info(ctx)
		if err != nil {
			return fmt.Errorf("the queue was never seen empty: %w", err)
		}
		if info.Ready+info.InFlight+info.Delayed == 0 {
			q.saw.deadCounted = info.DeadLettered
			return nil
		}
	}
	return nil
}

// check returns an error if a message was lost, processed by two consumers at once, or delivered out of order.
func (h *queueHistory) check() error {
	byBody := make(map[string][]int)
	for i, d := range h.deliveries {
		byBody[d.body] = append(byBody[d.body], i)
	}

	dead := make(map[string]bool)
	for _, body := range h.dead {
		if dead[body] {
			return fmt.Errorf("%s was dead-lettered twice", body)
		}
		dead[body] = true
	}
	if uint64(len(h.dead)) != h.deadCounted {
		return fmt.Errorf("there are %d dead letters, but %d were counted", len(h.dead), h.deadCounted)
	}

	settled := make(map[int][]queueSettled)
	for _, s := range h.settled {
		settled[s.delivery] = append(settled[s.delivery], s)
	}

	for group, count := range h.sent {
		over := int64(0) // the earliest time at which all previous messages can have finished
		for n := range count {
			body := fmt.Sprintf("%d/%d", group, n)
			end, err := h.checkMessage(body, byBody[body], settled, dead[body])
			if err != nil {
				return err
			}
			for _, i := range byBody[body] {
				if h.deliveries[i].answered < over {
					ahead := fmt.Sprintf("%d/%d", group, n-1)
					return fmt.Errorf("%s was received at %v, but the message ahead of it cannot have finished before %v\n%s%s",
						body, time.Duration(h.deliveries[i].answered), time.Duration(over), h.story(ahead), h.story(body))
				}
			}
			over = max(over, end)
		}
	}
	return nil
}

// story formats the history of a message, with one line for each delivery and for each action on it.
func (h *queueHistory) story(body string) string {
	var s strings.Builder
	fmt.Fprintf(&s, "%s: dead letter: %t\n", body, slices.Contains(h.dead, body))
	for i, d := range h.deliveries {
		if d.body != body {
			continue
		}
		fmt.Fprintf(&s, "  delivery %d: requested at %v, received at %v\n", d.deliveries, time.Duration(d.asked), time.Duration(d.answered))
		for _, did := range h.settled {
			if did.delivery == i {
				fmt.Fprintf(&s, "    from %v to %v: acknowledged: %t, outcome known: %t, rejected: %t\n",
					time.Duration(did.begun), time.Duration(did.done), did.ack, did.known, did.refused)
			}
		}
	}
	return s.String()
}

// checkMessage checks one message. It returns the earliest time at which the message can have been acknowledged or dead-lettered.
func (h *queueHistory) checkMessage(body string, deliveries []int, settled map[int][]queueSettled, dead bool) (over int64, err error) {
	slices.SortFunc(deliveries, func(a, b int) int { return cmp.Compare(h.deliveries[a].deliveries, h.deliveries[b].deliveries) })
	acked, maybe := 0, false
	if over = math.MaxInt64; dead {
		// A message is dead-lettered some time after its last delivery was requested. The response to that request may have been
		// late or lost, so only the request times (below) give a lower bound.
		over = 0
	}

	for place, i := range deliveries {
		d := h.deliveries[i]
		if d.deliveries > queueDeliveries || place > 0 && d.deliveries == h.deliveries[deliveries[place-1]].deliveries {
			return 0, fmt.Errorf("%s has delivery count %d after %d earlier deliveries", body, d.deliveries, place)
		}
		next := int64(math.MaxInt64) // the time by which the message had definitely been redelivered
		for _, later := range deliveries[place+1:] {
			next = min(next, h.deliveries[later].answered)
		}
		for _, s := range settled[i] {
			if s.known && !s.refused && s.begun > next {
				return 0, fmt.Errorf("two consumers had a valid receipt for %s at once", body)
			}
			if s.ack && !s.refused {
				if !dead {
					over = min(over, s.begun)
				}
				maybe = maybe || !s.known
				if s.known {
					acked++
				}
			}
		}
		if dead {
			over = max(over, d.asked)
		}
	}

	switch {
	case acked > 1 || acked == 1 && dead:
		return 0, fmt.Errorf("%s was acknowledged %d times (dead letter: %t)", body, acked, dead)
	case acked == 0 && !dead && !maybe:
		return 0, fmt.Errorf("%s is lost: it was delivered %d times and never acknowledged", body, len(deliveries))
	}
	return over, nil
}

// String summarizes how many messages were sent and delivered, so that a reader notices if the run did nothing.
func (h *queueHistory) String() string {
	sent := 0
	for _, n := range h.sent {
		sent += n
	}
	refused := 0
	for _, s := range h.settled {
		if s.refused {
			refused++
		}
	}
	return fmt.Sprintf("%d messages sent, %d deliveries, %d stale receipts, %d dead letters", sent, len(h.deliveries), refused, len(h.dead))
}
