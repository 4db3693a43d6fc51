package verify

import (
	"context"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
)

// A workload passes only if its history was fully checked. If the check runs out of time or memory, or the workload does not complete, the
// verdict is Inconclusive (invariants V1 and V2).
func TestUncheckedHistoryDoesNotPass(t *testing.T) {
	t.Parallel()
	read := func(value int) []porcupine.Operation {
		found := [KeysPerGroup]Version{{Value: value, Count: 1, Revision: 2}}
		return []porcupine.Operation{
			{Input: Input{Kind: Put, Value: 1}, Output: Output{Revision: 2}, Call: 0, Return: 1},
			{Input: Input{Kind: Get}, Output: Output{Found: found}, Call: 2, Return: 3},
		}
	}
	checks := func(history []porcupine.Operation, b Bounds) func(*Part) {
		return func(p *Part) {
			p.check = func(ctx context.Context, _ Bounds, f *Finding) error {
				return linearize(ctx, KeysModel(), history, b, f)
			}
		}
	}

	runtime.GC() // the live heap metric is not set until the first collection
	for seen, tt := range map[string]struct {
		spoil func(*Part)
		want  Verdict
	}{
		"":                        {checks(read(1), Bounds{CheckTime: time.Hour}), Passed},
		"explains [get group0/0:": {checks(read(7), Bounds{CheckTime: time.Hour}), Violated},
		"out of time":             {checks(read(1), Bounds{}), Inconclusive},
		"out of memory":           {checks(read(7), Bounds{CheckTime: time.Hour, CheckBytes: 1}), Inconclusive},
		"too few":                 {func(p *Part) { p.needed = 2 }, Inconclusive},
		"did not finish":          {func(p *Part) { p.run = func(ctx context.Context) { <-ctx.Done() } }, Inconclusive},
		"the disk is full":        {func(p *Part) { p.run = func(context.Context) { p.workerPool.fail(errors.New("the disk is full")) } }, Inconclusive},
		"sent twice":              {func(p *Part) { p.run = func(context.Context) { p.workerPool.fail(violated("sent twice")) } }, Violated},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &Part{run: func(context.Context) {}, needed: 1, count: func() int { return 1 }, summary: func() string { return "" }, record: func(io.Writer) {}}
			tt.spoil(p)
			f := new(workerPool).start(t.Context(), p).Finish(t.Context(), Bounds{Patience: time.Minute})
			require.Equal(t, tt.want, f.Verdict, seen)
			require.Contains(t, strings.Join(f.Seen, "\n"), seen)
			require.Equal(t, tt.want == Violated, len(f.History) > 0)
		})
	}
}
