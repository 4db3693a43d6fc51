package soak

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// A soak test is divided into periods of equal length, and `parts` is their number. warmPart is the index of the first period after
	// the warm-up. The last period is compared with that baseline.
	parts, warmPart = 5, 2
	// warmRun is the shortest test duration that includes ten minutes of warm-up. Memory and disk usage grow for that long, because
	// shards keep each response for ten minutes to deduplicate retries.
	warmRun = 25 * time.Minute
	// samplesMin is the minimum number of samples that one period of the soak test needs for the resource growth check.
	samplesMin = 4

	mib = 1 << 20
)

// A gauge is a measure of a node's resource use that must not grow.
type gauge struct {
	name string
	// allowance is the tolerated increase.
	allowance float64
}

const (
	resident   = "resident MiB"
	heap       = "Go heap MiB"
	goroutines = "goroutines"
	openFiles  = "open files"
	diskSpace  = "disk MiB"
	diskFiles  = "files on disk"
	// logCuts counts how often the node has truncated a Raft log. It is sampled with the gauges, but is expected to grow.
	logCuts = "log cuts"
)

// The gauges function returns the resource measurements that must not grow. The tolerated increase of each equals a normal fluctuation of
// that resource.
func gauges() []gauge {
	return []gauge{
		// The store allocates and frees memtables of 32 MiB.
		{resident, 32},
		// The heap is measured after a garbage collection. Maps and slices grow in steps, and log indexes vary with the log's length.
		{heap, 8},
		// This allows for calls and streams in progress, but still detects a leak of one goroutine per fault.
		{goroutines, 10},
		// The store keeps its SSTables open, and their number varies.
		{openFiles, 16},
		// The Raft logs of the two data shards each allocate and free space in segments of 16 MiB.
		{diskSpace, 32},
		// The store compacts after up to eight memtable flushes. Each flush creates two files: an SSTable and a value file.
		{diskFiles, 16},
	}
}

// The level function returns the lower quartile of the values. The quartile ignores peaks caused by faults, and is stable for sawtooth
// patterns. Unlike the minimum, it does not depend on a single sample.
func level(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[len(values)/4]
}

// judge compares the lower quartiles of an earlier period and the last period. It returns an error if the gauge has grown by more than
// its tolerated increase.
func (g gauge) judge(earlier, last []float64) error {
	if len(earlier) < samplesMin || len(last) < samplesMin {
		return fmt.Errorf("%s: %d and %d samples are too few", g.name, len(earlier), len(last))
	}
	if from, to := level(earlier), level(last); to > from+g.allowance {
		return fmt.Errorf("%s grew from %.1f to %.1f, by more than %.0f", g.name, from, to, g.allowance)
	}
	return nil
}

// inParts splits evenly spaced samples into the equal periods of the soak test.
func inParts[T any](values []T) (divided [parts][]T) {
	for i := range parts {
		divided[i] = values[i*len(values)/parts : (i+1)*len(values)/parts]
	}
	return divided
}

func TestLeakCheckDetectsGrowingResourceUsage(t *testing.T) {
	t.Parallel()
	sawtooth := func(second int) float64 { return 100 + float64(second%150)/5 }
	for name, c := range map[string]struct {
		at    func(second int) float64
		grows bool
	}{
		"constant":                {func(int) float64 { return 100 }, false},
		"sawtooth":                {sawtooth, false},
		"fills up in ten minutes": {func(s int) float64 { return float64(min(s, 600)) }, false},
		"peak at the end":         {func(s int) float64 { return 100 + 500*float64(s/1700) }, false},
		"leaks 1 MiB a minute":    {func(s int) float64 { return 100 + float64(s)/60 }, true},
		"leaks under a sawtooth":  {func(s int) float64 { return sawtooth(s) + float64(s)/60 }, true},
		"leaks with each fault":   {func(s int) float64 { return 100 + float64(s/45) }, true},
	} {
		var values []float64
		for second := 0; second < 1800; second += 10 {
			values = append(values, c.at(second))
		}
		divided := inParts(values)
		err := gauge{name: heap, allowance: 8}.judge(divided[warmPart], divided[parts-1])
		require.Equal(t, c.grows, err != nil, "%s: %v", name, err)
	}
	require.ErrorContains(t, gauge{}.judge([]float64{1, 1, 1, 1}, nil), "too few", "a node without samples must not pass the check")
}
