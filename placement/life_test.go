package placement_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
)

// signs is a fake of the catalog's liveness leases, including their expiry.
type signs struct {
	mu     sync.Mutex
	down   error
	cloned error
	lease  int64
	until  time.Time // when the lease expires
	shown  int64     // the lease that the liveness key is attached to
	grants int
}

func (s *signs) GrantLiveLease(_ context.Context, ttl time.Duration) (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down != nil {
		return 0, s.down
	}
	s.grants++
	s.lease, s.until = int64(s.grants), time.Now().Add(ttl)
	return s.lease, nil
}

func (s *signs) KeepLive(_ context.Context, lease int64) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down != nil || lease != s.lease || time.Now().After(s.until) {
		return false, s.down
	}
	s.until = time.Now().Add(10 * time.Second)
	return true, nil
}

func (s *signs) ShowLive(_ context.Context, _, _ string, lease int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down != nil || s.cloned != nil {
		return errors.Join(s.down, s.cloned)
	}
	s.shown = lease
	return nil
}

func (s *signs) EndLive(_ context.Context, lease int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if lease == s.lease {
		s.until = time.Time{}
	}
	return s.down
}

func (s *signs) alive() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.shown == s.lease && time.Now().Before(s.until)
}

func (s *signs) set(down, cloned error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down, s.cloned = down, cloned
}

func startLife(t *testing.T, s *signs) (cloned <-chan error, stop func()) {
	t.Helper()
	clones := make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	life := placement.NewLife(s, placement.Self{NodeID: "n", BootID: "b"}, func(err error) { clones <- err }, slog.New(slog.DiscardHandler))
	go func() { ended <- life.Run(ctx) }()
	return clones, func() { cancel(); require.NoError(t, <-ended) }
}

// A node counts as alive from its start until it stops, even if renewals fail for two intervals. After a longer outage, it is
// alive again within a second.
func TestLivenessSurvivesFailedRenewals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &signs{}
		_, stop := startLife(t, s)
		synctest.Wait()
		require.True(t, s.alive())
		for range 100 {
			sleep(t, time.Second)
			require.True(t, s.alive())
		}

		s.set(errors.New("down"), nil)
		sleep(t, 6*time.Second)
		s.set(nil, nil)
		sleep(t, time.Second)
		require.True(t, s.alive())
		require.Equal(t, 1, s.grants)

		s.set(errors.New("down"), nil)
		sleep(t, 30*time.Second)
		require.False(t, s.alive())
		s.set(nil, nil)
		sleep(t, time.Second)
		require.True(t, s.alive())
		require.Equal(t, 2, s.grants, "the lease was lost")
		stop()
		require.False(t, s.alive(), "other nodes see the change immediately")
	})
}

// If another process joins with the same node ID, the liveness loop reports a ClonedError.
func TestLivenessLoopDetectsAClonedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &signs{cloned: &cluster.ClonedError{NodeID: "n", BootID: "the process before"}}
		cloned, stop := startLife(t, s)
		sleep(t, time.Minute)
		require.Empty(t, cloned, "no clone is reported before the node has joined")
		s.set(nil, nil)
		sleep(t, time.Minute)
		require.True(t, s.alive())
		s.set(nil, &cluster.ClonedError{NodeID: "n", BootID: "other"})
		require.ErrorAs(t, <-cloned, new(*cluster.ClonedError))
		stop()
		s.set(errors.New("down"), nil)
		_, stop = startLife(t, s)
		synctest.Wait()
		stop() // stopping also works if no lease was ever granted
	})
}

// sleep advances the fake clock, and waits until all goroutines are blocked.
func sleep(t *testing.T, d time.Duration) {
	t.Helper()
	<-time.After(d)
	synctest.Wait()
}
