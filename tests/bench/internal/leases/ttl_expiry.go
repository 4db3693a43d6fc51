package leases

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// abandonedTTL is the TTL of the unrenewed locks that show whether mass key expiry delays lock expiry.
const abandonedTTL = time.Second

// massExpiryResult describes keys that all expire within a second.
type massExpiryResult struct {
	Keys int `json:"keys"`
	// Gone is the time from the first deadline until no key is left.
	Gone time.Duration `json:"gone_ns"`
	// IdleLate is how late a lock expires on an empty node. LongestLate is the longest such delay while the keys are expiring.
	IdleLate    time.Duration `json:"idle_late_ns"`
	LongestLate time.Duration `json:"longest_late_ns"`
	Locks       int           `json:"locks"`
}

// MeasureMassExpiry measures how fast a node deletes many keys that expire together, and whether that delays lock expiry
// (-ttl-expiry).
func (b *Scenario) MeasureMassExpiry(ctx context.Context) error {
	n, err := b.startStandardNode(ctx, "ttl-expiry")
	if err != nil {
		return err
	}
	defer n.Discard()
	r := &massExpiryResult{Keys: b.Opts.TTLExpiry}
	if r.IdleLate, err = n.abandonLock(ctx); err != nil {
		return err
	}
	deadline := time.Now().Add(b.Opts.TTLExpiryAfter)
	if err := b.fillWithTTL(ctx, n, r.Keys, func() time.Duration { return max(time.Until(deadline), time.Second) }); err != nil {
		return err
	}
	if time.Until(deadline) < time.Second {
		return errors.New("the keys were not written before their deadline: raise -ttl-expiry-after")
	}
	b.Progress.Say("wait %.0f s for the deadline", time.Until(deadline).Seconds())
	if err := harness.Wait(ctx, time.Until(deadline)-abandonedTTL/2); err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	gone := make(chan error, 1)
	go func() {
		err := n.awaitEmpty(ctx)
		r.Gone = time.Since(deadline)
		gone <- err
	}()
	for ; len(gone) == 0; r.Locks++ {
		late, err := n.abandonLock(ctx)
		if err != nil {
			return err
		}
		r.LongestLate = max(r.LongestLate, late)
	}
	if err := <-gone; err != nil {
		return err
	}
	b.report.MassExpiry = r
	fmt.Fprintf(b.Out, "\n%s keys that expire together are gone after %.1f s\n", harness.Thousands(float64(r.Keys)), r.Gone.Seconds())
	fmt.Fprintf(b.Out, "%d locks in their namespace outlast their TTL by at most %.2f s, and a lock on the empty node by %.2f s\n",
		r.Locks, r.LongestLate.Seconds(), r.IdleLate.Seconds())
	return nil
}

// abandonLock acquires a lock without renewing it, and returns how long it outlasts its TTL. It avoids the SDK's lock helper, which
// would renew the lock.
func (n *standardNode) abandonLock(ctx context.Context) (late time.Duration, err error) {
	lease, err := n.ns.Leases.Grant(ctx, abandonedTTL, nil)
	if err != nil {
		return 0, err
	}
	due := time.Now().Add(abandonedTTL)
	locks := flotillav1connect.NewLockServiceClient(http.DefaultClient, n.info.APIURL, harness.WithBearer(n.info.APIKey))
	if _, err := locks.AcquireLock(ctx, &flotillav1.AcquireLockRequest{Name: harness.OneLock, Lease: lease.ID}); err != nil {
		return 0, fmt.Errorf("acquire a lock: %w", err)
	}
	for pause := time.Until(due); ; pause = expiryPoll {
		if err := harness.Wait(ctx, pause); err != nil {
			return 0, err
		}
		if lock, err := n.ns.Locks.Get(ctx, harness.OneLock); err != nil || lock == nil {
			return time.Since(due), err
		}
	}
}

// awaitEmpty waits until no key is left. Each read starts at the key that the previous read found, so that it does not scan the
// deleted keys again.
func (n *standardNode) awaitEmpty(ctx context.Context) error {
	for first := harness.KeyName(0); first != ""; {
		if err := harness.Wait(ctx, 10*expiryPoll); err != nil {
			return err
		}
		rest := flotilla.KeyRange{Start: first}
		first = ""
		for kv, err := range n.ns.KV.Range(ctx, rest, &flotilla.RangeOptions{Limit: 1, KeysOnly: true}) {
			if err != nil {
				return err
			}
			first = kv.Key
		}
	}
	return nil
}
