package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// limited is the name of a queue with concurrency and rate limits. Its messages have unique keys, which block duplicates
	// until the message is acknowledged.
	limited             = "limited"
	limitedInFlight     = 4
	limitedGroup        = 2
	limitedPerSecond    = 50
	limitedKeys         = 5
	limitedVisibility   = 2 * time.Second
	limitedClockMistake = 200 * time.Millisecond
)

// limiting runs senders and workers on the limited queue, and records their history. Times are in nanoseconds since the start.
type limiting struct {
	*workerPool
	saw limitHistory
}

// limitHistory records what the senders and workers observed.
type limitHistory struct {
	sent []uniqueSent
	held []limitedHold
	// acks holds, for each message ID, the time at which the first attempt to acknowledge the message started. acked holds the
	// time at which an attempt succeeded.
	acks, acked map[uint64]int64
}

// uniqueSent records a send with a unique key for which a response arrived. If the send was a duplicate, id is the ID of the
// original message.
type uniqueSent struct {
	key         int
	id          uint64
	duplicate   bool
	begun, done int64
}

// limitedHold records one delivery of a message to a worker. The receive call started at the time asked, and returned at the time
// answered. The message was definitely in flight from answered until end.
type limitedHold struct {
	group                string
	asked, answered, end int64
}

// StartQueueLimits starts senders and workers on a queue with concurrency limits, a rate limit and unique keys.
func StartQueueLimits(ctx context.Context, s Stage) *Part {
	l := &limiting{workerPool: s.workerPool(), saw: limitHistory{acks: make(map[uint64]int64), acked: make(map[uint64]int64)}}
	return l.start(ctx, &Part{
		Name: "queue-limits", needed: 5, unit: "messages", run: l.run, summary: l.saw.String, check: plainly(l.saw.check),
		count: func() int { return len(l.saw.acked) },
		record: func(w io.Writer) {
			list(w, "messages sent", l.saw.sent)
			list(w, "deliveries", l.saw.held)
			fmt.Fprintf(w, "# start and end times of acknowledgments\n%v\n%v\n", l.saw.acks, l.saw.acked)
		},
	})
}

// run configures the queue, and runs the senders and workers until the part is stopped.
func (l *limiting) run(ctx context.Context) {
	l.setQueue(ctx, limited, flotilla.QueueSettings{InFlightMax: limitedInFlight, GroupInFlightMax: limitedGroup, DeliveriesPerSecond: limitedPerSecond})
	var all sync.WaitGroup
	for i := range 2 * len(l.spaces) {
		queue := l.spaces[i%len(l.spaces)].Queue(limited)
		all.Go(func() { l.send(ctx, queue, l.newRand(200+i)) })
	}
	for i := range 3 * len(l.spaces) {
		queue := l.spaces[i%len(l.spaces)].Queue(limited)
		all.Go(func() {
			random := l.newRand(300 + i)
			for l.proceed(ctx, 2) {
				l.work(ctx, queue, random)
			}
		})
	}
	all.Wait()
}

func (l *limiting) send(ctx context.Context, to *flotilla.Queue, random *rand.Rand) {
	for l.proceed(ctx, 1) {
		key := random.IntN(limitedKeys)
		begun := l.now()
		sent, err := to.Send(ctx, nil, &flotilla.SendOptions{
			Group: strconv.Itoa(key % 2), UniqueKey: strconv.Itoa(key), UniqueUntil: flotilla.UntilDone,
		})
		if err != nil && !isTransient(err) {
			l.fail(fmt.Errorf("send a unique message: %w", err))
		}
		if err == nil {
			l.mu.Lock()
			l.saw.sent = append(l.saw.sent, uniqueSent{key, sent.ID, sent.Duplicate, begun, l.now()})
			l.mu.Unlock()
		}
		pacing.Sleep(ctx, time.Duration(random.IntN(30))*time.Millisecond)
	}
}

func (l *limiting) work(ctx context.Context, from *flotilla.Queue, random *rand.Rand) {
	got, asked, answered := l.receive(ctx, from, 1+random.IntN(3), limitedVisibility)
	for _, m := range got {
		pacing.Sleep(ctx, time.Duration(random.IntN(20))*time.Millisecond)

		hold := limitedHold{m.Group, asked, answered, min(l.now(), asked+(limitedVisibility-limitedClockMistake).Nanoseconds())}
		act := random.IntN(30)
		l.mu.Lock()
		l.saw.held = append(l.saw.held, hold)
		if _, before := l.saw.acks[m.ID]; !before && act > 1 {
			l.saw.acks[m.ID] = l.now()
		}
		l.mu.Unlock()

		var err error
		switch act {
		case 0: // simulate a worker that crashes
			continue
		case 1:
			err = m.Nack(ctx, 0)
		default:
			if err = m.Ack(ctx); err == nil {
				l.mu.Lock()
				l.saw.acked[m.ID] = l.now()
				l.mu.Unlock()
			}
		}
		if err != nil && !isTransient(err) && !errors.Is(err, flotilla.ErrReceiptStale) {
			l.fail(fmt.Errorf("ack or nack in the limited queue: %w", err))
		}
	}
}

// check returns an error if the history violates a concurrency limit, the rate limit or the uniqueness of keys.
func (h *limitHistory) check() error {
	return errors.Join(h.checkInFlight(limitedInFlight, func(limitedHold) bool { return true }),
		h.checkInFlight(limitedGroup, func(hold limitedHold) bool { return hold.group == "0" }),
		h.checkInFlight(limitedGroup, func(hold limitedHold) bool { return hold.group == "1" }),
		h.checkRate(), h.checkUnique())
}

func (h *limitHistory) checkInFlight(most int, counts func(limitedHold) bool) error {
	type change struct {
		at int64
		by int
	}
	var changes []change
	for _, hold := range h.held {
		if counts(hold) && hold.answered < hold.end {
			changes = append(changes, change{hold.answered, 1}, change{hold.end, -1})
		}
	}
	slices.SortFunc(changes, func(a, b change) int { // at equal times, ends sort before starts
		if a.at != b.at {
			return int(min(max(a.at-b.at, -1), 1))
		}
		return a.by - b.by
	})
	now := 0
	for _, c := range changes {
		if now += c.by; now > most {
			return fmt.Errorf("%d messages were in flight at %v, but the limit is %d", now, time.Duration(c.at), most)
		}
	}
	return nil
}

// checkRate checks the rate limit in every window that starts with a receive request. It counts only the deliveries that
// definitely happened within the window.
func (h *limitHistory) checkRate() error {
	held := slices.SortedFunc(slices.Values(h.held), func(a, b limitedHold) int { return int(min(max(a.answered-b.answered, -1), 1)) })
	for _, first := range held {
		count := 0
		for _, hold := range held {
			if hold.asked < first.asked {
				continue
			}
			count++
			span := time.Duration(hold.answered-first.asked) + limitedClockMistake
			if most := limitedPerSecond * (1 + span.Seconds()); float64(count) > most {
				return fmt.Errorf("there were %d deliveries in %v, but the limit is %.0f", count, span, most)
			}
		}
	}
	return nil
}

func (h *limitHistory) checkUnique() error {
	for _, first := range h.sent {
		if first.duplicate {
			if over, done := h.acked[first.id]; done && over < first.begun {
				return fmt.Errorf("message %d still blocked a duplicate after it was acknowledged", first.id)
			}
			continue
		}
		end, ok := h.acks[first.id]
		if !ok {
			end = math.MaxInt64
		}
		for _, next := range h.sent {
			if !next.duplicate && next.key == first.key && next.id != first.id && next.begun > first.done && next.done < end {
				return fmt.Errorf("messages %d and %d were queued at once with the unique key %d", first.id, next.id, first.key)
			}
		}
	}
	return nil
}

// String summarizes how many messages were sent and delivered, so that a reader notices if the run did nothing.
func (h *limitHistory) String() string {
	duplicates := 0
	for _, sent := range h.sent {
		if sent.duplicate {
			duplicates++
		}
	}
	return fmt.Sprintf("%d unique messages sent, %d deduplicated, %d deliveries within limits", len(h.sent)-duplicates, duplicates, len(h.held))
}
