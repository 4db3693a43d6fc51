package host

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Watch yields the responses of one watch on the local replica of a shard, until an error occurs or the caller breaks the
// loop. See watch.Follow.
func (sv *serving) Watch(ctx context.Context, id shards.ShardID, owner watch.Owner, spec watch.Spec) iter.Seq2[watch.Answer, error] {
	return func(yield func(watch.Answer, error) bool) {
		stream := watch.NewStream(watch.StreamConfig{})
		defer stream.Close()
		hub, err := sv.Watches(ctx, id, 0)
		if err == nil {
			err = stream.Create(hub, owner, spec)
		}
		if err != nil {
			yield(watch.Answer{}, err)
			return
		}
		watch.Follow(ctx, stream.Next)(yield)
	}
}

// Watches returns the watch hub of the local replica, as soon as the replica can accept new watches. It returns
// shards.ErrShardNotFound if there is no local replica.
//
// Followers serve watches too, and may lag, so Watches first lets the replica catch up. Otherwise, a watch could deliver writes
// from before its start, or report a revision below one that its caller has seen. This step is skipped if the replica has had no
// leader for Config.StaleAfter.
//
// The last argument, if nonzero, is a timeout for catching up. When it expires, the error is a *shards.NotLeaderError, and the
// caller should try another replica. The timeout is extended for as long as the replica is a leader that has a quorum.
func (sv *serving) Watches(ctx context.Context, id shards.ShardID, within time.Duration) (*watch.Hub, error) {
	s, err := sv.shard(id)
	if err != nil {
		return nil, err
	}
	if within > 0 {
		limited, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		timer := time.AfterFunc(within, func() {
			for s.leadsQuorum() {
				if !pacing.Sleep(limited, within) {
					return
				}
			}
			cancel(&shards.NotLeaderError{Shard: id})
		})
		defer timer.Stop()
		ctx = limited
	}

	if !s.hasGivenUpOnQuorum() {
		if err := s.catchUpUnlessLeading(ctx); err != nil {
			return nil, err
		}
	}
	return s.watches, s.checkServes(shards.Serializable)
}

// watchForIsolation ends the watches of a replica that has had no leader for shards.LeaderlessMax, because other replicas may be
// applying changes that it misses. It does so only once per outage. If the other replicas have no leader either, watches that
// do not require a leader can therefore resume on this replica without being ended again.
func (sv *serving) watchForIsolation(ctx context.Context) {
	sv.forEachReplica(ctx, sv.cfg.MaintenanceInterval, func(s *shard) {
		since := s.leader.lostAt.Load()
		if since != 0 && time.Since(time.Unix(0, since)) > shards.LeaderlessMax && s.leader.watchesEndedFor != since {
			s.leader.watchesEndedFor = since
			s.watches.EndAll(&shards.NotLeaderError{Shard: s.id})
		}
	})
}

func (sv *serving) newHub(s *shard) *watch.Hub {
	cfg := sv.cfg.Watch
	cfg.Confirmed = func() bool { return s.state().IsCaughtUp() }
	cfg.CheckLeader = func() error {
		if elapsed, _ := s.leaderlessFor(); elapsed > shards.LeaderlessMax {
			return s.notLeader()
		}
		return nil
	}
	return watch.NewHub(cfg, &sv.watchUsage, sv.watchMetrics, func(ns tenancy.NamespaceID, read func(mvcc.Reader, mvcc.State) error) error {
		return s.readNow(func(v *View) error {
			space, state, err := v.Namespace(ns)
			if gone, ok := errors.AsType[*machine.WrongEpochError](err); ok && gone.Deleted {
				return tenancy.ErrNamespaceNotFound // this error ends the namespace's watches
			}
			if err != nil {
				return err
			}
			if asleep, err := machine.IsAsleep(v.rows, ns); err != nil || asleep {
				// If the namespace is asleep, report a wrong epoch. The caller then looks up the namespace again, which wakes it.
				return cmp.Or(err, error(&machine.WrongEpochError{Epoch: v.epoch}))
			}
			return read(space, state)
		})
	})
}

// WatchUsage returns the numbers of a tenant's watches and streams that this node's replicas serve.
func (sv *serving) WatchUsage(tenant tenancy.TenantID) (watches, streams int) {
	return sv.watchUsage.Usage(tenant)
}
