package host

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// leaseInterval is the time between the regular checks for expired leases and due timers.
	leaseInterval = 100 * time.Millisecond
	// A deadline before the next regular check gets a check of its own. checkSpacing is the minimum time between those, because each
	// can cost a log entry.
	checkSpacing = 20 * time.Millisecond
	// These limit the size of one expiry command, because the shard's other commands wait while it is applied.
	expireLeasesMax = 1000
	expireKeysMax   = 2000
)

// expiryState ensures that a leader has only one lease expiry command in progress at a time.
type expiryState struct {
	// confirming is set while expireWithQuorum runs. proposed is set while an expiry command is in flight, and during the
	// pause after it.
	confirming, proposed atomic.Bool
	// announced is the last deadline that announceDeadline has reported.
	announced atomic.Uint64
	// unused holds the runs of schedules that tenants have paid for, but that did not fit into the last command.
	unused atomic.Pointer[[]*internalv1.NamespaceTerms]
	// warnings limits the log messages about rejected commands, which are retried every leaseInterval.
	warnings rate.Sometimes
}

// expireLeases expires the leases of the shards that this node leads, until ctx is done. One goroutine serves all shards. A shard
// without leases costs only two comparisons per check.
func (sm *stateMaintenance) expireLeases(ctx context.Context) {
	sm.workers.Go(func() { sm.attributeCharges(ctx) })
	ticker := time.NewTicker(leaseInterval)
	defer ticker.Stop()
	more := make(chan struct{}, 1) // signaled when an expiry command has reached its size limit
	extra := time.NewTimer(leaseInterval)
	defer extra.Stop()
	for checked := time.Now(); ; {
		regular := true
		select {
		case <-ctx.Done():
			for _, s := range sm.running() {
				if s.replica.NextExpiry() != replica.NoExpiry {
					// Write the shard clock to the Raft log, so that the clock resumes from its current value after the restart.
					sm.proposeExpiry(s, 0, nil, nil, more)
				}
			}
			return
		case <-ticker.C:
		case <-more:
		case <-sm.deadlineNear:
			extra.Reset(checkSpacing - time.Since(checked))
			continue
		case <-extra.C:
			regular = false
		}
		next := leaseInterval
		for _, s := range sm.running() {
			if regular {
				sm.confirmLeading(ctx, s)
			}
			sm.expireDue(ctx, s, more)
			next = min(next, s.untilDeadline())
		}
		if checked = time.Now(); next < leaseInterval {
			extra.Reset(max(next, checkSpacing))
		}
	}
}

// untilDeadline returns the time until this node must expire a lease or run a timer of the shard, but at most leaseInterval.
func (s *shard) untilDeadline() time.Duration {
	expiry, now := s.replica.NextExpiry(), s.clock.NowMS()
	// A deadline that is long past is held up by something else, such as a backlog or a lost quorum.
	if interval := uint64(leaseInterval.Milliseconds()); expiry > now+interval || expiry+interval < now || !s.leads() {
		return leaseInterval
	}
	return time.Duration(expiry-min(expiry, now)) * time.Millisecond
}

// announceDeadline wakes expireLeases if the entries that were just applied have set a deadline before its next regular check.
func (s *shard) announceDeadline() {
	expiry := s.replica.NextExpiry()
	if expiry > s.replica.ClockMS()+uint64(leaseInterval.Milliseconds()) || !s.leads() || s.expiry.announced.Swap(expiry) == expiry {
		return
	}
	select {
	case s.env.deadlineNear <- struct{}{}:
	default:
	}
}

// expireDue proposes an expiry command if a lease has reached its deadline. Otherwise, it writes the shard clock to the Raft log
// if the last logged value is too old. It does not wait for the command to be applied.
func (sm *stateMaintenance) expireDue(ctx context.Context, s *shard, more chan<- struct{}) {
	expiry := s.replica.NextExpiry()
	now := s.clock.NowMS()
	switch {
	case expiry == replica.NoExpiry:
	case expiry <= now:
		if s.leads() && sm.Room() != shards.RoomForNothing && !s.expiry.proposed.Load() && s.expiry.confirming.CompareAndSwap(false, true) {
			sm.workers.Go(func() {
				// Use a goroutine, so that other shards are not delayed while this shard waits for its quorum or for the catalog.
				defer s.expiry.confirming.Store(false)
				sm.expireWithQuorum(ctx, s, more)
			})
		}
	case s.replica.ClockMS()+uint64(s.served.logInterval().Milliseconds()) <= now:
		sm.proposeExpiry(s, 0, nil, nil, more)
	}
}

// expireWithQuorum proposes an expiry command once a quorum has confirmed that this replica is still the leader. Without that
// confirmation, a leader that has just lost its quorum could append an expiry command to its log. The command would commit after
// the outage, before clients could send the renewals that the outage prevented.
func (sm *stateMaintenance) expireWithQuorum(ctx context.Context, s *shard, more chan<- struct{}) {
	confirming, cancel := context.WithTimeout(ctx, sm.cfg.ProposeTimeout)
	defer cancel()
	if s.catchUp(confirming) != nil || !s.leads() {
		return
	}
	// Record that a quorum has responded. If the wait for it was long enough to count as an outage, this also starts a grace
	// period in which no lease expires.
	s.served.confirm(s.served.leaderRun)

	var terms []*internalv1.NamespaceTerms
	var count func([]*internalv1.NamespaceSent)
	if ask := sm.terms.Load(); ask != nil && hasTerms(s.replica.Level()) {
		terms, count = sm.termsOfDue(ctx, s, *ask)
	}
	if ctx.Err() == nil {
		sm.proposeExpiry(s, expireLeasesMax, terms, count, more)
	}
}

// proposeExpiry proposes to expire up to leasesMax leases, unless such a command is already in flight. With a limit of 0, the
// command only logs the shard clock.
func (sm *stateMaintenance) proposeExpiry(
	s *shard, leasesMax uint32, terms []*internalv1.NamespaceTerms, count func([]*internalv1.NamespaceSent), more chan<- struct{},
) {
	if !s.leads() || sm.Room() == shards.RoomForNothing || !s.expiry.proposed.CompareAndSwap(false, true) {
		return
	}
	due := s.replica.NextExpiry()
	done := func(r machine.Result) {
		response, _ := r.Response.(*internalv1.ExpireLeasesResponse)
		s.expiry.unused.Store(new(response.GetUnusedTerms()))
		if count != nil && len(response.GetSent()) > 0 {
			count(response.GetSent())
		}
		s.metrics.expiredLeases.Add(float64(response.GetLeases()))
		if now := s.clock.NowMS(); response.GetLeases() > 0 && now >= due {
			s.metrics.leaseDelay.Observe(s.served.lateness(time.Duration(now-due) * time.Millisecond).Seconds())
		}
		if !response.GetMore() || leasesMax == 0 {
			s.expiry.proposed.Store(false)
			return
		}
		time.AfterFunc(sm.chargeBackground(s, response), func() {
			s.expiry.proposed.Store(false)
			select {
			case more <- struct{}{}:
			default:
			}
		})
	}
	grace := s.served.grace()
	expire := &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{
		ExpireLeases: &internalv1.ExpireLeases{LeasesMax: leasesMax, KeysMax: expireKeysMax, Terms: terms, Grace: grace},
	}}
	if grace != nil {
		expire.Level = levelOutageGrace
	} else if len(terms) > 0 {
		expire.Level = levelTerms
	}
	command, err := proto.Marshal(expire)
	if err == nil {
		err = sm.serving.Submit(s.id, &shards.Call{Tenant: tenancy.SystemTenant, Command: command, FreesSpace: true, Done: done})
	}
	if err != nil {
		s.expiry.proposed.Store(false)
		if _, moved := errors.AsType[*shards.NotLeaderError](err); !moved && !errors.Is(err, shards.ErrStopping) {
			s.expiry.warnings.Do(func() { sm.log.Warn("lease expiry postponed", "shard_id", uint64(s.id), "err", err) })
		}
	}
}
