package watch_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/watch"
)

func TestProgressNotifications(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{WatchBytesMax: 2000})
		c := newClient(t, s, watch.StreamConfig{})
		c.create(keySpec("a"))
		c.create(prefixSpec(""))
		c.next()
		c.Progress(1)
		synctest.Wait()
		require.Equal(t, []string{"1: progress @1"}, c.next())

		// A progress notification must be delivered after all earlier events.
		s.put("a", "2")
		c.Progress(2)
		synctest.Wait()
		require.ElementsMatch(t, []string{"1: a=2/2 @2", "2: a=2/2 @2", "2: progress @2"}, c.next())

		// The notification must also follow the earlier events if those have to be read from history.
		for i := range 50 {
			s.put("k", fmt.Sprint(i))
		}
		c.ProgressAll()
		s.put("k", "later")
		synctest.Wait()
		got := c.next()
		require.Len(t, got, 1)
		require.True(t, strings.HasSuffix(got[0], "k=6/9 @9"), "%s", got)
		got = c.next()
		require.Len(t, got, 1)
		require.True(t, strings.HasSuffix(got[0], "k=later/53 @53"), "%s", got)
		require.Equal(t, []string{"all: progress @53"}, c.next(), "the progress revision is not below that of the last delivered event")
		c.nothing()
	})
}

// A watch that reads history can deliver a revision that is stored but not yet published to live watches. Once a progress notification
// has reported that revision, the stream must not report an earlier one, even after that watch has ended. Until the revision is
// published, notifications carry revision 0, which means no revision.
func TestProgressRevisionDoesNotDecreaseAfterAWatchEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		s.put("a", "1")
		// This client subscribes to the namespace at revision 2. The next write is stored but not yet published, so live watches stay at
		// revision 2.
		other := newClient(t, s, watch.StreamConfig{})
		other.create(keySpec("z"))
		other.next()
		_, unpublished := s.begin(s.putting("a", "2"))
		c := newClient(t, s, watch.StreamConfig{})
		spec := keySpec("a")
		spec.From = 2
		c.create(spec)
		require.Equal(t, []string{"1: created @1"}, c.next())
		require.Equal(t, []string{"1: a=1/2 a=2/3 @3"}, c.next())
		c.ProgressAll()
		synctest.Wait()
		require.Equal(t, []string{"all: progress @3"}, c.next())

		c.Cancel(1)
		c.create(keySpec("z"))
		c.ProgressAll()
		synctest.Wait()
		require.Equal(t, []string{"1: canceled resume=4 @3", "2: created @2", "all: progress @0"}, c.next())
		s.recorder.Publish([]machine.Change{{Namespace: testNamespace, Revision: unpublished}})
		c.ProgressAll()
		synctest.Wait()
		require.Equal(t, []string{"all: progress @3"}, c.next())
	})
}

func TestProgressNotificationHasNoRevisionIfTheStreamHasNoWatches(t *testing.T) {
	t.Parallel()
	s := newShard(t, watch.Config{})
	c := newClient(t, s, watch.StreamConfig{})
	c.ProgressAll()
	require.Equal(t, []string{"all: progress @0"}, c.next())
}

func TestStreamWideProgressNotificationDoesNotWaitForEndedWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{})
		c.create(keySpec("a"))
		c.create(keySpec("b"))
		c.next()
		s.put("a", "2")
		c.ProgressAll()
		c.ProgressAll() // a request during a pending request gets its own notification
		synctest.Wait()
		c.Cancel(1)
		synctest.Wait()
		require.Equal(t, []string{"1: canceled resume=2 @1", "all: progress @2", "all: progress @2"}, c.next())
	})
}

// A watch that resumes on a lagging replica gets no progress notification below the revision that the client has already seen.
func TestProgressRevisionDoesNotDecreaseOnALaggingReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{ProgressInterval: time.Minute})
		spec := keySpec("a")
		spec.From, spec.Progress = 4, true // the client has already seen revision 3
		c.create(spec)
		c.next()
		c.Progress(1)
		time.Sleep(3 * time.Minute) //nolint:forbidigo // this sleeps on synctest's fake clock
		synctest.Wait()
		c.nothing()
		c.ProgressAll()
		synctest.Wait()
		require.Equal(t, []string{"all: progress @0"}, c.next(), "the notification has no revision while the replica is behind the client")

		s.put("b", "1")
		s.put("b", "2")
		c.Progress(1)
		c.ProgressAll()
		synctest.Wait()
		require.ElementsMatch(t, []string{"1: progress @3", "all: progress @3"}, c.next())
	})
}

func TestPeriodicProgressNotifications(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{ProgressInterval: 10 * time.Second})
		spec := keySpec("a")
		spec.Progress = true
		c.create(spec)
		c.create(keySpec("a"))
		c.next()
		s.put("b", "2")
		began := time.Now()
		require.Equal(t, []string{"1: progress @2"}, c.next())
		require.InDelta(t, 10, time.Since(began).Seconds(), 1)

		// A watch that delivered an event during the interval skips its periodic progress notification.
		s.put("a", "3")
		synctest.Wait()
		require.Len(t, c.next(), 2)
		began = time.Now()
		require.Equal(t, []string{"1: progress @3"}, c.next())
		require.InDelta(t, 20, time.Since(began).Seconds(), 3)
	})
}

// After a snapshot restore, the feed's revision is unknown, so a progress request cannot wait for the events of an existing watch. The
// notification must then not report the revision that a newer watch has reached, or a client that resumes from it would lose events.
func TestProgressAfterASnapshotRestoreDoesNotSkipEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{})
		c.create(keySpec("a"))
		c.next()

		work := s.hub.DelayWorker(testNamespace)
		s.writeUnseen(s.putting("a", "unseen"))
		s.recorder.Restored()
		c.ProgressAll()
		s.put("b", "later")
		c.create(keySpec("b"))
		work()
		require.Equal(t, []string{"2: created @3", "all: progress @0"}, c.next())
		require.Equal(t, []string{"1: a=unseen/2 @3"}, c.next())

		c.ProgressAll()
		require.Equal(t, []string{"all: progress @3"}, c.next())
	})
}
