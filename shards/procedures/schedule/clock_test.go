package schedule_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// setClockBack pauses the schedule, sets the wall clock back, and resumes the schedule.
func (n *namespace) setClockBack(d time.Duration) {
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s"})
	n.Time -= uint64(d.Milliseconds())
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s", Resume: true})
}

func TestScheduleCreatedWhileTheClockWasAheadStillRuns(t *testing.T) {
	t.Parallel()
	for _, s := range []*flotillav1.Schedule{every(time.Hour), cron("0 * * * *", "")} {
		n := newNamespace(t, "2026-01-02T00:00:00Z")
		n.mustPut(s)
		n.setClockBack(24 * time.Hour)
		n.pass(time.Hour)
		require.Equal(t, "2026-01-01T01:00:00Z", n.settle())
	}
}

// After the clock is set back, a schedule must not repeat a run, even one from before an upgrade. A schedule remembers its past runs as a
// limited number of time ranges. The test exceeds that limit by making the schedule miss every second run.
func TestScheduledRunIsNotRepeatedAfterTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-01-01T00:00:00Z")
	n.OldLevel = 10
	n.mustPut(every(time.Hour))
	ran := make(map[string]bool)
	run := func(steps int, step time.Duration) {
		for range steps {
			n.pass(step)
			if due := n.settle(); due != "" {
				require.NotContains(t, ran, due)
				ran[due] = true
			}
		}
	}
	run(3, time.Hour)
	n.OldLevel = 0
	run(12, 2*time.Hour)
	n.setClockBack(27 * time.Hour)
	run(28, time.Hour)
	require.Contains(t, ran, "2026-01-02T02:00:00Z", "it was missed the first time")
	require.Contains(t, ran, "2026-01-02T04:00:00Z")
	do[*flotillav1.DeleteScheduleResponse](n, &flotillav1.DeleteScheduleRequest{Name: "s"})
	require.Empty(t, n.Rows)
}
