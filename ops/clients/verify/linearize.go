package verify

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/metrics"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sync/errgroup"
)

const (
	// searchesMax is the number of history partitions that are checked concurrently, so that a partition that is slow to check
	// does not delay the others.
	searchesMax = 4
	// stepsUnbounded is the number of search steps between checks of the time and memory limits.
	stepsUnbounded = 1024
)

// linearize searches for an order of the calls that the model allows. It returns a violation if there is none, or an ordinary
// error if it runs out of time or memory.
func linearize(ctx context.Context, model porcupine.Model, history []porcupine.Operation, b Bounds, f *Finding) error {
	ctx, cancel := context.WithTimeout(ctx, b.CheckTime)
	defer cancel()
	parts := model.Partition(history)
	errs, pictures := make([]error, len(parts)), make([][]byte, len(parts))
	var searches errgroup.Group
	searches.SetLimit(searchesMax)
	for i, part := range parts {
		searches.Go(func() error {
			pictures[i], errs[i] = search(ctx, model, part, b)
			return nil
		})
	}
	_ = searches.Wait()
	first := slices.IndexFunc(errs, isViolation)
	if first < 0 {
		return cmp.Or(errs...)
	}
	f.Picture = pictures[first]
	return errors.Join(slices.DeleteFunc(errs, func(err error) bool { return !isViolation(err) })...)
}

// search checks one partition of a history. Once a time or memory limit is exceeded, it makes the model reject
// every step, which ends the search.
func search(ctx context.Context, model porcupine.Model, part []porcupine.Operation, b Bounds) (picture []byte, beyond error) {
	steps, bounded := 0, model
	bounded.Partition = nil
	bounded.Step = func(state, in, out any) (bool, any) {
		if beyond == nil && steps%stepsUnbounded == 0 {
			beyond = b.exceeded(ctx)
		}
		if steps++; beyond != nil {
			return false, state
		}
		return model.Step(state, in, out)
	}

	if porcupine.CheckOperations(bounded, part) {
		return nil, nil
	}
	if beyond != nil {
		return nil, beyond
	}

	// No valid order exists. Search again to find the call at which the longest valid order ends.
	_, info := porcupine.CheckOperationsVerbose(bounded, part, 0)
	if beyond != nil {
		return nil, violated("no linearization explains %d calls, starting with %s", len(part), describeCall(model, part[0]))
	}
	var page bytes.Buffer
	_ = porcupine.Visualize(model, info, &page) // the visualization is optional, since the error describes the violation
	return page.Bytes(), violated("no linearization explains %s", describeCall(model, unplaced(part, info)))
}

// unplaced returns the call to blame for a violation. Among the calls that are missing from the longest valid order that the
// checker found, it is the call that returned first.
func unplaced(part []porcupine.Operation, info porcupine.LinearizationInfo) porcupine.Operation {
	var longest []int
	for _, order := range info.PartialLinearizations()[0] {
		if len(order) > len(longest) {
			longest = order
		}
	}
	placed := make([]bool, len(part))
	for _, i := range longest {
		placed[i] = true
	}
	first := -1
	for i, op := range part {
		if !placed[i] && (first < 0 || op.Return < part[first].Return) {
			first = i
		}
	}
	return part[max(first, 0)]
}

// exceeded returns an error if the search has run out of time or memory.
func (b Bounds) exceeded(ctx context.Context) error {
	if ctx.Err() != nil {
		return fmt.Errorf("the checker ran out of time (%s)", b.CheckTime)
	}
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	if metrics.Read(heap); b.CheckBytes > 0 && heap[0].Value.Uint64() > b.CheckBytes {
		return fmt.Errorf("the checker ran out of memory (%d MiB)", b.CheckBytes>>20)
	}
	return nil
}

func describeCall(model porcupine.Model, op porcupine.Operation) string {
	answered := "never"
	if op.Return != Never {
		answered = "at " + time.Duration(op.Return).String()
	}
	what := strings.TrimSpace(model.DescribeOperation(op.Input, op.Output))
	return fmt.Sprintf("[%s] called at %s, returned %s", what, time.Duration(op.Call), answered)
}

// writeHistory writes the calls, grouped by key group or lock name and sorted by start time.
func writeHistory(w io.Writer, model porcupine.Model, history []porcupine.Operation) {
	for _, part := range model.Partition(history) {
		slices.SortFunc(part, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
		for _, op := range part {
			fmt.Fprintf(w, "caller %d: %s\n", op.ClientId, describeCall(model, op))
		}
		fmt.Fprintln(w)
	}
}
