package watch_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/watch"
)

func TestFragmentsOfARevisionAreDeliveredContiguously(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		cfg                        watch.Config
		history, prevKV, throttled bool
	}{
		"live":              {},
		"history":           {history: true},
		"recent events":     {cfg: watch.Config{WatchBytesMax: 1}},
		"previous values":   {prevKV: true},
		"throttled":         {prevKV: true, throttled: true},
		"throttled history": {history: true, prevKV: true, throttled: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const revisions, keys, watches = 6, 7, 3
				s := newShard(t, tt.cfg)
				write := func() {
					for range revisions { // a response holds four events and a revision has seven, so their boundaries do not line up
						s.txn(strings.Repeat("x", 20<<10), "a", "b", "c", "d", "e", "f", "g")
					}
					synctest.Wait()
				}
				var cfg watch.StreamConfig
				if tt.throttled {
					cfg.Throttle = randomThrottle{rand.New(rand.NewPCG(1, 2))}
				}
				c, spec := newClient(t, s, cfg), prefixSpec("")
				spec.Fragment, spec.Contiguous, spec.PrevKV = true, true, tt.prevKV
				if tt.history {
					spec.From = 2
					write()
				}
				for range watches {
					c.create(spec)
				}
				if !tt.history {
					write()
				}

				var last watch.Answer
				got, fragments := map[int64]int{}, 0
				for total := 0; total < revisions*keys*watches; {
					answers, err := c.Next(t.Context(), nil)
					require.NoError(t, err)
					for _, a := range answers {
						if last.Fragment {
							fragments++
							require.Equal(t, last.WatchID, a.WatchID)
							require.Equal(t, last.Revision, a.Events[len(a.Events)-1].Revision, "the others wait for only one revision")
						}
						for _, e := range a.Events {
							require.EqualValues(t, 2+got[a.WatchID]/keys, e.Revision)
							require.EqualValues(t, 'a'+got[a.WatchID]%keys, e.Key[0])
							got[a.WatchID]++
						}
						last, total = a, total+len(a.Events)
					}
				}
				require.GreaterOrEqual(t, fragments, revisions*watches)
			})
		})
	}
}
