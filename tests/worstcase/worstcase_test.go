package worstcase_test

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
	"github.com/flotillakv/flotilla/shards/work"
)

// A worstCase is a scenario that makes some state machine steps, such as requests or timers, as expensive as possible.
type worstCase struct {
	name string
	// n is the smaller of the two sizes at which the test runs the case. The `full` field is the size that the benchmark uses.
	n, full int
	// The bounds field lists the steps that the case covers, with their work limits. Each step must occur after shard.measure is called.
	bounds bounds
	// failsBefore is set if the case must exceed its work limits at the feature level before work.Level, which introduced those limits.
	// That proves that the case is large enough to exercise them.
	failsBefore bool
	run         func(s *shard, n int)
}

// The bounds type maps a step's name to the maximum units of work for one run of that step, regardless of the case's size. A step is a
// request or command ("Put"), a kind of timer ("queue timer: purge"), or the cleanup of one item whose lease has ended ("queue lease").
type bounds map[string]int

const (
	// The constant `few` is the work limit of a step that accesses a fixed number of small rows.
	few = 64
	// The constant `slice` is the default work limit for one firing of a timer. largeSlice adds a margin for the largest message, which
	// is never split.
	slice      = 2 * work.SliceUnits
	largeSlice = 8 * work.SliceUnits
	// The constant `background` is the work limit of a maintenance command. It is also the default limit for the ExpireLeases command.
	background = work.BackgroundUnits + largeSlice
	// The constant `inline` is the work limit of a step that does some work immediately, and defers the rest to a timer.
	inline = procedure.InlineUnits + largeSlice
	// The constant `request` is the most work that an atomic request can do before it is rejected for reaching the work limit.
	request = work.RequestUnitsMax + largeSlice
	// The constant `scan` is the work limit of a read that may visit a whole namespace. Such a read bypasses the Raft log, and can be
	// interrupted.
	scan = 10_000_000
)

func cases() []worstCase {
	return slices.Concat(keyCases(), leaseCases(), ttlCases(), commandCases(), queueRequestCases(), queueTimerCases(), jobCases(), lockCases(), scheduleCases(),
		registryCases(), configCases(), workGroupCases(), rateLimitCases(), triggerCases())
}

func TestEveryRequestAndTimerHasADeclaredLimitOnItsWork(t *testing.T) {
	declared := bounds{
		"Call":        0, // only wraps the operations of procedures
		"WatchCreate": 0, // never reaches the state machine; shards/watch tests its cost
	}
	for _, c := range cases() {
		maps.Copy(declared, c.bounds)
	}
	var steps []string
	ops := machine.Requests()
	for _, p := range machine.Procedures() {
		ops = append(ops, p.Ops...)
		require.Equal(t, p.Wake != nil, len(p.Timers) > 0, "procedure %d must list its timers in Procedure.Timers", p.ID)
		for _, kind := range p.Timers {
			steps = append(steps, timerStep(p, kind))
		}
		if p.LeaseEnded != nil {
			steps = append(steps, leaseStep(p))
		}
	}
	for _, op := range ops {
		steps = append(steps, stepOf(op.Request().ProtoReflect().Descriptor()))
	}
	commands := (&internalv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("operation").Fields()
	for i := range commands.Len() {
		steps = append(steps, stepOf(commands.Get(i).Message()))
	}
	steps = slices.DeleteFunc(steps, func(step string) bool { _, ok := declared[step]; return ok })
	require.Empty(t, steps, "add each of these steps to the bounds of a case")
}

func TestWorkPerStepIsBoundedAndTotalWorkGrowsLinearly(t *testing.T) {
	for _, c := range cases() {
		t.Run(c.name, func(t *testing.T) {
			small, large := c.runAt(t, inMemory(), machine.Level, c.n), c.runAt(t, inMemory(), machine.Level, 10*c.n)
			t.Logf("total %d and %d, most %v", small.total, large.total, large.most)
			require.Empty(t, c.violations(small))
			require.Empty(t, c.violations(large))
			for step := range c.bounds {
				require.Contains(t, large.most, step, "the case does not run a step that it declares")
			}
			// Allow 15 times the work for 10 times the size, because only the larger case defers some work to timers. Quadratic work would grow
			// 100 times.
			require.LessOrEqual(t, large.total, 15*small.total+slice, "the total work grows faster than the size")
		})
	}
}

func TestWorstCasesAreLargeEnoughToExceedTheWorkLimitsWithTheOldBehavior(t *testing.T) {
	for _, c := range cases() {
		if c.failsBefore {
			t.Run(c.name, func(t *testing.T) {
				violations := c.violations(c.runAt(t, inMemory(), work.Level-1, 10*c.n))
				t.Log(violations)
				require.NotEmpty(t, violations)
			})
		}
	}
}

func BenchmarkWorstCase(b *testing.B) {
	for _, c := range cases() {
		b.Run(c.name, func(b *testing.B) {
			var u *usage
			for b.Loop() {
				u = c.runAt(b, store.Config{Dir: b.TempDir()}, machine.Level, c.full)
			}
			b.ReportMetric(0, "ns/op") // the default metric would include the preparation
			b.ReportMetric(u.longest.Seconds()*1000, "ms/longest-"+u.longestStep)
			b.ReportMetric(u.longestExpiry.Seconds()*1000, "ms/longest-timers")
			b.ReportMetric(u.cpu.Seconds(), "s/total")
			b.ReportMetric(float64(u.total), "units/total")
			for _, violation := range c.violations(u) {
				b.Log(violation)
			}
		})
	}
}

func inMemory() store.Config {
	cfg := storetest.NewDisk().Config()
	cfg.MemTableBytes = 32 << 20 // avoids compactions, which would remove the tombstones whose cost is measured
	return cfg
}

func (c worstCase) runAt(tb testing.TB, cfg store.Config, level uint32, n int) *usage {
	tb.Helper()
	runtime.LockOSThread() // threadCPU measures a single OS thread
	defer runtime.UnlockOSThread()
	st, err := store.Open(cfg)
	require.NoError(tb, err)
	defer func() { require.NoError(tb, st.Close()) }()
	s := newShard(tb, st.Shard(1), level)
	defer s.observeProcedures()()
	c.run(s, n)
	s.pass(0)
	return s.usage
}

func (c worstCase) violations(u *usage) []string {
	found := slices.Sorted(maps.Values(u.uncounted))
	for _, step := range slices.Sorted(maps.Keys(u.most)) {
		bound, declared := c.bounds[step]
		switch {
		case declared:
		case step == "ExpireLeases":
			bound = background
		case strings.Contains(step, " timer: "):
			bound = slice
		default:
			bound = few
		}
		if u.most[step] > bound {
			found = append(found, fmt.Sprintf("%s did %d units of work, and its bound is %d", step, u.most[step], bound))
		}
	}
	return found
}
