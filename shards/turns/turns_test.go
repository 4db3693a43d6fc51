package turns

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// reading is a test wrapper for the Turns type, which is the concurrency limiter for long reads. It runs simulated long reads of one
// second each, and records the order in which they start.
type reading struct {
	*Turns
	started []string
}

// begin runs a simulated long read. The read records its name when it gets a concurrency slot.
func (r *reading) begin(ctx context.Context, tenant tenancy.TenantID, name string, result chan<- error) {
	_, err := r.AtLength(ctx, tenant, 2, func(interrupted func() error) (proto.Message, error) {
		r.mu.Lock()
		r.started = append(r.started, name)
		r.mu.Unlock()
		time.Sleep(time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
		return nil, interrupted()
	})
	if result != nil {
		result <- err
	}
}

// names returns the names of the reads that got a concurrency slot, in order.
func (r *reading) names() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.started)
}

func (r *reading) requireEmpty(t *testing.T) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	require.Empty(t, r.lines, "idle tenants use no memory")
	require.Zero(t, r.taken)
	require.Zero(t, r.waiting)
	require.Zero(t, r.ready.Len())
}

func TestTenantsGetConcurrencySlotsRoundRobin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &reading{Turns: New(1)}
		for i := range 4 {
			go r.begin(t.Context(), "flood", fmt.Sprint("flood", i), nil)
			synctest.Wait()
		}
		go r.begin(t.Context(), "b", "b0", nil)
		synctest.Wait()
		go r.begin(t.Context(), "c", "c0", nil)
		synctest.Wait()
		go r.begin(t.Context(), "b", "b1", nil)
		time.Sleep(10 * time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
		synctest.Wait()
		require.Equal(t, []string{"flood0", "b0", "c0", "flood1", "b1", "flood2", "flood3"}, r.names())
		r.requireEmpty(t)
	})
}

// Very long reads, such as counting a million keys, delay only each other and the reads of their own tenants. While one of them
// runs and others are waiting, another tenant's read of a few thousand keys must run immediately.
func TestVeryLongReadsDoNotBlockShorterReadsOfOtherTenants(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &reading{Turns: New(1)}
		finish, done := make(chan struct{}), make(chan error, 3)
		read := func(name string, checks int) ReadFunc {
			return func(interrupted func() error) (proto.Message, error) {
				for range checks {
					if err := interrupted(); err != nil {
						return nil, fmt.Errorf("read: %w", err)
					}
				}
				r.mu.Lock()
				r.started = append(r.started, name)
				r.mu.Unlock()
				if checks >= longChecks {
					<-finish
				}
				return nil, nil
			}
		}
		for _, name := range []string{"a0", "a1", "b0"} {
			go func() {
				_, err := r.AtLength(t.Context(), tenancy.TenantID(name[:1]), 2, read(name, 2*longChecks))
				done <- err
			}()
			synctest.Wait()
		}
		running, waiting := r.Count()
		require.Equal(t, [2]int{1, 2}, [2]int{running, waiting})

		_, err := r.Briefly(t.Context(), "quiet", read("quiet", longChecks/2))
		require.NoError(t, err)
		_, err = r.Briefly(t.Context(), "c", read("c0", 2*longChecks))
		require.ErrorIs(t, err, ErrLong)
		_, err = r.Briefly(t.Context(), "b", read("b1", longChecks/2))
		require.ErrorIs(t, err, ErrLong, "a tenant has only one slot at a time, for long and very long reads together")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = r.AtLength(ctx, "c", 2, read("c0", 2*longChecks))
		require.ErrorIs(t, err, context.DeadlineExceeded)

		for range 3 {
			finish <- struct{}{}
			require.NoError(t, <-done)
			synctest.Wait()
		}
		require.Equal(t, []string{"a0", "quiet", "b0", "a1"}, r.names())
		r.requireEmpty(t)
		(&reading{Turns: r.vast}).requireEmpty(t)
	})
}

func TestTenantHoldsOneConcurrencySlotAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &reading{Turns: New(3)}
		for i := range 3 {
			go r.begin(t.Context(), "a", fmt.Sprint("a", i), nil)
			synctest.Wait()
		}
		go r.begin(t.Context(), "b", "b0", nil)
		synctest.Wait()
		require.Equal(t, []string{"a0", "b0"}, r.names(), "the third slot stays free")
		time.Sleep(5 * time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
		synctest.Wait()
		require.Equal(t, []string{"a0", "b0", "a1", "a2"}, r.names())
		r.requireEmpty(t)
	})
}

func TestReadNeedsAConcurrencySlotOnlyOnceItBecomesLong(t *testing.T) {
	t.Parallel()
	r := New(1)
	read := func(checks int) ReadFunc {
		return func(interrupted func() error) (proto.Message, error) {
			for range checks {
				if err := interrupted(); err != nil {
					return nil, err
				}
			}
			return nil, nil
		}
	}

	_, err := r.Briefly(t.Context(), "a", read(5*shortChecks))
	require.NoError(t, err, "the read takes the free slot")
	require.True(t, r.Try("a"), "the read released its slot")
	_, err = r.Briefly(t.Context(), "b", read(shortChecks-1))
	require.NoError(t, err, "a short read needs no slot")
	_, err = r.Briefly(t.Context(), "b", read(shortChecks))
	require.ErrorIs(t, err, ErrLong)
	require.Len(t, r.lines, 1)

	r.End("a")
	require.Empty(t, r.lines)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = r.Briefly(ctx, "b", read(1))
	require.ErrorIs(t, err, context.Canceled)

	_, err = r.AtLength(t.Context(), "b", 1, func(func() error) (proto.Message, error) { return nil, errors.New("disk") })
	require.ErrorContains(t, err, "disk")
	require.Empty(t, r.lines)
	require.Panics(t, func() {
		_, _ = r.Briefly(t.Context(), "b", func(interrupted func() error) (proto.Message, error) {
			for range shortChecks {
				_ = interrupted()
			}

			panic("in a read")
		})
	})
	require.Empty(t, r.lines)
}

func TestCanceledReadLeavesTheWaitQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &reading{Turns: New(1)}
		go r.begin(t.Context(), "a", "a0", nil)
		synctest.Wait()
		ended := make(chan error, 3)
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()

		// The second waiting read times out at the exact moment when it gets the concurrency slot.
		exact, cancelExact := context.WithTimeout(t.Context(), time.Second)
		defer cancelExact()
		go r.begin(ctx, "b", "b0", ended)
		synctest.Wait()
		go r.begin(exact, "b", "b1", ended)
		synctest.Wait()
		go r.begin(t.Context(), "c", "c0", nil)
		synctest.Wait()
		require.ErrorIs(t, <-ended, context.DeadlineExceeded)
		require.ErrorIs(t, <-ended, context.DeadlineExceeded)

		time.Sleep(3 * time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
		synctest.Wait()
		require.Contains(t, r.names(), "c0", "an abandoned slot passes to the next waiter")
		require.NotContains(t, r.names(), "b0")
		r.requireEmpty(t)
	})
}

func TestWaitQueuesAreBounded(t *testing.T) {
	t.Parallel()
	r := New(1)
	require.True(t, r.Try("a"))
	for range turnsLineMax {
		_, _, err := r.join("a", 7)
		require.NoError(t, err)
	}
	_, _, err := r.join("a", 7)
	var busy *shards.BusyError
	require.ErrorAs(t, err, &busy)
	require.Equal(t, shards.BusyError{Shard: 7, Queue: "long reads", RetryAfter: turnRetryAfter}, *busy)
	for i := 0; r.waiting < turnsWaitingMax; i++ {
		_, _, err := r.join(tenancy.TenantID(fmt.Sprint(i)), 7)
		require.NoError(t, err)
	}
	_, _, err = r.join("late", 7)
	require.ErrorAs(t, err, &busy)
	require.NotContains(t, r.lines, tenancy.TenantID("late"))
}

// Even if many tenants have filled their wait queues, a new tenant can still queue a read. Once those tenants' reads have left
// the queues, a single tenant can use the full queue length again.
func TestFullWaitQueuesDoNotLockOutNewTenants(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		r := New(1)
		require.True(t, r.Try("reader"))
		var leave []func()
		fill := func(tenant tenancy.TenantID) (places int) {
			for ; ; places++ {
				line, read, err := r.join(tenant, 7)
				if err != nil {
					return places
				}

				leave = append(leave, func() { r.leave(line, read) })
			}
		}
		random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "who leaves"), 0))
		n := rapid.IntRange(1, 1000).Draw(t, "loud tenants")
		for range rapid.IntRange(1, 3).Draw(t, "rounds") {
			random.Shuffle(len(leave), func(i, j int) { leave[i], leave[j] = leave[j], leave[i] })

			for range len(leave) / 2 {
				leave[0]()
				leave = leave[1:]
			}
			for i := range n {
				fill(tenancy.TenantID(fmt.Sprint("loud", i)))
			}
		}
		require.Positive(t, fill("quiet"))

		for _, one := range leave {
			one()
		}
		require.Equal(t, turnsLineMax, fill("lone"))
	})
}

// This test starts, finishes and cancels reads at random. Running reads must never exceed the limit, and each tenant runs one read
// at a time, in FIFO order. No slot may stay free while a read could use it, and idle tenants must use no memory.
func TestConcurrencyLimiterProperties(t *testing.T) {
	t.Parallel()
	type waits struct {
		line *tenantQueue
		read any
		gone func()
	}

	rapid.Check(t, func(t *rapid.T) {
		most := rapid.IntRange(1, 3).Draw(t, "most")
		r := New(most)
		running, lines := map[tenancy.TenantID]int{}, map[tenancy.TenantID][]waits{}
		granted := map[tenancy.TenantID]func(){} // for each tenant, a function that cancels its read that has been granted a slot
		settle := func() {                       // this function updates the model, and checks that slots are granted in FIFO order
			for _, tenant := range []tenancy.TenantID{"a", "b", "c", "d"} {
				for len(lines[tenant]) > 0 {
					turn, _ := lines[tenant][0].read.(chan struct{})
					if !isClosed(turn) {
						break
					}

					running[tenant]++
					granted[tenant] = lines[tenant][0].gone
					lines[tenant] = lines[tenant][1:]
				}
				for _, w := range lines[tenant] {
					turn, _ := w.read.(chan struct{})
					require.False(t, isClosed(turn), "out of order")
				}
			}
		}

		t.Repeat(map[string]func(*rapid.T){
			"take": func(t *rapid.T) {
				tenant := rapid.SampledFrom([]tenancy.TenantID{"a", "b", "c", "d"}).Draw(t, "tenant")
				// The Take method first calls Try, and then joins the wait queue. A concurrency slot can become free between those two
				// steps. Simulate that by sometimes skipping the call to Try.
				if rapid.Bool().Draw(t, "try") && r.Try(tenant) {
					require.Empty(t, lines[tenant])

					running[tenant]++
					return
				}
				line, read, err := r.join(tenant, 1)
				require.NoError(t, err)
				lines[tenant] = append(lines[tenant], waits{line, read.Value, func() { r.leave(line, read) }})
				settle()
			},
			"end": func(t *rapid.T) {
				tenant := rapid.SampledFrom([]tenancy.TenantID{"a", "b", "c", "d"}).Draw(t, "tenant")
				if running[tenant] == 0 {
					t.Skip("the tenant has no running read")
				}

				running[tenant]--
				if gone := granted[tenant]; gone != nil && rapid.Bool().Draw(t, "too late") {
					gone()
				} else {
					r.End(tenant)
				}

				delete(granted, tenant)
				settle()
			},
			"give up": func(t *rapid.T) {
				tenant := rapid.SampledFrom([]tenancy.TenantID{"a", "b", "c", "d"}).Draw(t, "tenant")
				if len(lines[tenant]) == 0 {
					t.Skip("the tenant has no waiting read")
				}

				i := rapid.IntRange(0, len(lines[tenant])-1).Draw(t, "which")
				lines[tenant][i].gone()
				lines[tenant] = slices.Delete(lines[tenant], i, i+1)
				settle()
			},
			"": func(t *rapid.T) {
				total, waiting, atRest := 0, 0, 0
				for _, tenant := range []tenancy.TenantID{"a", "b", "c", "d"} {
					require.LessOrEqual(t, running[tenant], 1)

					total, waiting = total+running[tenant], waiting+len(lines[tenant])
					if running[tenant]+len(lines[tenant]) == 0 {
						atRest++
						require.NotContains(t, r.lines, tenant)
					}
					if running[tenant] == 0 && len(lines[tenant]) > 0 {
						require.Equal(t, most, r.taken, "a slot is free while a read is waiting")
					}
				}
				require.LessOrEqual(t, total, most)
				require.Equal(t, total, r.taken)
				require.Equal(t, waiting, r.waiting)
				require.Len(t, r.lines, 4-atRest)
			},
		})
	})
}

func isClosed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
