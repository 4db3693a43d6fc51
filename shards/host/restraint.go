package host

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// Commands up to smallWriteBytes are slowed separately, so that a tenant's large writes cannot starve its heartbeats.
	smallWriteBytes = 4 << 10
	// slowedDebtMax limits the wait that a single write can cause, in case the rate is raised again.
	slowedDebtMax = 2 * time.Minute
	// Deletions write their keys and their responses, so they are slowed too. They must be able to end a restraint, so they get at
	// least deletionRateMin bytes per second, after a burst of deletionBurstBytes.
	deletionRateMin    = 128 << 10
	deletionBurstBytes = 16 << 20
)

// A Restraint limits the writes of a tenant that has reached one of its totals, or that fills a disk. It never affects renewals,
// releases or compactions, and only slows deletions.
type Restraint struct {
	// NoGrowth rejects the writes that add data, and NoLeases those that add leases. Both may be nil.
	NoGrowth, NoLeases *internalv1.ReachedLimit
	// Slowed, if set, limits writes to BytesPerSecond. A rate of 0 rejects all but deletions.
	Slowed         *internalv1.ReachedLimit
	BytesPerSecond uint64
}

// Restraints holds the restraints of tenants, by shard.
type Restraints map[tenancy.TenantID]map[shards.ShardID]Restraint

// restrainedTenant is a tenant's restraints, and the pace of its writes on all shards that this node leads.
type restrainedTenant struct {
	byShard map[shards.ShardID]Restraint
	pace    *writePace
}

type writePace struct {
	mu                                    sync.Mutex
	small, large, deletions, keyDeletions pacing.Bucket
}

// SetRestraints replaces all restraints. It must not be called concurrently.
func (sv *serving) SetRestraints(all Restraints) {
	if len(all) == 0 {
		sv.restrained.Store(nil)
		return
	}
	old, next := sv.restrained.Load(), make(map[tenancy.TenantID]restrainedTenant, len(all))
	for tenant, byShard := range all {
		pace := new(writePace)
		if old != nil && (*old)[tenant].pace != nil {
			pace = (*old)[tenant].pace
		}
		next[tenant] = restrainedTenant{byShard, pace}
	}
	sv.restrained.Store(&next)
}

// restrain delays or rejects a call, and adds the limits that the state machine must check to its command.
func (t restrainedTenant) restrain(s *shard, c *shards.Call) error {
	r, ok := t.byShard[s.id]
	if !ok || s.replica.Level() < machine.LevelTotals || machine.IsRenewal(c.Command) || shards.RoomForMaintenance.Admits(c) {
		return nil
	}
	if shards.RoomForDeletions.Admits(c) {
		if r.Slowed == nil {
			return nil
		}
		r.BytesPerSecond = max(r.BytesPerSecond, deletionRateMin)
		bucket := &t.pace.deletions
		if deletesOneKey(c.Command) {
			bucket = &t.pace.keyDeletions
		}
		return t.pace.slow(c, r, bucket, deletionBurstBytes)
	}
	if r.Slowed != nil {
		bucket := &t.pace.large
		if len(c.Command) <= smallWriteBytes {
			bucket = &t.pace.small
		}
		if err := t.pace.slow(c, r, bucket, 0); err != nil {
			return err
		}
	}
	if r.NoGrowth != nil || r.NoLeases != nil {
		limits, err := shards.Encode(&internalv1.Command{NoGrowth: r.NoGrowth, NoLeases: r.NoLeases})
		if err != nil {
			return fmt.Errorf("restrain a tenant: %w", err)
		}
		c.Command = slices.Concat(c.Command, limits) // concatenated messages are decoded as one
	}
	return nil
}

// deletesOneKey reports whether a command deletes a single key. An etcd client releases a lock that way, so the command must not wait
// for the debt of a large range.
func deletesOneKey(command []byte) bool {
	var c internalv1.Command
	return proto.Unmarshal(command, &c) == nil && c.GetDelete().GetKey() != nil
}

// slow sets a call's delay. A call that would wait for too long is rejected with the time after which to retry it.
func (p *writePace) slow(c *shards.Call, r Restraint, bucket *pacing.Bucket, burstBytes int) error {
	over := &tenancy.QuotaError{Limit: r.Slowed.GetLimit(), Value: r.Slowed.GetValue()}
	if r.BytesPerSecond == 0 {
		return over
	}
	timeFor := func(bytes int) time.Duration {
		return time.Duration(bytes) * time.Second / time.Duration(r.BytesPerSecond)
	}
	burst, paid := timeFor(burstBytes), c.Cost()
	spend := func(bytes int) time.Duration {
		return bucket.Spend(min(timeFor(bytes), burst+slowedDebtMax), time.Now())
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if debt := bucket.Debt(time.Now()) - burst; debt > throttleDelayMax {
		over.RetryAfter = debt - throttleDelayMax/2
		return over
	}
	c.Delay = max(spend(paid)-burst, 0)
	done := c.Done
	c.Done = func(result machine.Result) {
		p.mu.Lock()
		spend(max(result.WrittenBytes-paid, 0))
		p.mu.Unlock()
		done(result)
	}
	return nil
}
