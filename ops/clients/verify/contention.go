package verify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// pausedTTL is the lease TTL of claims that are made through raw RPCs. It determines how long such a claim remains after its
	// caller has paused.
	pausedTTL = 2 * time.Second
	// clientTTL is the lease TTL of an SDK claim.
	clientTTL = 5 * time.Second
	// callsPerClaim is the approximate number of calls for one claim.
	callsPerClaim = 7
)

// contention runs callers that compete for locks or elections in a dedicated namespace, and records their
// history.
type contention struct {
	*workerPool
	kinds   []LineKind
	clients []*lineClient // each client tries a different node first
	// epoch selects the lock names that are currently in use. Switching to new names keeps the history of each lock short, and
	// therefore quick to check.
	epoch  atomic.Int64
	claims atomic.Int64 // the last claim number

	// The embedded workerPool's mu guards the following fields.
	history []porcupine.Operation
	waits   map[int]string // the lock name of each claim that is waiting, by claim number
	hurried map[string]int // the number of claims that used a short timeout, by lock name
}

// run starts the given number of callers per node, and returns once they have stopped and finished their work.
func (c *contention) run(ctx context.Context, callers int) {
	if err := c.claimFirst(ctx); err != nil {
		c.fail(err)
	}
	var calling sync.WaitGroup
	for id := range callers * len(c.spaces) {
		caller := &contender{
			contention: c, id: id, space: c.spaces[id%len(c.spaces)], client: c.clients[id%len(c.clients)],
			random: c.newRand(600 + id),
		}
		calling.Go(func() {
			for c.proceed(ctx, callsPerClaim) {
				if err := caller.contend(ctx); err != nil {
					c.fail(err)
					return
				}
				pacing.Sleep(ctx, time.Duration(caller.random.Int64N(int64(50*time.Millisecond))))
			}
		})
	}
	calling.Wait()
}

// claimFirst makes the first claim of the run, in a way that guarantees that its token is known. The comment on withGaps explains
// why that is needed.
func (c *contention) claimFirst(ctx context.Context) error {
	first := &contender{contention: c, space: c.spaces[0], client: c.clients[0]}
	for c.proceed(ctx, 1) {
		t, err := first.take(ctx, c.newClaim(c.kinds[0], false, "first"), heldTTL, 0)
		if err != nil {
			return err
		}
		if t != nil {
			return t.leave(ctx)
		}
	}
	return nil
}

// newClaim returns the input for a new claim on the lock or election with the given name. It does not make a call.
func (c *contention) newClaim(kind LineKind, alone bool, name string) lineInput {
	claim := int(c.claims.Add(1))
	return lineInput{kind: kind, claim: claim, alone: alone && kind == Shared, name: fmt.Sprintf("%s-%s", kind, name), value: 1000 * claim}
}

// mayHurry reports whether another claim on a name may use a short timeout. The caller of a claim that times out may never learn
// whether the claim was queued. Each such claim multiplies the checker's search space, so their number is limited.
func (c *contention) mayHurry(in lineInput) bool {
	const most = 4
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hurried[in.name]++
	return in.maySilence() && c.hurried[in.name] <= most
}

// contender is one of the callers.
type contender struct {
	*contention
	id     int
	space  *flotilla.Namespace
	client *lineClient
	random *rand.Rand
}

// record adds an operation to the history. The operation started at the given call time, and returned just now.
func (c *contender) record(in lineInput, act act, call int64, out lineOutput) {
	c.recordUntil(in, act, call, c.now(), out)
}

func (c *contender) recordUntil(in lineInput, act act, call, until int64, out lineOutput) {
	in.act = act
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history = append(c.history, porcupine.Operation{ClientId: c.id, Input: in, Call: call, Output: out, Return: until})
}

// contend makes a claim, holds it, and releases it.
func (c *contender) contend(ctx context.Context) error {
	in := c.newClaim(c.kinds[c.random.IntN(len(c.kinds))], c.random.IntN(3) == 0, strconv.FormatInt(c.epoch.Load(), 10))
	if c.random.IntN(4) == 0 {
		if err := c.look(ctx, in); err != nil {
			return err
		}
	}
	if c.random.IntN(3) == 0 {
		return c.byClient(ctx, in)
	}
	return c.byCalls(ctx, in)
}

// byCalls makes a claim through raw RPCs.
func (c *contender) byCalls(ctx context.Context, in lineInput) error {
	var timeout time.Duration
	if c.random.IntN(4) == 0 && c.mayHurry(in) {
		timeout = time.Duration(1 + c.random.Int64N(int64(time.Second)))
	}

	t, err := c.take(ctx, in, pausedTTL, timeout)
	if t == nil || err != nil {
		return err
	}

	long := waitMax
	switch {
	case t.where != waiting:
	case c.random.IntN(8) == 0: // simulate a crash while waiting
		t.lease.Release()
	case c.random.IntN(6) == 0: // time out early
		long = time.Duration(c.random.Int64N(int64(200 * time.Millisecond)))
	}
	if t.where == waiting && c.random.IntN(3) == 0 { // sometimes attempt a write without holding the lock
		if err := t.write(ctx, t.in, &flotilla.Fence{Lock: t.in.name, Token: t.token}); err != nil {
			return err
		}
	}

	if err := t.await(ctx, long); err != nil {
		return err
	}
	if t.where == holding {
		if err := t.work(ctx); err != nil {
			return err
		}
	}
	if t.where == holding && c.random.IntN(6) == 0 {
		if err := t.pause(ctx); err != nil {
			return err
		}
	}

	return t.leave(ctx)
}

// taken represents a claim that was made through raw RPCs. Each such claim has its own lease.
type taken struct {
	*contender
	in    lineInput
	token uint64
	where where
	lease *flotilla.Lease
	// ends is the earliest time at which the lease can expire.
	ends int64
}

// take makes a claim with a new lease. If the timeout is 0, it only enters the wait queue. Otherwise, it waits up to that long to
// acquire the lock. It returns nil if the claim did not succeed.
func (c *contender) take(ctx context.Context, in lineInput, ttl, timeout time.Duration) (*taken, error) {
	ends := c.now() + ttl.Nanoseconds()
	lease, err := c.space.Leases.Hold(ctx, ttl, nil)
	if err != nil {
		return nil, unexplained(err)
	}
	call := c.now()
	out, ok, err := c.client.join(ctx, in, lease.ID(), timeout)
	switch {
	case err != nil:
		return nil, err
	case !ok && timeout > 0:
		return nil, c.forget(ctx, in, call, lease)
	case !ok:
		lease.Release()
		return nil, nil
	case timeout > 0:
		c.record(in, joins, call, lineOutput{token: out.token})
		c.record(in, awaits, call, lineOutput{where: holding})
	default:
		c.record(in, joins, call, out)
	}
	return &taken{contender: c, in: in, token: out.token, where: out.where, lease: lease, ends: ends}, nil
}

// await waits, for at most the given duration, until the claim is granted or lost.
func (t *taken) await(ctx context.Context, long time.Duration) (err error) {
	t.mu.Lock()
	t.waits[t.in.claim] = t.in.name
	t.mu.Unlock()
	call := t.now()
	t.where, err = t.client.await(ctx, t.in, t.token, long)
	if err != nil {
		return err
	}
	t.record(t.in, awaits, call, lineOutput{where: t.where})
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.waits, t.in.claim)
	return nil
}

// work makes fenced writes as the holder. An election leader also changes its value.
func (t *taken) work(ctx context.Context) error {
	if t.random.IntN(4) == 0 {
		t.believe(t.in, t.lease.Lost())
	}
	for range 1 + t.random.IntN(3) {
		if err := t.write(ctx, t.in, &flotilla.Fence{Lock: t.in.name, Token: t.token}); err != nil {
			return err
		}
		if t.in.kind != Election {
			continue
		}
		t.in.value++
		call := t.now()
		done, err := t.client.proclaim(ctx, t.in, t.token)
		if err != nil {
			return err
		}
		t.record(t.in, proclaims, call, lineOutput{done: done})
	}
	return nil
}

// pause simulates a stalled holder. It stops renewing the lease and waits until the claim is lost. If other callers still use the
// lock, it also waits until one of them holds it. It then attempts a write with its stale token.
func (t *taken) pause(ctx context.Context) error {
	t.lease.Release()
	for epoch := t.epoch.Load(); ctx.Err() == nil; pacing.Sleep(ctx, 50*time.Millisecond) {
		t.pace(ctx, 1)
		call := t.now()
		out, err := t.read(ctx, t.in)
		if err := unexplained(err); err != nil {
			return err
		}
		if err != nil || slices.Contains(out.holders, t.token) {
			continue
		}
		if len(out.holders) > 0 || t.stopped.Load() || epoch != t.epoch.Load() {
			t.record(t.in, looks, call, out)
			break
		}
	}
	return t.write(ctx, t.in, &flotilla.Fence{Lock: t.in.name, Token: t.token})
}

// leave releases the claim. If the claim is already gone, its lease must have expired, so leave also records that expiry.
func (t *taken) leave(ctx context.Context) error {
	call := t.now()
	done, err := t.client.leave(ctx, t.in, t.token)
	if err != nil {
		return err
	}
	t.record(t.in, leaves, call, lineOutput{done: done})
	if !done {
		t.recordUntil(t.in, ends, t.ends, max(t.ends, t.now()), lineOutput{})
	}
	t.lease.Release()
	return nil
}

// believe records in the history that the caller believes it holds the claim at this moment. It first waits briefly, and records
// nothing if the SDK reports the loss of the claim in that time. It also records nothing if this process stalled during the wait,
// because the SDK may then have been too late to report a loss.
func (c *contender) believe(in lineInput, lost <-chan struct{}) {
	const little = 50 * time.Millisecond
	at := c.now()
	select {
	case <-lost:
	case <-time.After(little):
		if c.now()-at < 2*little.Nanoseconds() {
			c.recordUntil(in, awaits, at, at, lineOutput{where: holding})
		}
	}
}

// write makes a fenced write. An unknown outcome is ignored, because a write does not change the wait queue.
func (c *contender) write(ctx context.Context, in lineInput, fence *flotilla.Fence) error {
	call := c.now()
	_, err := c.space.KV.Put(ctx, in.name, []byte(strconv.Itoa(in.claim)), &flotilla.PutOptions{Fence: fence})
	switch stale := errors.Is(err, flotilla.ErrFencingTokenStale); {
	case err == nil, stale:
		c.record(in, writes, call, lineOutput{done: !stale})
		return nil
	default:
		return unexplained(err)
	}
}

// look records the current holders and waiters.
func (c *contender) look(ctx context.Context, in lineInput) error {
	call := c.now()
	out, err := c.read(ctx, in)
	if err == nil {
		c.record(in, looks, call, out)
	}
	return unexplained(err)
}

// read returns the state of a lock or election.
func (c *contender) read(ctx context.Context, in lineInput) (out lineOutput, err error) {
	if in.kind == Election {
		leader, err := c.space.Elections.Leader(ctx, in.name)
		if err != nil || leader.Token == 0 {
			return lineOutput{}, err
		}
		out.holders = []uint64{leader.Token}
		out.value, err = strconv.Atoi(string(leader.Value))
		return out, err
	}
	info, err := c.space.Locks.Get(ctx, in.name)
	if info != nil {
		out.holders, out.waiters = tokensOf(info.Holders), tokensOf(info.Waiters)
	}
	return out, err
}

func tokensOf(claims []flotilla.LockClaim) []uint64 {
	tokens := make([]uint64, len(claims))
	for i, c := range claims {
		tokens[i] = c.Token
	}
	return tokens
}

// unexplained returns nil for an error that a node fault could explain, and returns any other error unchanged.
func unexplained(err error) error {
	if err == nil || leaseOutage(err) {
		return nil
	}
	return err
}
