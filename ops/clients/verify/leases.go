package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	heldLeases = 5
	// heldTTL is longer than any injected fault, so a lease that is being renewed never expires.
	heldTTL = 90 * time.Second
	// endingTTLMax is the maximum TTL of unrenewed leases, in seconds.
	endingTTLMax = 6
)

// leases checks that renewed leases survive the run, and that unrenewed leases never expire before their
// TTL.
type leases struct {
	*workerPool
	held   []*flotilla.Lease
	ending []ending // guarded by mu
}

// An ending describes a lease that is left to expire, and the key that is attached to it.
type ending struct {
	key string
	ttl time.Duration
	// asked is the time at which the lease was requested. The lease was granted after that time, so it cannot expire until at
	// least one TTL later.
	asked time.Time
}

// String implements fmt.Stringer.
func (e ending) String() string {
	return fmt.Sprintf("%s %s %s", e.key, e.ttl, e.asked.Format(time.RFC3339Nano))
}

func (e ending) until() time.Time { return e.asked.Add(e.ttl) }

// StartLeases starts workers that grant leases and check when they expire.
func StartLeases(ctx context.Context, s Stage) *Part {
	l := &leases{workerPool: s.workerPool()}
	return l.start(ctx, &Part{
		Name: "leases", needed: 1, unit: "leases", run: l.run, rest: l.rest,
		count: func() int { return len(l.ending) },
		summary: func() string {
			return fmt.Sprintf("%d leases left to expire, %d kept alive", len(l.ending), len(l.held))
		},
		record: func(w io.Writer) { list(w, "unrenewed leases: key, TTL, request time", l.ending) },
	})
}

func (l *leases) run(ctx context.Context) {
	for len(l.held) < heldLeases && ctx.Err() == nil {
		i := len(l.held)
		lease, err := l.spaces[i%len(l.spaces)].Leases.Hold(ctx, heldTTL, nil)
		if err == nil {
			_, err = l.spaces[0].KV.Put(ctx, heldKey(i), nil, &flotilla.PutOptions{Lease: lease.ID()})
		}
		if err == nil {
			l.held = append(l.held, lease)
		} else if !leaseOutage(err) {
			l.fail(err)
			return
		}
	}
	var work sync.WaitGroup
	for i, space := range l.spaces {
		work.Go(func() { l.grant(ctx, space, i, l.newRand(400+i)) })
		work.Go(func() { l.look(ctx, space.KV) })
	}
	work.Wait()
}

func heldKey(i int) string { return fmt.Sprintf("held/%d", i) }

// grant repeatedly grants leases through one node, and attaches a key to each.
func (l *leases) grant(ctx context.Context, space *flotilla.Namespace, name int, random *rand.Rand) {
	for n := 0; l.proceed(ctx, 2); n++ {
		e := ending{
			key: fmt.Sprintf("ends/%d-%d", name, n), asked: time.Now(),
			ttl: time.Duration(1+random.IntN(endingTTLMax)) * time.Second,
		}
		lease, err := space.Leases.Grant(ctx, e.ttl, nil)
		if err == nil {
			_, err = space.KV.Put(ctx, e.key, nil, &flotilla.PutOptions{Lease: lease.ID})
		}
		switch {
		case err == nil:
			l.mu.Lock()
			l.ending = append(l.ending, e)
			l.mu.Unlock()
		case errors.Is(err, flotilla.ErrLeaseNotFound) && time.Now().Before(e.until()):
			l.fail(violated("the lease of %s expired %s early", e.key, time.Until(e.until())))
		case errors.Is(err, flotilla.ErrLeaseNotFound): // the lease legitimately expired before the put
		case !leaseOutage(err):
			l.fail(err)
		}
		pacing.Sleep(ctx, time.Duration(random.IntN(400))*time.Millisecond)
	}
}

// look repeatedly reads the keys through one node. A key that disappears before its lease's TTL has passed is a violation.
func (l *leases) look(ctx context.Context, kv *flotilla.KV) {
	for l.proceed(ctx, 1) {
		l.mu.Lock()
		known := l.ending
		l.mu.Unlock()
		left, err := endingKeys(ctx, kv)
		now := time.Now()
		switch {
		case err == nil:
		case leaseOutage(err):
			continue
		default:
			l.fail(err)
			return
		}
		for _, e := range known {
			if !left[e.key] && now.Before(e.until()) {
				l.fail(violated("%s was deleted %s before its lease was due to expire", e.key, e.until().Sub(now)))
			}
		}
		pacing.Sleep(ctx, 50*time.Millisecond)
	}
}

func endingKeys(ctx context.Context, kv *flotilla.KV) (map[string]bool, error) {
	left := make(map[string]bool)
	for found, err := range kv.Range(ctx, flotilla.Prefix("ends/"), &flotilla.RangeOptions{KeysOnly: true}) {
		if err != nil {
			return nil, err
		}
		left[found.Key] = true
	}
	return left, nil
}

// leaseOutage reports whether an error can be explained by a node fault, a rate limit, a full disk or the end of the run.
func leaseOutage(err error) bool {
	var answered *flotilla.Error
	if !errors.As(err, &answered) {
		return false
	}
	switch answered.Code {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return true
	default:
		return flotilla.OutcomeUnknown(err) || askedToWait(err)
	}
}

// askedToWait reports whether a call ran out of retries while it was being rejected by a rate limit or a full disk.
func askedToWait(err error) bool {
	answered, ok := errors.AsType[*flotilla.Error](err)
	return ok && answered.Code == connect.CodeResourceExhausted && answered.RetryAfter > 0
}

// rest waits until all unrenewed leases have expired, and then checks that the renewed leases still exist.
func (l *leases) rest(ctx context.Context) error {
	kv := l.spaces[0].KV
	for ; ; pacing.Sleep(ctx, 100*time.Millisecond) {
		left, err := endingKeys(ctx, kv)
		if err == nil && len(left) == 0 {
			break
		}
		if ctx.Err() != nil {
			return errors.Join(errors.New("unrenewed leases were never seen to expire"), err)
		}
	}
	for i, lease := range l.held {
		_, err := kv.Get(ctx, heldKey(i), nil)
		switch {
		case lease.Err() != nil:
			return fmt.Errorf("a lease could not be kept alive: %w", lease.Err())
		case errors.Is(err, flotilla.ErrKeyNotFound):
			return violated("%s was deleted although its lease is alive", heldKey(i))
		case err != nil:
			return err
		}
	}
	return nil
}
