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

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// pausedTTL is how long a claim outlives a caller that is paused, made call by call.
	pausedTTL = 2 * time.Second
	// clientTTL is the same of one that the Go client has made.
	clientTTL = 5 * time.Second
	// callsOfTurn is about how many calls a claim takes.
	callsOfTurn = 7
)

// contention is callers that contend for names of some kinds, in a namespace that nobody else
// uses, and write down what they see.
type contention struct {
	*crew
	kinds   []LineKind
	clients []*lineClient // that begin with one node each
	// epoch counts through sets of names, so that the histories that the checker looks at stay short.
	epoch  atomic.Int64
	claims atomic.Int64 // the last that was made

	// What follows is guarded by mu.
	history []porcupine.Operation
	waits   map[int]string // the claims that wait for a lock
	hurried map[string]int // how many were in a hurry, by name
}

// run has so many callers at each node, and returns once they have been stopped and all that was
// begun has come to its end.
func (c *contention) run(ctx context.Context, callers int) {
	if err := c.claimFirst(ctx); err != nil {
		c.fail(err)
	}
	var calling sync.WaitGroup
	for id := range callers * len(c.spaces) {
		caller := &contender{
			contention: c, id: id, space: c.spaces[id%len(c.spaces)], client: c.clients[id%len(c.clients)],
			random: c.chance(600 + id),
		}
		calling.Go(func() {
			for c.goesOn(ctx, callsOfTurn) {
				if err := caller.turn(ctx); err != nil {
					c.fail(err)
					return
				}
				wait(ctx, time.Duration(caller.random.Int64N(int64(50*time.Millisecond))))
			}
		})
	}
	calling.Wait()
}

// claimFirst makes the first claim, whose token is surely told: see withGaps.
func (c *contention) claimFirst(ctx context.Context) error {
	first := &contender{contention: c, space: c.spaces[0], client: c.clients[0]}
	for c.goesOn(ctx, 1) {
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

// newClaim is a claim to a name of a kind.
func (c *contention) newClaim(kind LineKind, alone bool, name string) lineInput {
	claim := int(c.claims.Add(1))
	return lineInput{kind: kind, claim: claim, alone: alone && kind == Shared, name: fmt.Sprintf("%s-%s", kind, name), value: 1000 * claim}
}

// mayHurry is whether one more may give up who waits for a name. Whether it ever stood in line it may
// not learn, so each multiplies what the checker has to try.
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

// tell records what a claim did since a call, and what its caller was told now.
func (c *contender) tell(in lineInput, act act, call int64, out lineOutput) {
	c.tellUntil(in, act, call, c.now(), out)
}

func (c *contender) tellUntil(in lineInput, act act, call, until int64, out lineOutput) {
	in.act = act
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history = append(c.history, porcupine.Operation{ClientId: c.id, Input: in, Call: call, Output: out, Return: until})
}

// turn makes a claim, holds what it gets, and gives it back.
func (c *contender) turn(ctx context.Context) error {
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

// byCalls makes a claim call by call.
func (c *contender) byCalls(ctx context.Context, in lineInput) error {
	var patience time.Duration
	if c.random.IntN(4) == 0 && c.mayHurry(in) {
		patience = time.Duration(1 + c.random.Int64N(int64(time.Second)))
	}
	t, err := c.take(ctx, in, pausedTTL, patience)
	if t == nil || err != nil {
		return err
	}
	long := waitMax
	switch {
	case t.where != waiting:
	case c.random.IntN(8) == 0: // it dies in line
		t.lease.Release()
	case c.random.IntN(6) == 0: // it gives up soon
		long = time.Duration(c.random.Int64N(int64(200 * time.Millisecond)))
	}
	if t.where == waiting && c.random.IntN(3) == 0 { // it does not wait for its turn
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

// taken is a claim that was made call by call, on a lease of its own.
type taken struct {
	*contender
	in    lineInput
	token uint64
	where where
	lease *flotilla.Lease
	// ends is when the lease may end at the earliest.
	ends int64
}

// take joins a line, or waits for so long to hold. It returns nil if it has got neither.
func (c *contender) take(ctx context.Context, in lineInput, ttl, patience time.Duration) (*taken, error) {
	ends := c.now() + ttl.Nanoseconds()
	lease, err := c.space.Leases.Hold(ctx, ttl, nil)
	if err != nil {
		return nil, unexplained(err)
	}
	call := c.now()
	out, ok, err := c.client.join(ctx, in, lease.ID(), patience)
	switch {
	case err != nil:
		return nil, err
	case !ok && patience > 0:
		return nil, c.forget(ctx, in, call, lease)
	case !ok:
		lease.Release()
		return nil, nil
	case patience > 0:
		c.tell(in, joins, call, lineOutput{token: out.token})
		c.tell(in, awaits, call, lineOutput{where: holding})
	default:
		c.tell(in, joins, call, out)
	}
	return &taken{contender: c, in: in, token: out.token, where: out.where, lease: lease, ends: ends}, nil
}

// await waits for so long until the claim holds, or is gone.
func (t *taken) await(ctx context.Context, long time.Duration) (err error) {
	t.mu.Lock()
	t.waits[t.in.claim] = t.in.name
	t.mu.Unlock()
	call := t.now()
	t.where, err = t.client.await(ctx, t.in, t.token, long)
	if err != nil {
		return err
	}
	t.tell(t.in, awaits, call, lineOutput{where: t.where})
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.waits, t.in.claim)
	return nil
}

// work does what a holder does.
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
		t.tell(t.in, proclaims, call, lineOutput{done: done})
	}
	return nil
}

// pause stops the caller, with its renewals, until another one has what it held, if anybody still
// comes. It goes on as if nothing had happened.
func (t *taken) pause(ctx context.Context) error {
	t.lease.Release()
	for epoch := t.epoch.Load(); ctx.Err() == nil; wait(ctx, 50*time.Millisecond) {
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
			t.tell(t.in, looks, call, out)
			break
		}
	}
	return t.write(ctx, t.in, &flotilla.Fence{Lock: t.in.name, Token: t.token})
}

// leave gives the claim back. Who finds that it is gone knows that the lease has ended before.
func (t *taken) leave(ctx context.Context) error {
	call := t.now()
	done, err := t.client.leave(ctx, t.in, t.token)
	if err != nil {
		return err
	}
	t.tell(t.in, leaves, call, lineOutput{done: done})
	if !done {
		t.tellUntil(t.in, ends, t.ends, max(t.ends, t.now()), lineOutput{})
	}
	t.lease.Release()
	return nil
}

// believe notes that a holder was not told of a loss, if it was not: so it held at this moment. The Go
// client gets a little time to tell; if this process was held up meanwhile nothing is known.
func (c *contender) believe(in lineInput, lost <-chan struct{}) {
	const little = 50 * time.Millisecond
	at := c.now()
	select {
	case <-lost:
	case <-time.After(little):
		if c.now()-at < 2*little.Nanoseconds() {
			c.tellUntil(in, awaits, at, at, lineOutput{where: holding})
		}
	}
}

// write writes with a fence. An outcome that is not known says nothing, for the line is as before.
func (c *contender) write(ctx context.Context, in lineInput, fence *flotilla.Fence) error {
	call := c.now()
	_, err := c.space.KV.Put(ctx, in.name, []byte(strconv.Itoa(in.claim)), &flotilla.PutOptions{Fence: fence})
	switch stale := errors.Is(err, flotilla.ErrFencingTokenStale); {
	case err == nil, stale:
		c.tell(in, writes, call, lineOutput{done: !stale})
		return nil
	default:
		return unexplained(err)
	}
}

// look notes how a line is.
func (c *contender) look(ctx context.Context, in lineInput) error {
	call := c.now()
	out, err := c.read(ctx, in)
	if err == nil {
		c.tell(in, looks, call, out)
	}
	return unexplained(err)
}

// read reads a line, or who leads.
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

// unexplained is an error that nothing explains which the nodes suffer.
func unexplained(err error) error {
	if err == nil || leaseOutage(err) {
		return nil
	}
	return err
}
