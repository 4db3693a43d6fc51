package host_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/shards/watch"
)

// held is how long a test delays the step that it measures.
const held = 20 * time.Millisecond

// hold waits long enough for the delay to be measurable, even on a busy machine.
func hold(t *testing.T) {
	t.Helper()
	began := time.Now()
	require.Eventually(t, func() bool { return time.Since(began) >= held }, waitMax, time.Millisecond)
}

// measured returns the histogram metric with the given name, for the data shard or for the whole node.
func (n *node) measured(name string) *dto.Histogram { return n.metric(name).GetHistogram() }

// counted returns the value of the data shard's counter metric with the given name.
func (n *node) counted(name string) float64 { return n.metric(name).GetCounter().GetValue() }

func (n *node) metric(name string) *dto.Metric {
	n.t.Helper()
	families, err := n.metrics.Gather()
	require.NoError(n.t, err)
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			if len(m.GetLabel()) == 0 || m.GetLabel()[0].GetValue() == fmt.Sprint(dataShard) {
				return m
			}
		}
	}
	return nil
}

// The slow-operation log must report where a write was delayed. Waiting to be proposed, because too many entries are in flight, is
// reported as "queued". Waiting for an earlier Raft entry to be applied is reported as "logged".
func TestSlowLogAttributesWriteDelaysToTheRightStep(t *testing.T) {
	t.Parallel()
	for inFlight, part := range map[int]string{1: "queued", 2: "logged"} {
		t.Run(part, func(t *testing.T) {
			t.Parallel()
			log := &shardstest.Log{}
			n := newNode(t, host.Config{
				InFlightMax: inFlight, Slow: shards.NewSlowLog(held, log.Logger(), prometheus.NewRegistry()),
			})
			command, err := shards.Encode(putCommand(10, "secret-key", "secret-value"))
			require.NoError(t, err)
			applying, release := make(chan struct{}), make(chan struct{})
			require.NoError(t, n.host.Submit(dataShard, &shards.Call{
				Tenant: "first", TellsSlow: true, Command: command, Done: func(machine.Result) {
					close(applying)
					<-release
				},
			}))
			<-applying
			answered := make(chan machine.Result, 1)
			call := &shards.Call{Tenant: "second", Command: command, Done: func(r machine.Result) { answered <- r }}
			require.NoError(t, n.host.Submit(dataShard, call))
			times := func() time.Duration {
				at, ok := call.Times()
				require.True(t, ok)
				return map[string]time.Duration{"queued": at.Queued, "logged": at.Logged}[part]
			}
			require.Eventually(t, func() bool { return times() >= held }, waitMax, time.Millisecond, "the delay is reported by Times while it is still in progress")
			close(release)
			require.NoError(t, (<-answered).Err)

			require.Eventually(t, func() bool { return len(log.Find(t, "tenant", "second")) == 1 }, waitMax, time.Millisecond)
			told := log.Find(t, "tenant", "second")[0]
			require.Equal(t, "slow operation", told["msg"])
			require.Equal(t, "WARN", told["level"])
			require.Equal(t, "Put", told["operation"])
			require.EqualValues(t, 10, told["namespace_id"])
			require.EqualValues(t, dataShard, told["shard_id"])
			require.GreaterOrEqual(t, told[part], float64(held))
			require.NotContains(t, log.Text(), "secret")
			require.NotContains(t, log.Text(), "first", "the host does not log calls whose callers log them")

			h := n.measured(map[string]string{"queued": "flotilla_shard_queue_seconds", "logged": "flotilla_shard_log_seconds"}[part])
			require.GreaterOrEqual(t, h.GetSampleSum(), held.Seconds())
			require.GreaterOrEqual(t, n.measured("flotilla_shard_apply_seconds").GetSampleSum(), held.Seconds(), "the first write kept the shard busy")
		})
	}
}

func TestWaitTimeIsMeasuredOnlyForLinearizableReads(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	n.put(10, "k", "v")
	before := n.measured("flotilla_shard_read_wait_seconds").GetSampleCount()
	for _, c := range []shards.Consistency{shards.Linearizable, shards.Serializable} {
		_, err := n.host.Query(t.Context(), dataShard, 10, c, &flotillav1.GetRequest{Key: []byte("k")})
		require.NoError(t, err)
	}
	require.Equal(t, before+1, n.measured("flotilla_shard_read_wait_seconds").GetSampleCount(), "only the linearizable read waits")
}

// A node without peers skips ReadIndex, because no other node can have acknowledged a write.
func TestSingleNodeReadsSkipReadIndex(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	before := n.counted("flotilla_shard_read_rounds_total")
	require.Positive(t, before, "the replica ran a read round at startup to catch up with its log")
	for i := range 10 {
		value := fmt.Sprint(i)
		n.put(10, "k", value)
		require.Equal(t, value, string(n.get(10, "k").GetValue()))
	}
	require.InDelta(t, before, n.counted("flotilla_shard_read_rounds_total"), 0)
}

func TestWatchDelayIsMeasured(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	stream := n.watchAll(10, watch.Spec{})
	n.put(10, "k", "v")
	hold(t)
	n.events(stream, 1)
	require.GreaterOrEqual(t, n.measured("flotilla_watch_delay_seconds").GetSampleSum(), held.Seconds())
}
