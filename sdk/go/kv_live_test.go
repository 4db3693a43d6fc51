package flotilla_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// liveText formats the entries of a flotilla.Live, a local copy of a key range that is kept up to date.
func liveText(l *flotilla.Live) (text string) {
	for _, kv := range l.Entries() {
		text += fmt.Sprintf("%s=%s@%d ", kv.Key, kv.Value, kv.ModRevision)
	}
	return text
}

// A flotilla.Live is a local copy of a key range. Its entries match the server's keys after random changes, even if changes were
// compacted while the client was disconnected.
func TestLocalCopyOfAKeyRangeMatchesTheServer(t *testing.T) {
	t.Parallel()
	seed, err := strconv.ParseUint(os.Getenv("FLOTILLA_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	ns := wholeNamespace("live")
	way := newMoody(nil)
	way.handler = nil
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: way})
	require.NoError(t, err)
	defer client.Close()
	change := func() (revision uint64) {
		key := fmt.Sprintf("p/%02d", random.IntN(30))
		if random.IntN(3) == 0 {
			deleted, err := ns.KV.Delete(t.Context(), key, nil)
			require.NoError(t, err)
			return deleted.Revision
		}
		put, err := ns.KV.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{
			flotilla.OpPut(key, []byte(fmt.Sprint(random.IntN(100))), nil), flotilla.OpPut("q", nil, nil),
		}})
		require.NoError(t, err)
		return put.Revision
	}
	for range 20 {
		change()
	}
	var told atomic.Int32
	live, err := client.Namespace("live").KV.Live(t.Context(), "p/", &flotilla.LiveOptions{OnChange: func(*flotilla.Live) { told.Add(1) }})
	require.NoError(t, err)
	defer live.Close()
	require.Positive(t, told.Load())
	for round := range 6 {
		lent, before := live.Entries(), liveText(live)
		away := round%3 == 1
		if away {
			way.begin()
		}
		revision := uint64(0)
		for range 20 {
			revision = change()
		}
		if away {
			require.NoError(t, ns.KV.Compact(t.Context(), revision))
			require.Equal(t, before, liveText(live))
			way.refuses.Store(false)
		}
		want := ""
		for kv, err := range ns.KV.Range(t.Context(), flotilla.Prefix("p/"), nil) {
			require.NoError(t, err)
			want += fmt.Sprintf("%s=%s@%d ", kv.Key, kv.Value, kv.ModRevision)
			require.Eventually(t, func() bool {
				got := live.Get(kv.Key)
				return got != nil && got.ModRevision == kv.ModRevision
			}, time.Minute, time.Millisecond)
		}
		for changed := live.Changed(); liveText(live) != want; changed = live.Changed() {
			if liveText(live) != want {
				<-changed
			}
		}
		after := ""
		for _, kv := range lent {
			after += fmt.Sprintf("%s=%s@%d ", kv.Key, kv.Value, kv.ModRevision)
		}
		require.Equal(t, before, after, "entries that were returned earlier do not change")
	}
	require.Nil(t, live.Get("q"))
	require.NoError(t, live.Err())
}

// The BytesMax limit applies to the initial read and to later changes.
func TestLocalCopyOfAKeyRangeHasASizeLimit(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("live-bounded")
	_, err := ns.KV.Put(t.Context(), "a", make([]byte, 500), nil)
	require.NoError(t, err)
	live, err := ns.KV.Live(t.Context(), "", &flotilla.LiveOptions{BytesMax: 1000})
	require.NoError(t, err)
	defer live.Close()
	_, err = ns.KV.Put(t.Context(), "b", make([]byte, 500), nil)
	require.NoError(t, err)
	for changed := live.Changed(); live.Err() == nil; changed = live.Changed() {
		if live.Err() == nil {
			<-changed
		}
	}
	require.ErrorIs(t, live.Err(), flotilla.ErrTooLarge)
	_, err = ns.KV.Live(t.Context(), "", &flotilla.LiveOptions{BytesMax: 1000})
	require.ErrorIs(t, err, flotilla.ErrTooLarge)
	require.ErrorContains(t, err, "BytesMax")
}
