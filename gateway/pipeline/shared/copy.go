package shared

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/tenancy"
)

// Sending one message costs far more than adding a change to it, so the more watchers a copy has, the longer it collects changes.
// With 1,000 watchers, it waits 20 ms for related changes, and notifies them at most every 100 ms.
const (
	gatherPerWatcher   = 20 * time.Microsecond
	gatherMax          = 50 * time.Millisecond
	intervalPerWatcher = 100 * time.Microsecond
	intervalMax        = time.Second
	// watchersAtOnce is the number of watchers up to which changes are not delayed at all.
	watchersAtOnce = 50
)

// bypassFor is how long a copy that did not fit stays unused. Reading it again for each caller would double their cost.
const bypassFor = 10 * time.Second

// A state is the content of a copy. It is not safe for concurrent use.
type state interface {
	// query returns the request that reads what has changed, and wait the request that waits for a change. large is true if the
	// response can be much larger than what any watcher asks for.
	query() (request proto.Message, large bool)
	wait() proto.Message
	// update applies the response to query. If complete is false, the query must be repeated.
	update(response proto.Message) (changed, complete bool)
	// clear forgets the content.
	clear()
	// bytes returns the approximate memory use of the content.
	bytes() int
	// ready reports whether a watcher that waits should get a response.
	ready(w *Watcher) bool
	// plan describes the response to a request.
	plan(request proto.Message) (plan, error)
}

// A sharedCopy is one service, or the documents that are watched together. It has a goroutine only while it has work.
// The lock order is mu, contentMu, Copies.mu.
type sharedCopy struct {
	copies *Copies
	owner  *tenantCopies
	tenant tenancy.TenantID
	key    key
	// users counts the watchers and the goroutine, and reserved is the copy's part of the response buffer. Copies.mu guards them.
	users, reserved int

	mu     sync.Mutex
	source Source
	// joining has the watchers that wait for the next read (C1), and watchers those that the last read covers. While a read runs,
	// the watchers that it will cover are in reading.
	joining, reading, watchers map[*Watcher]struct{}
	running                    bool
	cancelRead                 func()
	// armed is the pending wait at the leader, or nil.
	armed *leaderWait
	// round makes the goroutine notify all watchers. It is nil unless the state is known to have changed.
	round     *time.Timer
	roundDue  bool
	lastRound time.Time
	// waitFailed makes the goroutine send the watchers to the shard.
	waitFailed  bool
	bypassUntil time.Time

	contentMu sync.Mutex
	state     state
	// responses caches the responses for the current state, and cached is their size.
	responses map[responseKey]*Response
	cached    int
}

type leaderWait struct{ cancel func() }

func newCopy(copies *Copies, owner *tenantCopies, tenant tenancy.TenantID, k key, s state) *sharedCopy {
	return &sharedCopy{
		copies: copies, owner: owner, tenant: tenant, key: k, state: s,
		joining: make(map[*Watcher]struct{}), watchers: make(map[*Watcher]struct{}),
	}
}

// join adds a watcher, which takes over the caller's use of the copy.
func (c *sharedCopy) join(caller Caller) *Watcher {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.bypassUntil) {
		c.copies.leave(c)
		return nil
	}
	w := &Watcher{copy: c, request: caller.Request, waits: caller.Waits, wake: caller.Wake}
	c.joining[w], c.source = struct{}{}, caller.Source
	c.start()
	return w
}

// remove removes a watcher. After the last, the copy stops its wait and its read.
func (c *sharedCopy) remove(w *Watcher) {
	c.mu.Lock()
	delete(c.joining, w)
	delete(c.reading, w)
	delete(c.watchers, w)
	var armed *leaderWait
	if len(c.joining)+len(c.reading)+len(c.watchers) == 0 {
		armed = c.disarm()
		c.endRound()
		if c.cancelRead != nil {
			c.cancelRead()
		}
	}
	c.mu.Unlock()
	armed.stop()
	c.copies.leave(c)
}

// start makes sure that the goroutine runs. The caller holds mu, and the copy has a watcher.
func (c *sharedCopy) start() {
	if !c.running {
		c.running = true
		c.copies.use(c)
		go c.run()
	}
}

func (c *sharedCopy) run() {
	defer c.copies.leave(c)
	for c.step() {
	}
}

// step does the copy's next piece of work, and returns false if there is none.
func (c *sharedCopy) step() bool {
	ctx, cancel := context.WithCancel(context.Background()) //nolint:forbidigo // the work belongs to no single caller
	defer cancel()
	c.mu.Lock()
	source, due := c.source, c.roundDue
	switch {
	case c.waitFailed:
		c.waitFailed = false
		c.bypass()
	case len(c.joining) > 0 || due:
		c.reading, c.joining, c.cancelRead = c.joining, make(map[*Watcher]struct{}), cancel
		if due {
			c.endRound()
			c.lastRound = time.Now()
		}
		c.mu.Unlock()
		changed, err := c.refresh(ctx, source)
		c.mu.Lock()
		c.cancelRead = nil
		if err != nil {
			c.bypass()
		} else {
			c.notify(changed, due)
		}
	case c.armed == nil && c.round == nil && c.hasWaiter():
		c.arm(ctx, source)
	default:
		c.running = false
		c.mu.Unlock()
		return false
	}
	return true
}

func (c *sharedCopy) hasWaiter() bool {
	for w := range c.watchers {
		if w.waits {
			return true
		}
	}
	return false
}

// refresh brings the state up to date. Only the goroutine changes the state, so it is the same before and after the read.
func (c *sharedCopy) refresh(ctx context.Context, source Source) (changed bool, err error) {
	for complete := false; !complete && err == nil; {
		changed, complete, err = c.read(ctx, source)
	}
	return changed, err
}

// read runs the state's next query, and applies the response.
func (c *sharedCopy) read(ctx context.Context, source Source) (changed, complete bool, _ error) {
	c.contentMu.Lock()
	query, large := c.state.query()
	c.contentMu.Unlock()
	if large {
		select {
		case c.owner.largeReads <- struct{}{}:
			defer func() { <-c.owner.largeReads }()
		case <-ctx.Done():
			return false, false, context.Cause(ctx)
		}
	}
	response, err := source.Read(ctx, query)
	if err != nil {
		return false, false, err
	}
	changed, complete, fits := c.update(response)
	if !fits {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.bypassUntil = time.Now().Add(bypassFor)
		return false, false, ErrBypass
	}
	return changed, complete, nil
}

func (c *sharedCopy) update(response proto.Message) (changed, complete, fits bool) {
	c.contentMu.Lock()
	defer c.contentMu.Unlock()
	if changed, complete = c.state.update(response); changed {
		c.responses, c.cached = nil, 0
	}
	if fits = c.copies.resize(c, c.state.bytes()+c.cached); !fits {
		c.state.clear()
		c.responses, c.cached = nil, 0
		c.copies.resize(c, 0)
	}
	return changed, complete, fits
}

// notify wakes the watchers that a read has covered, and all others too if a round is due. It unlocks mu.
func (c *sharedCopy) notify(changed, due bool) {
	var stale *leaderWait
	if changed {
		// The wait compares with an older state, and would miss a change back to that state.
		if stale = c.disarm(); !due && len(c.watchers) > 0 {
			c.planRound()
		}
	}
	maps.Copy(c.watchers, c.reading)
	woken := c.reading
	if c.reading = nil; due {
		woken = c.watchers
	}
	list := slices.AppendSeq(make([]*Watcher, 0, len(woken)), maps.Keys(woken))
	c.mu.Unlock()
	stale.stop()
	for _, w := range list {
		w.wake(w)
	}
}

// bypass sends the watchers to the shard, except for those that have not been part of a read yet (C4). It unlocks mu.
func (c *sharedCopy) bypass() {
	maps.Copy(c.watchers, c.reading)
	left, armed := c.watchers, c.disarm()
	c.reading, c.watchers = nil, make(map[*Watcher]struct{})
	c.endRound()
	c.mu.Unlock()
	armed.stop()
	for w := range left {
		w.bypassed.Store(true)
		w.wake(w)
	}
}

// arm starts the wait at the leader. It unlocks mu.
func (c *sharedCopy) arm(ctx context.Context, source Source) {
	armed := &leaderWait{}
	c.armed = armed
	c.mu.Unlock()
	c.contentMu.Lock()
	request := c.state.wait()
	c.contentMu.Unlock()
	cancel := source.Await(ctx, request, func(err error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		switch {
		case c.armed != armed:
		case err != nil:
			c.armed, c.waitFailed = nil, true
			c.start()
		default:
			c.armed = nil
			c.planRound()
		}
	})
	c.mu.Lock()
	pending := c.armed == armed
	if pending {
		armed.cancel = cancel
	}
	c.mu.Unlock()
	if !pending {
		cancel()
	}
}

// disarm forgets the pending wait, which the caller must stop after unlocking mu.
func (c *sharedCopy) disarm() *leaderWait {
	armed := c.armed
	c.armed = nil
	return armed
}

func (w *leaderWait) stop() {
	if w != nil && w.cancel != nil {
		w.cancel()
	}
}

// planRound schedules the notification of all watchers. The caller holds mu, and the copy has a watcher.
func (c *sharedCopy) planRound() {
	if c.round != nil {
		return
	}
	var delay time.Duration
	if n := len(c.watchers); n > watchersAtOnce {
		gather, interval := min(time.Duration(n)*gatherPerWatcher, gatherMax), min(time.Duration(n)*intervalPerWatcher, intervalMax)
		delay = max(gather, interval-time.Since(c.lastRound))
	}
	var round *time.Timer
	round = time.AfterFunc(delay, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.round == round {
			c.roundDue = true
			c.start()
		}
	})
	c.round = round
}

func (c *sharedCopy) endRound() {
	if c.round != nil {
		c.round.Stop()
	}
	c.round, c.roundDue = nil, false
}
