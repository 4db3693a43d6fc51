package watch_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestRevokedCredentialEndsTheWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		var revoked atomic.Bool
		c := newClient(t, s, watch.StreamConfig{StillValid: func(context.Context) error {
			if revoked.Load() {
				return tenancy.ErrUnauthenticated
			}
			return nil
		}})
		c.create(keySpec("a"))
		c.create(keySpec("b"))
		c.next()
		s.put("b", "2")
		synctest.Wait()
		revoked.Store(true)
		require.Equal(t, []string{
			`1: canceled "the credential is missing or not valid" resume=3 @1`,
			`2: canceled "the credential is missing or not valid" resume=2 @1`,
		}, c.next(), "no event is delivered after the revocation")
		_, err := c.Next(t.Context(), nil)
		require.ErrorIs(t, err, tenancy.ErrUnauthenticated)

		idle := newClient(t, s, watch.StreamConfig{StillValid: func(context.Context) error {
			if revoked.Load() {
				return tenancy.ErrUnauthenticated
			}
			return nil
		}})
		revoked.Store(false)
		idle.create(keySpec("a"))
		idle.next()
		time.AfterFunc(time.Minute, func() { revoked.Store(true) })
		began := time.Now()
		require.Len(t, idle.next(), 1)
		require.InDelta(t, 60, time.Since(began).Seconds(), 1.1)
	})
}

func TestClosingTheEventHubCancelsItsWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{WatchBytesMax: 2000})
		c := newClient(t, s, watch.StreamConfig{})
		c.create(keySpec("a"))
		c.create(prefixSpec(""))
		c.next()

		for i := range 20 {
			s.put("k", fmt.Sprint(i)) // the second watch falls behind
		}
		synctest.Wait()
		stopping := errors.New("the shard moves")
		s.hub.Close(stopping)
		require.ElementsMatch(t, []string{`1: canceled "the shard moves" resume=22 @1`, `2: canceled "the shard moves" resume=2 @1`}, c.next())
		require.ErrorIs(t, c.Create(s.hub, watch.Owner{Namespace: testNamespace}, keySpec("a")), stopping)
		require.Zero(t, s.accounts.Watches())
	})
}

func TestFailureOfStorageEndsTheWatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		s.put("a", "2")
		s.put("a", "3")
		c := newClient(t, s, watch.StreamConfig{})
		live, past := keySpec("a"), keySpec("a")
		live.PrevKV, past.From = true, 2
		c.create(live)
		c.create(past)
		s.mu.Lock()
		s.fail = errors.New("the disk is gone")
		s.mu.Unlock()
		got := c.next()
		got = append(got, c.next()...)
		require.Equal(t, `2: canceled "the disk is gone" resume=2 @1`, got[2])
		s.put("a", "4")
		synctest.Wait()
		require.Equal(t, []string{`1: canceled "the disk is gone" resume=4 @3`}, c.next())
	})
}

func TestEndedStreamReturnsItsError(t *testing.T) {
	t.Parallel()
	s := newShard(t, watch.Config{})
	c := newClient(t, s, watch.StreamConfig{})
	c.create(keySpec("a"))
	why := errors.New("the node is stopping")
	c.End(why)
	c.End(errors.New("and again"))
	require.Equal(t, []string{"1: created @1", `1: canceled "the node is stopping" resume=2 @1`}, c.next())
	_, err := c.Next(t.Context(), nil)
	require.ErrorIs(t, err, why)
	require.ErrorIs(t, c.Create(s.hub, watch.Owner{Namespace: testNamespace}, keySpec("a")), why)
	require.Zero(t, s.accounts.Watches())
}

// A watch can fail while the Next method loads previous values, for example because its namespace moves to another shard. The resume
// revision must then be that of the first undelivered event.
func TestWatchResumesAtTheFirstUndeliveredEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		s.put("a", "1")
		c := newClient(t, s, watch.StreamConfig{})
		spec := keySpec("a")
		spec.PrevKV = true
		c.create(spec)
		c.next()
		revision := s.put("a", "2")
		synctest.Wait()
		s.fail = errors.New("moved")
		s.afterRead = func() { s.hub.EndAll(s.fail) }

		answers, err := c.Next(t.Context(), nil)
		require.NoError(t, err)
		require.Equal(t, `1: canceled "moved" resume=3 @2`, describe(answers[0]))
		require.Equal(t, revision, answers[0].Lost.Spec.From)
	})
}

func TestLeaderlessReplicaRejectsWatchesThatRequireALeader(t *testing.T) {
	t.Parallel()
	noLeader := errors.New("no leader")
	s := newShard(t, watch.Config{CheckLeader: func() error { return noLeader }})
	c := newClient(t, s, watch.StreamConfig{})
	require.ErrorIs(t, c.Create(s.hub, watch.Owner{Tenant: "t", Namespace: testNamespace, RequiresLeader: true}, keySpec("a")), noLeader)
	c.create(keySpec("a"))
}

// EndAll must also cancel watches that are still reading history. On a partitioned replica, such a watch would otherwise catch up
// and then silently miss all later changes.
func TestEndingAllWatchesAlsoEndsLaggingWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		spec := keySpec("a")
		spec.From = s.put("a", "1")
		c := newClient(t, s, watch.StreamConfig{})
		c.create(spec)
		s.hub.EndAll(errors.New("isolated"))

		answers, err := c.Next(t.Context(), nil)
		require.NoError(t, err)
		require.Equal(t, `1: canceled "isolated" resume=2 @1`, describe(answers[len(answers)-1]))
	})
}
