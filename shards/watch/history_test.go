package watch_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
)

// A Raft snapshot may replace the replica's state after a new watch has read the namespace's revision, but before the watch subscribes to
// live events. The watch must still deliver the changes that arrived in the snapshot.
func TestWatchThatStartsDuringASnapshotRestoreMissesNoChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{})
		spec := keySpec("a")
		spec.From = 2
		s.afterRead = func() {
			s.writeUnseen(s.putting("a", "unseen"))
			s.recorder.Restored()
			synctest.Wait()
		}
		c.create(spec)
		require.Equal(t, []string{"1: created @1"}, c.next())
		require.Equal(t, []string{"1: a=unseen/2 @2"}, c.next())
		s.put("a", "seen")
		synctest.Wait()
		require.Equal(t, []string{"1: a=seen/3 @3"}, c.next())
	})
}

// In the same race, a watch of future changes must not receive changes from before it was created.
func TestWatchThatStartsDuringASnapshotRestoreReceivesNoOldChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		s.put("a", "old")
		c := newClient(t, s, watch.StreamConfig{})
		s.afterRead = func() {
			s.writeUnseen(s.putting("b", "unseen"))
			s.recorder.Restored()
			synctest.Wait()
		}
		c.create(keySpec("a"))
		require.Equal(t, []string{"1: created @2"}, c.next())
		s.put("a", "new")
		synctest.Wait()
		require.Equal(t, []string{"1: a=new/4 @4"}, c.next())
	})
}

// A namespace caches its recent events only while a watch is lagging. When caching stops and later restarts, watches must not miss
// the events that were written in between.
func TestWatchThatLagsASecondTimeMissesNoEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{WatchBytesMax: 1000})
		c := newClient(t, s, watch.StreamConfig{})
		c.create(prefixSpec(""))
		c.next()
		n := 0
		seen := 0
		burst := func(writes int) {
			for range writes {
				s.put("k", fmt.Sprint(n))
				n++
			}
			synctest.Wait()
			for seen < n {
				answers, err := c.Next(t.Context(), nil)
				require.NoError(t, err)
				for _, a := range answers {
					for _, e := range a.Events {
						require.Equal(t, fmt.Sprint(seen), string(e.Version.Value))
						seen++
					}
				}
			}
		}
		burst(20) // the watch falls behind
		for range 5 {
			burst(1) // the watch stays live
		}
		burst(20)
		burst(1)
		require.Equal(t, 1, s.reads, "the store is read only once, to get the revision when the watch starts")

		// While the first watch is lagging again, start a second watch at a revision that was never cached.
		for range 20 {
			s.put("k", fmt.Sprint(n))
			n++
		}
		synctest.Wait()
		other := newClient(t, s, watch.StreamConfig{})
		spec := prefixSpec("")
		spec.From = 2 + 22 // one of the revisions that were delivered live
		other.create(spec)
		for next := 22; next < n; {
			answers, err := other.Next(t.Context(), nil)
			require.NoError(t, err)
			for _, a := range answers {
				for _, e := range a.Events {
					require.Equal(t, fmt.Sprint(next), string(e.Version.Value))
					next++
				}
			}
		}
	})
}

// If previous values make a response too large, the stream holds back some of its events for a later response. A progress
// notification must not cover those events until they have been delivered.
func TestProgressNotificationWaitsForUndeliveredEvents(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("x", 44<<10)
	for _, test := range []struct {
		name   string
		recent int
		fall   bool
	}{
		{name: "live"}, {name: "from recent events", recent: 8 << 20, fall: true}, {name: "from disk", recent: 1, fall: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cfg := watch.Config{RecentBytesMax: test.recent}
				if test.fall {
					cfg.WatchBytesMax = 1
				}

				s := newShard(t, cfg)
				for i := range 4 {
					s.put(fmt.Sprint("k", i), large)
				}
				c := newClient(t, s, watch.StreamConfig{})
				spec := prefixSpec("")
				spec.PrevKV = true
				c.create(spec)
				c.next()

				for i := range 4 {
					s.put(fmt.Sprint("k", i), "small")
				}
				synctest.Wait()
				s.afterRead = func() {
					c.ProgressAll()
					synctest.Wait()
				}

				var got []string
				for len(got) < 3 {
					for _, line := range c.next() {
						got = append(got, strings.ReplaceAll(line, large, "large"))
					}
				}
				require.Equal(t, []string{
					"1: k0=small/6(was large/2) k1=small/7(was large/3) @7",
					"1: k2=small/8(was large/4) k3=small/9(was large/5) @9",
					"all: progress @9",
				}, got)
				c.nothing()
			})
		})
	}
}

// A watch can start at a compacted revision if none of its keys changed in the compacted range.
func TestWatchOnUnchangedKeysSurvivesCompaction(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		spec   watch.Spec
		from   mvcc.Revision
		old    bool // the history was purged by an older release, which kept no record of deletions
		missed bool
	}{
		"a key that did not change":           {spec: keySpec("same"), from: 3},
		"a key that changed before":           {spec: keySpec("changed"), from: 5},
		"a key that changed":                  {spec: keySpec("changed"), from: 3, missed: true},
		"a key that was deleted":              {spec: keySpec("deleted"), from: 5, missed: true},
		"a key that was deleted before":       {spec: keySpec("deleted"), from: 7},
		"a key that never was":                {spec: keySpec("never"), from: 2},
		"keys that did not change":            {spec: prefixSpec("s"), from: 3},
		"keys of which one changed":           {spec: prefixSpec("c"), from: 3, missed: true},
		"keys of which one was deleted":       {spec: prefixSpec("d"), from: 6, missed: true},
		"no keys":                             {spec: prefixSpec("n"), from: 2},
		"all keys":                            {spec: prefixSpec(""), from: 8, missed: true},
		"a key that did not change, unknown":  {spec: keySpec("same"), from: 3, old: true},
		"a key that never was, unknown":       {spec: keySpec("never"), from: 2, old: true, missed: true},
		"keys that did not change, not known": {spec: prefixSpec("s"), from: 3, old: true, missed: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newShard(t, watch.Config{})
				if test.old {
					s.state.DeletionsFrom = 0
				}

				s.put("same", "1")    // revision 2
				s.put("changed", "1") // revision 3
				s.put("changed", "2") // revision 4
				s.put("deleted", "1") // revision 5
				s.delete("deleted")   // revision 6
				for range 4 {
					s.put("other", "1") // revisions 7 to 10
				}

				s.compact(9)
				s.purge()
				c := newClient(t, s, watch.StreamConfig{})
				test.spec.From = test.from
				c.create(test.spec)
				c.next()
				if test.missed {
					require.Contains(t, c.next()[0], `canceled "the revision is compacted; the compact revision is 9"`)
					return
				}

				s.put(string(test.spec.Start), "now")
				synctest.Wait()
				require.Equal(t, []string{"1: " + string(test.spec.Start) + "=now/11 @11"}, c.next())
			})
		})
	}
}

// When an idle watch ends, its resume revision must come after the latest revision that the namespace has published to watches. The
// revision of the watch's own last event would not work, because it might already have been compacted.
func TestIdleWatchResumesAfterTheLatestPublishedRevision(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		c := newClient(t, s, watch.StreamConfig{})
		c.create(prefixSpec("quiet/"))
		c.next()
		for range 5 {
			s.put("other", "1")
		}
		synctest.Wait()
		c.End(errors.New("moved"))
		answers, _ := c.Next(t.Context(), nil)
		require.Len(t, answers, 1)
		require.EqualValues(t, 7, answers[0].Resume)
		require.EqualValues(t, 7, answers[0].Lost.Spec.From)
	})
}

// A watch that is catching up starts to buffer live events, and reads its last page of history. Because the previous values are large,
// the watch can deliver only part of that page. Its buffer then overflows while it loads those values. The rest of the page must still be
// delivered.
func TestBufferOverflowWhileAWatchCatchesUpLosesNoEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, large := newShard(t, watch.Config{WatchBytesMax: 10 << 10}), strings.Repeat("x", 100<<10)
		s.put("k/a", large)
		s.put("k/b", large)
		c := newClient(t, s, watch.StreamConfig{})
		spec := prefixSpec("k/")
		spec.From, spec.PrevKV = s.put("k/first", "1"), true
		c.create(spec)
		// A second, lagging watch keeps the cache of recent events enabled.
		newClient(t, s, watch.StreamConfig{}).create(spec)

		s.afterRead = func() { // this callback runs before the watch goes live
			s.put("k/a", "2")
			s.put("k/b", "2")
			synctest.Wait()
			s.afterRead = func() { // this callback runs while the watch loads the previous values
				s.put("k/overflow", large)
				synctest.Wait()
			}
		}
		var keys []string
		for !slices.Contains(keys, "k/overflow") {
			answers, err := c.Next(t.Context(), nil)
			require.NoError(t, err)
			for _, a := range answers {
				for _, e := range a.Events {
					keys = append(keys, string(e.Key))
				}
			}
		}
		require.Equal(t, []string{"k/first", "k/a", "k/b", "k/overflow"}, keys)
	})
}

func TestResumedSingleKeyWatchReadsOnlyTheHistoryOfItsKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, watch.Config{})
		s.put("a", "early")
		s.txn("first", "other", "a")
		for range 1000 {
			s.put("other", "v")
		}
		s.put("a", "last")
		s.store.FailAt(20) // the 20th storage call fails, so the watch cannot scan the whole history
		c, spec := newClient(t, s, watch.StreamConfig{}), keySpec("a")
		spec.From = 3
		c.create(spec)
		c.next()
		require.Equal(t, []string{"1: a=first/3 a=last/1004 @1004"}, c.next())
	})
}
