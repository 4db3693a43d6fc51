package mvcc_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// deleted puts and then deletes each key, and returns the revision of each deletion.
func (s *space) deleted(tb testing.TB, keys ...string) map[string]mvcc.Revision {
	tb.Helper()
	at := map[string]mvcc.Revision{}
	for _, key := range keys {
		s.put(tb, putOf(key))
		_, err := mvcc.Delete(s.store, &s.state, s.hooks, deleteKey(key))
		require.NoError(tb, err)
		at[key] = s.state.Revision
	}
	return at
}

// forget compacts to the newest revision, and purges all older history.
func (s *space) forget(tb testing.TB) {
	tb.Helper()
	_, err := mvcc.Compact(&s.state, &flotillav1.CompactRequest{Revision: uint64(s.state.Revision)})
	require.NoError(tb, err)
	for done := false; !done; {
		result, err := mvcc.Purge(s.store, &s.state, 100)
		require.NoError(tb, err)
		done = result.Done
	}
}

func (s *space) unchanged(tb testing.TB, prefix string, from mvcc.Revision) bool {
	tb.Helper()
	start, end, _ := mvcc.Bounds(&flotillav1.KeyRange{Prefix: b(prefix)})
	unchanged, err := mvcc.Unchanged(s.store, &s.state, start, end, from, 1000)
	require.NoError(tb, err)
	return unchanged
}

// Many deletions under some prefixes must not make other prefixes appear changed, and the record of purged deletions must stay
// small.
func TestDeletionsDoNotAffectOtherPrefixes(t *testing.T) {
	t.Parallel()
	s := newSpace()
	s.state.RememberDeletions()
	s.put(t, putOf("config/a"))
	old := s.deleted(t, "config/old", "services/api/0")["services/api/0"]
	for round := range 4 {
		for i := range 100 {
			s.deleted(t, fmt.Sprintf("jobs/%d/%d", i*7919%100, round))
			s.deleted(t, "sessions/"+strings.Repeat(fmt.Sprint(i%10), 1000))
		}
		s.put(t, putOf("end"))
		s.forget(t)
	}

	for _, quiet := range []string{"config/", "services/", "jobs0", "users/"} {
		require.True(t, s.unchanged(t, quiet, old+1), quiet)
	}
	for _, busy := range []string{"jobs/", "sessions/", "", "sessions/" + strings.Repeat("3", 500)} {
		require.False(t, s.unchanged(t, busy, old+1), busy)
	}
	require.False(t, s.unchanged(t, "services/", old))

	for end, unchanged := range map[string]bool{"jobs/0/0": true, "jobs/0/0\x00": false} { // the second range just includes the first key that was deleted
		got, err := mvcc.Unchanged(s.store, &s.state, b("f"), b(end), old+1, 1000)
		require.NoError(t, err)
		require.Equal(t, unchanged, got, "%q", end)
	}

	record, err := s.store.Deletions()
	require.NoError(t, err)
	require.Less(t, len(record), 20<<10)
}

// Purged deletions are summarized in a limited number of key spans, each with its newest deletion revision. When the limit is exceeded,
// the two spans with the most similar keys are merged. Among equally similar pairs, the pair with the closest revisions is merged first.
// Otherwise, old deletions would appear to be recent.
func TestDeletionSpansWithCloseRevisionsAreMergedFirst(t *testing.T) {
	t.Parallel()
	s := newSpace()
	s.state.RememberDeletions()
	const old, all = 75, 90
	key := func(i int) string { return "q/" + string(rune('!'+i)) }
	for i := range old {
		s.deleted(t, key(i))
	}
	before := s.state.Revision
	for range 10 {
		s.put(t, putOf("end"))
	}
	for i := old; i < all; i++ {
		s.deleted(t, key(i))
	}
	s.put(t, putOf("end"))
	s.forget(t)
	for i := range all {
		require.Equal(t, i < old, s.unchanged(t, key(i), before+1), "%d", i)
	}
}

// The test deletes so many keys that the summary of purged deletions has to merge its key spans. The Unchanged function must still detect
// every deletion. It must report no change for the revisions after the last deletion.
func TestEveryPurgedDeletionIsStillDetectedAfterKeySpansAreMerged(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		s := newSpace()
		s.state.RememberDeletions()
		at := map[string]mvcc.Revision{}
		key := rapid.Custom(func(t *rapid.T) string {
			return strings.Repeat(rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "long"), 127) + rapid.StringMatching("[a-d]{1,5}").Draw(t, "key")
		})
		for range rapid.IntRange(1, 3).Draw(r, "rounds") {
			maps.Copy(at, s.deleted(t, rapid.SliceOfNDistinct(key, 50, 150, rapid.ID).Draw(r, "keys")...))
			s.put(t, putOf("zzz"))
			s.forget(t)
		}
		for k, revision := range at {
			require.False(r, s.unchanged(t, k, revision))
			only := tenancy.OneKey(b(k))
			unchanged, err := mvcc.Unchanged(s.store, &s.state, only.Start, only.End, revision, 1)
			require.NoError(r, err)
			require.False(r, unchanged)
			require.True(r, s.unchanged(t, k, s.state.Revision), "nothing was deleted after the current revision")
		}
	})
}

// If tombstones were purged before RememberDeletions was called, they are not recorded, so the Unchanged function must return false for
// their revisions.
func TestRangeIsAssumedChangedIfPurgedDeletionsWereNotRecorded(t *testing.T) {
	t.Parallel()
	s := newSpace()
	s.put(t, putOf("a"))
	s.deleted(t, "b")
	s.put(t, putOf("end"))
	s.forget(t)
	require.False(t, s.unchanged(t, "x", s.state.Revision-1))
	before := s.state.Revision
	s.state.RememberDeletions()
	s.put(t, putOf("end"))
	s.put(t, putOf("end"))
	s.forget(t)
	require.False(t, s.unchanged(t, "x", before))
	require.True(t, s.unchanged(t, "x", before+1))
	require.True(t, s.unchanged(t, "a", before+1))
}

// The last purge before RememberDeletions may have stopped in the middle of a revision. Some of that revision's deletions are
// then not recorded, so the whole revision must count as unknown.
func TestRangeIsAssumedChangedInAPartlyPurgedRevision(t *testing.T) {
	t.Parallel()
	s := newSpace()
	s.put(t, putOf("a"))
	s.put(t, putOf("b"))
	_, err := mvcc.Delete(s.store, &s.state, s.hooks, deleteRange(&flotillav1.KeyRange{}))
	require.NoError(t, err)
	at := s.state.Revision
	s.put(t, putOf("end"))
	_, err = mvcc.Compact(&s.state, &flotillav1.CompactRequest{Revision: uint64(s.state.Revision)})
	require.NoError(t, err)
	_, err = mvcc.Purge(s.store, &s.state, 3)
	require.NoError(t, err)
	require.Equal(t, at, s.state.PurgedRevision)
	s.state.RememberDeletions()
	s.put(t, putOf("end"))
	s.forget(t)
	require.False(t, s.unchanged(t, "a", at))
	require.True(t, s.unchanged(t, "a", at+1))
}

// The Unchanged function limits its cost by returning false for a range with too many keys.
func TestRangeIsAssumedChangedIfItHasTooManyKeysToCheck(t *testing.T) {
	t.Parallel()
	s := newSpace()
	s.state.RememberDeletions()
	for i := range 3 {
		s.put(t, putOf(fmt.Sprint("k", i)))
	}
	s.put(t, putOf("end"))
	s.put(t, putOf("end"))
	s.forget(t)
	for keysMax, unchanged := range map[int]bool{2: false, 3: true} {
		got, err := mvcc.Unchanged(s.store, &s.state, b("k"), b("l"), 5, keysMax)
		require.NoError(t, err)
		require.Equal(t, unchanged, got, "%d", keysMax)
	}
}
