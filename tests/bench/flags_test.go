package main

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

func TestOptions(t *testing.T) {
	t.Parallel()
	o, err := parseOptions([]string{"-workloads", "put, txn", "-callers", "1,8", "-memory-limit", "1.8GB"}, io.Discard)
	require.NoError(t, err)
	require.Len(t, o.Workloads, 2)
	require.Equal(t, "txn", o.Workloads[1].Name)
	require.Equal(t, []int{1, 8}, o.Callers)
	require.Equal(t, harness.ByteSize(1_800_000_000), o.MemoryLimit)

	o, err = parseOptions([]string{"-workloads", "none"}, io.Discard)
	require.NoError(t, err)
	require.Empty(t, o.Workloads)

	o, err = parseOptions(nil, io.Discard)
	require.NoError(t, err)
	require.Len(t, o.Workloads, 6, "locks are measured only when they are named")
	require.Equal(t, harness.SpreadEven, o.Spread)
	o, err = parseOptions([]string{"-workloads", "lock,lock-one", "-waiters", "5000"}, io.Discard)
	require.NoError(t, err)
	require.Len(t, o.Workloads, 2)
	require.Equal(t, 5000, o.Waiters)
}

func TestInvalidOptionsAreReported(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		args []string
		want string
	}{
		{[]string{"-workloads", "putt"}, `no "putt"`},
		{[]string{"-callers", "1,x"}, `"x" is not a positive number`},
		{[]string{"-callers", "0"}, `"0" is not a positive number`},
		{[]string{"-keys", "99", "-callers", "1"}, "-keys must be at least 100"},
		{[]string{"-keys", "500", "-callers", "501"}, "a key per caller"},
		{[]string{"-rounds", "0", "-slice", "-1s"}, "-slice must be positive"},
		{[]string{"-value-bytes", "2000000"}, "-value-bytes must be at most"},
		{[]string{"-namespaces", "-1"}, "cannot be negative"},
		{[]string{"-waiters", "9"}, "-waiters must be 10 to 100000"},
		{[]string{"-waiters", "100001"}, "-waiters must be 10 to 100000"},
		{[]string{"-cgroup", "/x"}, "-cgroup needs -memory-limit"},
		{[]string{"-memory-limit", "much"}, "not a size"},
		{[]string{"-traces", "1.5"}, "-traces must be from 0 to 1"},
		{[]string{"-kubernetes", "99"}, "-kubernetes must be 100 to 1000000 nodes"},
		{[]string{"-kubernetes", "5k"}, "-kubernetes"},
		{[]string{"-kubernetes-time", "0s"}, "-kubernetes-time must be 1s to 1h"},
		{[]string{"-kubernetes", "100", "-kubernetes-search", "-1s"}, "-kubernetes-search cannot be negative"},
		{[]string{"-kubernetes-search", "1m"}, "-kubernetes-search needs -kubernetes"},
		{[]string{"-kubernetes-stock-bytes", "10001"}, "-kubernetes-stock-bytes must be 1 to 10000"},
		{[]string{"-plots", "x", "-plots-keys", "99999"}, "-plots-keys must be 100000 to 100000000"},
		{[]string{"-plots-from", "x"}, "-plots-from needs -plots"},
		{[]string{"-spread", "odd"}, "it must be one of even, skewed, growing"},
		{[]string{"-sync-delay", "2s"}, "-sync-delay must be 0 to 1s"},
		{[]string{"-sync-delay", "2"}, "-sync-delay"},
		{[]string{"extra"}, `unexpected argument "extra"`},
	} {
		_, err := parseOptions(tc.args, io.Discard)
		require.ErrorContains(t, err, tc.want, "%v", tc.args)
	}
}
