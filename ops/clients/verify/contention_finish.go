package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
)

// A Contention is a Part whose callers compete for locks or leadership.
type Contention struct {
	*Part
	// AskedAgain counts how often the waiters in the final handover had to repeat their request. The handover is a last test, in
	// which a lock passes through a queue of waiters (see handOver). The count is 0 if the nodes were healthy. It is valid once
	// the part has finished.
	AskedAgain int64
}

// StartContention starts the given number of callers per node, which compete for locks or elections of the given kinds. When
// testing locks, use a namespace that has no elections and no other lock users, because the checker relies on the tested locks
// getting consecutive fencing tokens (see identify).
func StartContention(ctx context.Context, s Stage, name string, callers int, kinds ...LineKind) *Contention {
	r := &contention{workerPool: s.workerPool(), kinds: kinds, waits: make(map[int]string), hurried: make(map[string]int)}
	client := &http.Client{
		Transport:     &http.Transport{TLSClientConfig: s.Target.cfg.TLS.Clone(), Proxy: http.ProxyFromEnvironment, MaxIdleConnsPerHost: 16, DialContext: s.Target.cfg.DialContext},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	context.AfterFunc(ctx, client.CloseIdleConnections)
	for node := range r.spaces {
		r.clients = append(r.clients, newLineClient(s.Target, client, node, s.Namespace))
	}

	c := &Contention{}
	c.Part = r.start(ctx, &Part{
		Name: name, needed: 30, unit: "calls", epoch: &r.epoch,
		run:   func(ctx context.Context) { r.run(ctx, callers) },
		count: func() int { return len(r.history) },
		stuck: func() string { return fmt.Sprintf("claims %v are still waiting", r.waits) },
		rest: func(ctx context.Context) error {
			before := r.awaits()
			err := r.handOverAll(ctx)
			c.AskedAgain = r.awaits() - before - int64(len(kinds)*r.waiters())
			return err
		},
		check: func(ctx context.Context, b Bounds, f *Finding) error {
			if err := linearize(ctx, lineModel(), identify(r.history), b, f); err != nil {
				return err
			}
			if refused := r.refused(); len(refused) < len(kinds) {
				return fmt.Errorf("fencing was not exercised for every kind of lock: rejected writes: %v", refused)
			}
			return nil
		},
		summary: func() string {
			refused := 0
			for _, n := range r.refused() {
				refused += n
			}
			return fmt.Sprintf("%d calls, %d writes with a stale token rejected", len(r.history), refused)
		},
		record: func(w io.Writer) { writeHistory(w, lineModel(), r.history) },
	})
	return c
}

// refused counts, for each kind of lock, the writes that were rejected because their fencing token was stale.
func (c *contention) refused() map[LineKind]int {
	refused := make(map[LineKind]int)
	for _, op := range c.history {
		if in := as[lineInput](op.Input); in.act == writes && !as[lineOutput](op.Output).done {
			refused[in.kind]++
		}
	}
	return refused
}

// handOverAll runs a final handover for each kind of lock.
func (c *contention) handOverAll(ctx context.Context) error {
	var work sync.WaitGroup
	errs := make([]error, len(c.kinds))
	for i, kind := range c.kinds {
		work.Go(func() {
			if err := c.handOver(ctx, kind); err != nil {
				errs[i] = fmt.Errorf("hand over (%s): %w", kind, err)
			}
		})
	}
	work.Wait()
	return errors.Join(errs...)
}

// waiters returns the number of claims that wait during a handover.
func (c *contention) waiters() int { return 2 * len(c.spaces) }

// awaits returns the total number of blocking calls that the clients have made.
func (c *contention) awaits() (n int64) {
	for _, client := range c.clients {
		n += client.awaits.Load()
	}
	return n
}

// handOver tests that a lock passes from one waiter to the next. One claim holds the lock while several others wait, each with a
// single blocking request. The holder then stops renewing its lease, and the waiters must acquire the lock in order. Finally, the
// first holder resumes, and tries to write with its stale token.
func (c *contention) handOver(ctx context.Context, kind LineKind) error {
	var line []*taken
	for ttl := pausedTTL; len(line) <= c.waiters(); {
		i := len(line)
		caller := &contender{contention: c, id: 100 + i, space: c.spaces[i%len(c.spaces)], client: c.clients[i%len(c.clients)]}
		one, err := caller.take(ctx, c.newClaim(kind, i > 0, "handed-over"), ttl, 0)
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if one != nil { // a nil result means that the lease expired before the claim was made, so the loop tries again
			line, ttl = append(line, one), heldTTL
		}
	}

	paused, errs := line[0], make(chan error, len(line))
	for _, one := range line[1:] {
		go func() {
			err := one.await(ctx, waitMax)
			if err == nil && one.where != holding {
				err = fmt.Errorf("claim %d lost its position in the wait queue", one.token)
			}
			if err == nil {
				err = one.leave(ctx)
			}
			errs <- err
		}()
	}

	paused.lease.Release()
	for range line[1:] {
		if err := <-errs; err != nil {
			return err
		}
	}

	if err := paused.pause(ctx); err != nil { // the paused holder resumes and writes with its stale token
		return err
	}
	return paused.leave(ctx)
}
