package mirror

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// memory is an in-memory Store that keeps its full history.
type memory struct {
	mu sync.Mutex
	// states and events are slices that are indexed by revision, starting at 1. They hold the keys at each revision and the events that
	// produced that revision.
	states []map[string]*flotilla.KeyValue
	events [][]*flotilla.Event
	leases map[int64]*held
	// compacted is the highest compacted revision. A watch can start only above it.
	compacted uint64
	changed   chan struct{}
	// fails is a hook that is called before each operation, and can inject an error.
	fails func(call string) error
	// allowed is the key prefix that the caller is permitted to read.
	allowed string
}

var errDenied = status.Error(codes.PermissionDenied, "permission denied")

type held struct{ ttl, left time.Duration }

func newMemory() *memory {
	return &memory{
		states: []map[string]*flotilla.KeyValue{nil, {}}, events: make([][]*flotilla.Event, 2), leases: make(map[int64]*held),
		changed: make(chan struct{}), fails: func(string) error { return nil },
	}
}

// pass advances the store's clock by d, and expires the leases that run out.
func (s *memory) pass(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, l := range s.leases {
		if l.left -= d; l.left <= 0 {
			s.end(id)
		}
	}
}

func (s *memory) end(id int64) {
	delete(s.leases, id)
	var gone []*flotilla.Event
	for _, kv := range s.now() {
		if kv.Lease == id {
			gone = append(gone, &flotilla.Event{Deleted: true, KV: &flotilla.KeyValue{Key: kv.Key}})
		}
	}
	s.commit(gone)
}

func (s *memory) now() map[string]*flotilla.KeyValue { return s.states[len(s.states)-1] }

func (s *memory) commit(changes []*flotilla.Event) {
	if len(changes) == 0 {
		return
	}
	next, revision := maps.Clone(s.now()), uint64(len(s.states))
	events := make([]*flotilla.Event, 0, len(changes))
	for _, c := range changes {
		kv := *c.KV
		kv.ModRevision = revision
		events = append(events, &flotilla.Event{Deleted: c.Deleted, KV: &kv})
		if delete(next, kv.Key); !c.Deleted {
			next[kv.Key] = &kv
		}
	}
	s.states, s.events = append(s.states, next), append(s.events, events)
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *memory) call(name string) (unlock func(), err error) {
	s.mu.Lock()
	return s.mu.Unlock, s.fails(name)
}

func (s *memory) Revision(_ context.Context, prefix string) (uint64, error) {
	unlock, err := s.call("Revision")
	defer unlock()
	if !strings.HasPrefix(anyKey(prefix), s.allowed) {
		err = errDenied
	}
	return uint64(len(s.states) - 1), err
}

func (s *memory) Get(_ context.Context, key string) (*flotilla.KeyValue, error) {
	unlock, err := s.call("Get")
	defer unlock()
	return s.now()[key], err
}

func (s *memory) Range(_ context.Context, prefix string, revision uint64, _ bool) iter.Seq2[*flotilla.KeyValue, error] {
	return func(yield func(*flotilla.KeyValue, error) bool) {
		unlock, err := s.call("Range")
		state := s.states[revision]
		unlock()
		if !strings.HasPrefix(prefix, s.allowed) {
			err = errDenied
		}
		if err != nil {
			yield(nil, err)
			return
		}
		for _, key := range slices.Sorted(maps.Keys(state)) {
			if strings.HasPrefix(key, prefix) && !yield(state[key], nil) {
				return
			}
		}
	}
}

func (s *memory) Watch(ctx context.Context, prefix string, from uint64) iter.Seq2[[]*flotilla.Event, error] {
	return func(yield func([]*flotilla.Event, error) bool) {
		for at := from; ; {
			s.mu.Lock()
			err, changed := s.fails("Watch"), s.changed
			if at <= s.compacted {
				err = errCompacted
			}
			var events []*flotilla.Event
			for ; at < uint64(len(s.events)); at++ {
				for _, e := range s.events[at] {
					if strings.HasPrefix(e.KV.Key, prefix) {
						events = append(events, e)
					}
				}
			}
			s.mu.Unlock()

			if err != nil {
				yield(nil, err)
				return
			}
			if len(events) > 0 && !yield(events, nil) {
				return
			}

			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}
}

func (s *memory) Write(_ context.Context, changes []*flotilla.Event) error {
	unlock, err := s.call("Write")
	defer unlock()
	if err != nil {
		return err
	}
	seen := make(map[string]bool)
	for _, c := range changes {
		if seen[c.KV.Key] {
			return errors.New("a key twice in one transaction")
		}
		seen[c.KV.Key] = true
		if !c.Deleted && c.KV.Lease != 0 && s.leases[c.KV.Lease] == nil {
			return errNoLease
		}
	}
	if len(changes) > changesMax {
		return errors.New("too many changes")
	}
	s.commit(changes)
	return nil
}

func (s *memory) Leases(context.Context) ([]int64, error) {
	unlock, err := s.call("Leases")
	defer unlock()
	if s.allowed != "" {
		err = errDenied
	}
	return slices.Collect(maps.Keys(s.leases)), err
}

func (s *memory) TTL(_ context.Context, id int64) (time.Duration, error) {
	unlock, err := s.call("TTL")
	defer unlock()
	if s.leases[id] == nil {
		return 0, err
	}
	return s.leases[id].ttl, err
}

func (s *memory) Grant(_ context.Context, id int64, ttl time.Duration) error {
	unlock, err := s.call("Grant")
	defer unlock()
	if err == nil && s.leases[id] == nil {
		s.leases[id] = &held{ttl, ttl}
	}
	return err
}

func (s *memory) KeepAlive(_ context.Context, ids []int64) error {
	unlock, err := s.call("KeepAlive")
	defer unlock()
	if err != nil {
		return err
	}
	for _, id := range ids {
		if s.leases[id] == nil {
			return errNoLease
		}
		s.leases[id].left = s.leases[id].ttl
	}
	return nil
}

// content formats keys with their values and leases, but without revisions, so that two stores can be compared.
func content(state map[string]*flotilla.KeyValue) string {
	var text strings.Builder
	for _, key := range slices.Sorted(maps.Keys(state)) {
		fmt.Fprintf(&text, "%s=%s on %d\n", key, state[key].Value, state[key].Lease)
	}
	return text.String()
}

func put(key string, value any, lease int64) *flotilla.Event {
	return &flotilla.Event{KV: &flotilla.KeyValue{Key: key, Value: fmt.Append(nil, value), Lease: lease}}
}

// The test writes to the mirror's source store while leases expire. For odd seeds, both stores also fail at random and the source is
// compacted. The stores must be equal at the end. Without failures, every state of the destination must also match a state of the source,
// in order (invariant Y1).
func TestMirrorConvergesWithItsSource(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			chance := rand.New(rand.NewPCG(seed, 3))
			from, to, calm := newMemory(), newMemory(), seed%2 == 0
			fails := func(call string) error {
				if !calm && chance.IntN(12) == 0 {
					return status.Error([]codes.Code{codes.Unavailable, codes.Internal}[chance.IntN(2)], call)
				}
				return nil
			}

			ctx, stop := context.WithCancel(t.Context())
			m := &Mirror{From: from, To: to}
			ended := make(chan error, 1)
			var last Comparison
			go func() {
				var err error
				last, err = m.Run(ctx)
				ended <- err
			}()
			synctest.Wait()

			var chances sync.Mutex // the two stores are called concurrently, and share one random source
			for _, side := range []*memory{from, to} {
				side.mu.Lock()
				side.fails = func(call string) error {
					chances.Lock()
					defer chances.Unlock()
					return fails(call)
				}
				side.mu.Unlock()
			}

			leases := int64(0)
			for range 200 {
				chances.Lock()
				what, number, many, rest := chance.IntN(20), chance.IntN(20), chance.IntN(2*changesMax), time.Duration(chance.IntN(2000))*time.Millisecond
				chances.Unlock()
				from.mu.Lock()
				key := fmt.Sprint("k", number)
				switch what {
				case 0:
					leases++
					from.leases[leases] = &held{ttl: 5 * time.Second, left: 5 * time.Second}
				case 1:
					if !calm {
						from.compacted = uint64(len(from.states) - 1)
					}
				case 2:
					if !calm {
						many = changesMax / 2
					}
					var changes []*flotilla.Event
					for i := range min(many, changesMax) {
						changes = append(changes, put(fmt.Sprint("many", i), number, 0))
					}
					from.commit(changes)
				case 3, 4:
					if from.now()[key] != nil {
						from.commit([]*flotilla.Event{{Deleted: true, KV: &flotilla.KeyValue{Key: key}}})
					}
				default:
					lease := int64(0)
					if from.leases[leases] != nil && what < 10 {
						lease = leases
					}
					from.commit([]*flotilla.Event{put(key, what, lease)})
				}
				from.mu.Unlock()
				<-time.After(rest)
				from.pass(rest)
				to.pass(rest)
			}

			for _, side := range []*memory{from, to} {
				side.mu.Lock()
				side.fails = func(string) error { return nil }
				side.mu.Unlock()
			}
			stop()
			require.NoError(t, <-ended)
			require.Equal(t, content(from.now()), content(to.now()), "seed %d", seed)
			require.Len(t, from.now(), int(last.Keys))

			if !calm {
				return
			}
			at := 1
			for i, state := range to.states[1:] {
				for at < len(from.states) && content(from.states[at]) != content(state) {
					at++
				}
				require.Less(t, at, len(from.states), "seed %d: state %d never existed in the source", seed, i+1)
			}
		})
	}
}

func TestMirrorProtectsExistingKeys(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	stop()
	from, to := newMemory(), newMemory()
	from.commit([]*flotilla.Event{put("app/a", 1, 0), put("app/b", 2, 0), put("c", 3, 0)})
	to.commit([]*flotilla.Event{put("app/a", 1, 0), put("other", 1, 0)})
	before := content(to.now())
	_, err := (&Mirror{From: from, To: to}).Run(t.Context())
	require.ErrorAs(t, err, new(*FullError))
	require.ErrorContains(t, err, `"other"`)
	require.Equal(t, before, content(to.now()))

	last, err := (&Mirror{From: from, To: to, Prefix: "app/"}).Run(ctx)
	require.NoError(t, err)
	require.EqualValues(t, 2, last.Keys)
	require.Equal(t, "app/a=1 on 0\napp/b=2 on 0\nother=1 on 0\n", content(to.now()))

	_, err = (&Mirror{From: from, To: to, Overwrite: true}).Run(ctx)
	require.NoError(t, err)
	require.Equal(t, content(from.now()), content(to.now()))
}

// A mirror with a prefix must not read anything outside it. It copies only the leases attached to its keys, and renews them until
// they expire in the source.
func TestMirrorOfAPrefix(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		from, to := newMemory(), newMemory()
		from.allowed, to.allowed = "a/", "a/"
		for id := range int64(4) {
			from.leases[id+1] = &held{ttl: time.Minute, left: time.Minute}
		}
		from.commit([]*flotilla.Event{put("a/x", 1, 1), put("b/x", 1, 2)})
		ctx, stop := context.WithCancel(t.Context())
		m := &Mirror{From: from, To: to, Prefix: "a/"}
		ended := make(chan error, 1)
		go func() {
			_, err := m.Run(ctx)
			ended <- err
		}()
		synctest.Wait()
		from.mu.Lock()
		from.commit([]*flotilla.Event{put("a/y", 1, 3), put("b/y", 1, 4)})
		from.mu.Unlock()
		synctest.Wait()
		require.ElementsMatch(t, []int64{1, 3}, m.keptLeases())
		require.Len(t, to.leases, 2)

		from.mu.Lock()
		from.end(1)
		from.mu.Unlock()
		<-time.After(2 * aliveEveryMax)
		synctest.Wait()
		require.Equal(t, []int64{3}, m.keptLeases())
		stop()
		require.NoError(t, <-ended)
		require.Equal(t, "a/y=1 on 3\n", content(to.now()))
		found, err := m.Compare(t.Context())
		require.NoError(t, err)
		require.Empty(t, found.Different)
	})
}

// The Compare method must report keys that really differ, but not a key that is only replicated late.
func TestCompareReportsOnlyPersistentDifferences(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		from, to := newMemory(), newMemory()
		from.leases[7] = &held{ttl: time.Second}
		from.commit([]*flotilla.Event{put("a", 1, 0), put("b", 1, 7), put("late", 1, 0), put("loose", 1, 8), put("same", 1, 0), put("value", 1, 0)})
		to.commit([]*flotilla.Event{put("b", 1, 0), put("loose", 1, 0), put("same", 1, 0), put("there", 1, 0), put("value", 2, 0)})
		time.AfterFunc(2*lookEvery, func() {
			to.mu.Lock()
			defer to.mu.Unlock()
			to.commit([]*flotilla.Event{put("late", 1, 0)})
		})
		found, err := (&Mirror{From: from, To: to}).Compare(t.Context())
		require.NoError(t, err)
		var keys []string
		for _, d := range found.Different {
			keys = append(keys, d.Key())
		}
		require.Equal(t, []string{"a", "b", "there", "value"}, keys)
		require.EqualValues(t, 6, found.Keys)
	})
}

func TestPrefixesAreConvertedToKeyRanges(t *testing.T) {
	t.Parallel()
	for prefix, end := range map[string]string{"": "\x00", "a": "b", "a/": "a0", "a\xff\xff": "b", "\xff": "\x00", "\xfe": "\xff"} {
		start, to := rangeOf(prefix)
		require.Equal(t, end, string(to), "%q", prefix)
		require.Equal(t, max(prefix, "\x00"), string(start))
	}
}
