package mirror

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// changesMax is the maximum number of keys in a transaction, and bytesMax is its approximate maximum size. Both etcd and
	// Flotilla accept transactions of this size.
	changesMax = 128
	bytesMax   = 1 << 20
	// aliveEveryMax is the longest interval between lease renewals. The interval is also at most a quarter of the shortest TTL.
	aliveEveryMax = 10 * time.Second
	// grantsMax limits the number of concurrent lease grants or lookups.
	grantsMax = 32
	// endedMax is the number of leases that are checked for expiry in the source in each renewal round.
	endedMax = 100
	// againMax is the maximum backoff between retries.
	againMax = 5 * time.Second
)

// Mirror continuously replicates keys and leases from one Store to another.
type Mirror struct {
	// From is the source, and To is the destination.
	From, To Store
	// Prefix restricts the mirror to the keys that start with it.
	Prefix string
	// Overwrite allows the mirror to change or delete keys that already exist in the destination.
	Overwrite bool
	// Compared, if set, is called with the number of keys compared so far. The count restarts at 1 for each comparison.
	Compared func(keys uint64)
	// Follows, if set, is called when the destination matches the source at the given revision, and the mirror starts to
	// replicate later changes.
	Follows func(revision uint64)
	// Trouble, if set, is called with each error after which the mirror retries.
	Trouble func(err error)

	mu sync.Mutex
	// leases holds the TTLs of the leases that were copied to the destination and are being renewed there, by ID.
	leases map[int64]time.Duration
	// granted wakes the renewal loop when a lease is added.
	granted chan struct{}
	// lost is true if the destination has lost a lease since the last comparison, and may therefore have lost keys too. When that
	// happens, the interrupt function is called to cancel the current operation.
	lost      bool
	interrupt context.CancelCauseFunc
}

// A FullError reports that the destination already has keys that the mirror would change or delete.
type FullError struct {
	// Key is the first conflicting key.
	Key string
}

func (e *FullError) Error() string {
	return fmt.Sprintf("nothing was changed: the key %q differs in the destination or exists only there, so the mirror would overwrite or delete it", e.Key)
}

// errStartOver means that the destination must be compared with the source again before replication can continue.
var errStartOver = errors.New("the source and destination must be compared again")

// Run replicates the source to the destination until ctx is done, and then performs a final sync to the source's current
// revision. It returns that revision and the number of keys. The final sync ignores ctx, and is retried for as long as its errors
// are transient.
func (m *Mirror) Run(ctx context.Context) (last Comparison, err error) {
	if err := m.check(ctx); err != nil {
		return last, err
	}

	m.leases, m.granted = make(map[int64]time.Duration), make(chan struct{}, 1)
	alive, end := context.WithCancel(context.WithoutCancel(ctx))
	var keeping sync.WaitGroup
	keeping.Go(func() { m.keepAlive(alive) })
	defer keeping.Wait()
	defer end()

	applied, pause := uint64(0), time.Duration(0)
	for ctx.Err() == nil {
		before := applied
		err := m.interruptible(ctx, func(ctx context.Context) error { return m.follow(ctx, &applied) })
		if errors.Is(err, errStartOver) || errors.Is(err, errCompacted) {
			applied = 0
			err = m.interruptible(ctx, func(ctx context.Context) (err error) {
				applied, err = m.align(ctx)
				return err
			})
			if err == nil {
				continue
			}
			applied = 0
		}
		if ctx.Err() != nil {
			break
		}
		if !passes(err) {
			return last, err
		}
		if applied != before {
			pause = 0
		}
		pause = m.hold(ctx, pause, err)
	}

	for ctx, pause := alive, time.Duration(0); ; pause = m.hold(ctx, pause, err) {
		err = m.interruptible(ctx, func(ctx context.Context) (err error) {
			last, err = m.settle(ctx)
			return err
		})
		if err == nil || !passes(err) {
			return last, err
		}
	}
}

// hold reports an error to the Trouble callback, and sleeps before the next retry. pause is the previous delay. hold increases
// the delay, up to againMax, and returns the new value.
func (m *Mirror) hold(ctx context.Context, pause time.Duration, err error) time.Duration {
	if m.Trouble != nil && !errors.Is(err, errStartOver) {
		m.Trouble(err)
	}
	const extra = 100 * time.Millisecond // the delays are 100 ms, 300 ms, 700 ms, and so on
	pause = extra + pacing.Backoff{Max: againMax - extra}.Next(pause)
	pacing.Sleep(ctx, pause) // the sleep ends early if ctx is done, which the caller checks
	return pause
}

// interruptible runs the given function. If the destination loses a lease in the meantime, it cancels the function's context and
// returns errStartOver.
func (m *Mirror) interruptible(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	m.mu.Lock()
	m.interrupt = cancel
	m.mu.Unlock()
	err := do(ctx)
	if errors.Is(context.Cause(ctx), errStartOver) {
		return errStartOver
	}
	return err
}

// check verifies that both sides are reachable. Unless Overwrite is set, it also verifies that the destination has no keys that
// the mirror would change or delete.
func (m *Mirror) check(ctx context.Context) error {
	revision, err := m.From.Revision(ctx, m.Prefix)
	if err != nil {
		return err
	}
	at, err := m.To.Revision(ctx, m.Prefix)
	if err != nil || m.Overwrite {
		return err
	}
	for _, err := range m.To.Range(ctx, m.Prefix, at, true) {
		if err != nil {
			return err
		}
		for d, err := range m.differences(ctx, revision, at, new(uint64)) {
			if err != nil {
				return err
			}
			if d.Has != nil {
				return &FullError{Key: d.Key()}
			}
		}
		return nil
	}
	return nil
}

// differences yields the keys that differ between the source and the destination, which are read at the two given revisions. It
// increments *keys for each source key.
func (m *Mirror) differences(ctx context.Context, from, to uint64, keys *uint64) iter.Seq2[Difference, error] {
	count := func() {
		if *keys++; m.Compared != nil {
			m.Compared(*keys)
		}
	}
	return func(yield func(Difference, error) bool) {
		for d, err := range differences(m.From.Range(ctx, m.Prefix, from, false), m.To.Range(ctx, m.Prefix, to, false), count) {
			if err == nil && m.same(ctx, d) {
				continue
			}
			if !yield(d, err) {
				return
			}
		}
	}
}

// same reports whether a key is equivalent on both sides. A key whose lease has already expired in the source is copied without a
// lease, so that difference is ignored.
func (m *Mirror) same(ctx context.Context, d Difference) bool {
	if d.same() {
		return true
	}
	if d.Want == nil || d.Has == nil || d.Has.Lease != 0 {
		return false
	}
	ttl, err := m.From.TTL(ctx, d.Want.Lease)
	want := *d.Want
	want.Lease = 0
	return err == nil && ttl == 0 && Difference{&want, d.Has}.same()
}

// align syncs the destination to the current revision of the source, and returns that revision.
func (m *Mirror) align(ctx context.Context) (revision uint64, err error) {
	if revision, err = m.begin(ctx); err == nil {
		_, _, err = m.write(ctx, revision)
	}
	return revision, err
}

// begin starts a sync. It reads the current revision of the source, copies the leases that are needed at that revision to the
// destination, and returns the revision.
func (m *Mirror) begin(ctx context.Context) (revision uint64, err error) {
	m.mu.Lock()
	m.lost = false
	m.mu.Unlock()
	if revision, err = m.From.Revision(ctx, m.Prefix); err != nil {
		return 0, err
	}
	return revision, m.takeLeases(ctx, revision)
}

// write makes the destination match the given revision of the source. It returns the number of source keys and the number of keys
// that it changed.
func (m *Mirror) write(ctx context.Context, revision uint64) (keys, changed uint64, err error) {
	at, err := m.To.Revision(ctx, m.Prefix)
	if err != nil {
		return 0, 0, err
	}
	t := transaction{Mirror: m}
	for d, err := range m.differences(ctx, revision, at, &keys) {
		if err != nil {
			return keys, changed, err
		}
		changed++
		change := &flotilla.Event{KV: d.Want}
		if d.Want == nil {
			change = &flotilla.Event{Deleted: true, KV: d.Has}
		}
		if err := t.add(ctx, change); err != nil {
			return keys, changed, err
		}
	}
	return keys, changed, t.flush(ctx)
}

// follow watches the source and applies every change after revision *applied, advancing *applied as it goes. It runs until an
// error occurs or ctx is done.
func (m *Mirror) follow(ctx context.Context, applied *uint64) error {
	m.mu.Lock()
	lost := m.lost
	m.mu.Unlock()
	if *applied == 0 || lost {
		return errStartOver
	}
	if m.Follows != nil {
		m.Follows(*applied)
	}
	t := transaction{Mirror: m, applied: applied}
	for events, err := range m.From.Watch(ctx, m.Prefix, *applied+1) {
		if err == nil {
			err = t.take(ctx, events)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// settleMax limits the number of passes of the final sync. If the sides still differ after that, another client must be writing
// to the destination.
const settleMax = 4

func (m *Mirror) settle(ctx context.Context) (c Comparison, err error) {
	if c.Revision, err = m.begin(ctx); err != nil {
		return c, err
	}
	for range settleMax {
		var changed uint64
		if c.Keys, changed, err = m.write(ctx, c.Revision); err != nil || changed == 0 {
			return c, err
		}
	}
	return c, errors.New("the source and destination differ: another client is writing to the destination")
}

// passes reports whether an error is transient, so that the operation should be retried.
func passes(err error) bool {
	if errors.Is(err, errStartOver) || errors.Is(err, errCompacted) {
		return true
	}
	code := status.Code(err)
	if answered, ok := errors.AsType[*flotilla.Error](err); ok {
		code = codes.Code(answered.Code) // Connect and gRPC codes have the same numeric values
	}
	switch code {
	case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Aborted, codes.Canceled,
		codes.Internal:
		// Internal counts as transient because a call fails with that code when a proxy resets its stream.
		return true
	default:
		return false
	}
}

// keepAlive periodically renews the copied leases in the destination, for as long as they exist in the source. While the source
// is unreachable, it renews all of them.
func (m *Mirror) keepAlive(ctx context.Context) {
	for renewed := time.Now(); ; {
		select {
		case <-m.granted: // recompute the interval, since the new lease may have the shortest TTL
		case <-time.After(time.Until(renewed.Add(m.aliveEvery()))):
			renewed = time.Now()
			if m.Prefix == "" {
				_ = m.takeLeases(ctx, 0) // ignore errors: an outage also makes the loop in Run fail, which reports it
			} else {
				m.letLeasesEnd(ctx)
			}
			if ids := m.keptLeases(); len(ids) > 0 {
				_ = m.checkLeases(m.To.KeepAlive(ctx, ids))
			}
		case <-ctx.Done():
			return
		}
	}
}

func (m *Mirror) aliveEvery() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	every := aliveEveryMax
	for _, ttl := range m.leases {
		every = min(every, ttl/4)
	}
	return every
}

// keptLeases returns the IDs of the leases that are being renewed, in random order.
func (m *Mirror) keptLeases() []int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Keys(m.leases))
}

// neededLeases returns the IDs of the source's leases that the destination needs at a revision. If the mirror has no prefix, all
// leases are needed, because clients may use a lease that has no keys. With a prefix, only the leases attached to keys under the
// prefix are needed. Leases that are attached later are copied on demand.
func (m *Mirror) neededLeases(ctx context.Context, revision uint64) (ids []int64, err error) {
	if m.Prefix == "" {
		ids, err = m.From.Leases(ctx)
		slices.Sort(ids)
		return ids, err
	}
	needed := make(map[int64]bool)
	for kv, err := range m.From.Range(ctx, m.Prefix, revision, true) {
		if err != nil {
			return nil, err
		}
		if kv.Lease != 0 {
			needed[kv.Lease] = true
		}
	}
	return slices.Sorted(maps.Keys(needed)), nil
}

// takeLeases grants the needed leases in the destination, and stops renewing all others. The other leases then expire on their
// own, and their keys are removed when the source's delete events are replicated.
func (m *Mirror) takeLeases(ctx context.Context, revision uint64) error {
	ids, err := m.neededLeases(ctx, revision)
	if err != nil {
		return err
	}
	granting, granted := errgroup.WithContext(ctx)
	granting.SetLimit(grantsMax)
	for _, id := range ids {
		granting.Go(func() error {
			_, err := m.lease(granted, id)
			return err
		})
	}
	if err := granting.Wait(); err != nil {
		return err
	}
	m.mu.Lock()
	maps.DeleteFunc(m.leases, func(id int64, _ time.Duration) bool {
		_, present := slices.BinarySearch(ids, id)
		return !present
	})
	m.mu.Unlock()
	return nil
}

// letLeasesEnd stops renewing leases that no longer exist in the source. Each call checks at most endedMax leases, because
// checking all of them could delay the next renewal too long.
func (m *Mirror) letLeasesEnd(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, m.aliveEvery()/2)
	defer cancel()
	var asking errgroup.Group
	asking.SetLimit(grantsMax)
	ids := m.keptLeases() // the order is random, so every lease is eventually checked
	for _, id := range ids[:min(len(ids), endedMax)] {
		asking.Go(func() error {
			m.mu.Lock()
			ttl, kept := m.leases[id]
			// Remove the lease before the lookup, and put it back if it still exists. Removing it afterwards could drop a lease
			// with the same ID that was granted again in the meantime.
			delete(m.leases, id)
			m.mu.Unlock()
			if there, err := m.From.TTL(ctx, id); kept && (err != nil || there > 0) {
				m.mu.Lock()
				m.leases[id] = ttl
				m.mu.Unlock()
			}
			return nil
		})
	}
	_ = asking.Wait()
}

// checkLeases turns errNoLease into errStartOver, and returns other errors unchanged. If the destination has lost one lease, it
// may have lost others and their keys too, so the mirror forgets all leases and starts over.
func (m *Mirror) checkLeases(err error) error {
	if !errors.Is(err, errNoLease) {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.leases)
	m.lost = true
	m.interrupt(errStartOver)
	return errStartOver
}

// lease ensures that a lease of the source also exists in the destination, and returns its ID. It returns 0 if the lease no
// longer exists in the source.
func (m *Mirror) lease(ctx context.Context, id int64) (int64, error) {
	m.mu.Lock()
	_, ok := m.leases[id]
	m.mu.Unlock()
	if ok || id == 0 {
		return id, nil
	}
	ttl, err := m.From.TTL(ctx, id)
	if err != nil || ttl == 0 {
		return 0, err
	}
	if err := m.To.Grant(ctx, id, ttl); err != nil {
		return 0, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leases[id] = ttl
	select {
	case m.granted <- struct{}{}:
	default: // a wakeup is already pending
	}
	return id, nil
}
