package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// fakeTarget keeps keys in memory, and can be made to return wrong responses.
type fakeTarget struct {
	Target // nil: no workload of this package watches

	mu       sync.Mutex
	revision uint64
	kvs      map[string]Found

	// locks has a channel per lock, which holds a token while the lock is free.
	locks  map[string]chan struct{}
	leases int

	shortValues, staleReads, missingKeys, lostSwaps, sameTokens bool
}

func (f *fakeTarget) Put(_ context.Context, key string, value []byte) (uint64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.revision++
	f.kvs[key] = Found{f.revision, len(value)}
	return f.revision, nil
}

func (f *fakeTarget) Get(_ context.Context, key string, _ bool) (Found, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	got, ok := f.kvs[key]
	if !ok {
		return Found{}, fmt.Errorf("no key %s", key)
	}
	if f.shortValues {
		got.Bytes--
	}
	if f.staleReads {
		got.Revision--
	}
	return got, nil
}

func (f *fakeTarget) Range(_ context.Context, start, end string) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := 0
	for key := range f.kvs {
		if key >= start && key < end {
			n++
		}
	}
	if f.missingKeys {
		n--
	}
	return n, nil
}

func (f *fakeTarget) Swap(ctx context.Context, key string, value []byte, known uint64) (uint64, error) {
	f.mu.Lock()
	same := f.kvs[key].Revision == known && !f.lostSwaps
	f.mu.Unlock()
	if !same {
		return 0, errors.New("another revision")
	}
	return f.Put(ctx, key, value)
}

func (f *fakeTarget) Fill(ctx context.Context, pairs []Pair) error {
	for _, p := range pairs {
		if _, err := f.Put(ctx, p.key, p.value); err != nil {
			return err
		}
	}
	return nil
}

func (f *fakeTarget) Close() error { return nil }

func (f *fakeTarget) HoldLease(context.Context) (HeldLease, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.leases++
	return &fakeLease{target: f}, nil
}

type fakeLease struct {
	target *fakeTarget
	held   chan struct{}
}

func (s *fakeLease) Lock(ctx context.Context, name string) (uint64, error) {
	f := s.target
	f.mu.Lock()
	if f.locks[name] == nil {
		f.locks[name] = make(chan struct{}, 1)
		f.locks[name] <- struct{}{}
	}
	s.held = f.locks[name]
	f.mu.Unlock()
	select {
	case <-s.held:
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.sameTokens {
		f.revision++
	}
	return f.revision, nil
}

func (s *fakeLease) Unlock(context.Context) error {
	s.held <- struct{}{}
	return nil
}

func (s *fakeLease) Close(context.Context) error {
	s.target.mu.Lock()
	defer s.target.mu.Unlock()
	s.target.leases--
	return nil
}

// newFake returns a preloaded fakeTarget, and a Side (one of the two servers being compared) whose only client is that fake.
func newFake(t *testing.T, d Data) (*fakeTarget, *Side) {
	t.Helper()
	f := &fakeTarget{kvs: make(map[string]Found), locks: make(map[string]chan struct{})}
	s := &Side{Name: "fake", Clients: []Target{f}}
	require.NoError(t, Preload(t.Context(), s, d, newProgress(t.Output())))
	require.Len(t, f.kvs, d.Keys)
	return f, s
}

func TestEveryWorkloadRunsAndDetectsWrongResponses(t *testing.T) {
	t.Parallel()
	faults := map[string]func(*fakeTarget){
		"get":              func(f *fakeTarget) { f.shortValues = true },
		"get-serializable": func(f *fakeTarget) { f.shortValues = true },
		"put-get":          func(f *fakeTarget) { f.staleReads = true },
		"range":            func(f *fakeTarget) { f.missingKeys = true },
		"txn":              func(f *fakeTarget) { f.lostSwaps = true },
		"lock":             func(f *fakeTarget) { f.sameTokens = true },
		"lock-one":         func(f *fakeTarget) { f.sameTokens = true },
	}
	for _, w := range workloads() {
		t.Run(w.Name, func(t *testing.T) {
			t.Parallel()
			d := NewData(300, 16)
			f, s := newFake(t, d)
			callers := NewCallers(s, d, 7)
			require.NoError(t, PrepareCallers(t.Context(), w, callers))
			latencies, elapsed, err := runLoad(t.Context(), w, callers, 5*time.Millisecond)
			require.NoError(t, err)
			require.GreaterOrEqual(t, len(latencies), len(callers))
			require.Positive(t, elapsed)
			if w.Name == "load" {
				require.Len(t, f.kvs, d.Keys+len(latencies)*FillKeys, "the load workload must write only new keys")
			} else {
				require.Len(t, f.kvs, d.Keys, "a workload writes preloaded keys only")
			}

			if fault, ok := faults[w.Name]; ok {
				fault(f)
				_, _, err = runLoad(t.Context(), w, callers, time.Hour)
				require.Error(t, err)
			}
			require.NoError(t, FinishCallers(t.Context(), w, callers))
			require.Zero(t, f.leases)
		})
	}
}

func TestContendedAndUncontendedLockWorkloads(t *testing.T) {
	t.Parallel()
	d := NewData(100, 1)
	f, s := newFake(t, d)
	callers := NewCallers(s, d, 4)
	run := func(name string) {
		w := workloads()[slices.IndexFunc(workloads(), func(w Workload) bool { return w.Name == name })]
		require.NoError(t, PrepareCallers(t.Context(), w, callers))
		latencies, _, err := runLoad(t.Context(), w, callers, time.Millisecond)
		require.NoError(t, err)
		waits := 0
		for _, c := range callers {
			waits += len(c.waits)
		}
		if name == "lock-one" {
			require.Len(t, latencies, waits)
		} else {
			require.Zero(t, waits)
		}
	}
	run("lock-one")
	require.Len(t, f.locks, 1)
	run("lock")
	require.Len(t, f.locks, 1+len(callers))
}

func TestCallersWriteDisjointKeys(t *testing.T) {
	t.Parallel()
	d := NewData(103, 1)
	_, s := newFake(t, d)
	owner := make(map[string]int)
	for _, c := range NewCallers(s, d, 10) {
		require.NoError(t, prepareSwap(t.Context(), c))
		for range 200 {
			key := c.ownKey()
			require.Equal(t, c.id, ownerOf(owner, key, c.id), key)
		}
		known := make(map[string]bool)
		for _, swap := range c.swaps {
			require.Equal(t, c.id, ownerOf(owner, swap.key, c.id), swap.key)
			require.False(t, known[swap.key], "a caller must not track the same key twice")
			known[swap.key] = true
		}
	}
}

// ownerOf returns the first caller that used a key. If the key is new, it records the given caller as the owner.
func ownerOf(owner map[string]int, key string, caller int) int {
	if first, ok := owner[key]; ok {
		return first
	}
	owner[key] = caller
	return caller
}

func TestLoadStopsOnCancellationOrFirstError(t *testing.T) {
	t.Parallel()
	d := NewData(100, 1)
	_, s := newFake(t, d)
	callers := NewCallers(s, d, 4)

	var calls atomic.Int64
	broken := errors.New("broken")
	failing := Workload{Name: "failing", Op: func(ctx context.Context, _ *Caller) error {
		if calls.Add(1) == 1 {
			return broken
		}
		<-ctx.Done()
		return ctx.Err()
	}}
	_, _, err := runLoad(t.Context(), failing, callers, time.Hour)
	require.ErrorIs(t, err, broken)

	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(broken)
	_, _, err = runLoad(ctx, failing, callers, time.Hour)
	require.ErrorIs(t, err, broken)
	require.ErrorIs(t, Rest(ctx, time.Hour), broken)
}

func TestKeyNamesAreOrdered(t *testing.T) {
	t.Parallel()
	require.Equal(t, "bench/0000000000", KeyName(0))
	require.Equal(t, "bench/0001234567", KeyName(1234567))
	require.Less(t, KeyName(999_999), KeyName(1_000_000))
}
