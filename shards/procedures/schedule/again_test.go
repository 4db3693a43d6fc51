package schedule_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestPuttingAPausedScheduleKeepsThePauseAndItsMissedRun(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, "2026-06-01T00:30:00Z")
	n.mustPut(cron("@hourly", ""))
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s"})
	n.pass(time.Hour)
	n.mustPut(cron("@hourly", ""))
	n.pass(time.Minute)
	require.Empty(t, n.settle())
	require.True(t, do[*flotillav1.GetScheduleResponse](n, &flotillav1.GetScheduleRequest{Name: "s"}).GetSchedule().GetPaused())
	do[*flotillav1.PauseScheduleResponse](n, &flotillav1.PauseScheduleRequest{Name: "s", Resume: true})
	require.Equal(t, "2026-06-01T01:00:00Z", n.settle())
}

func TestNewTimeZoneRulesNeitherRepeatNorLoseARun(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, line string
		after      time.Duration
		hours      int32
		want       string
	}{
		{"today's run has happened, and moves into the future", "0 12 * * *", 150 * time.Minute, -1, "2026-06-02T13:00:00Z"},
		{"today's run is pending, and moves into the past", "0 12 * * *", 90 * time.Minute, 1, "2026-06-01T11:00:00Z 2026-06-02T11:00:00Z"},
		{"an hourly schedule keeps its interval", "0 * 1 6 *", 750 * time.Minute, -1, "2026-06-01T23:00:00Z 2026-06-02T00:00:00Z"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			n := newNamespace(t, "2026-06-01T10:00:00Z")
			s := cron(test.line, "UTC")
			s.Overlap = flotillav1.Overlap_OVERLAP_ALLOW
			n.mustPut(s)
			n.pass(test.after)
			n.settle()
			update := &internalv1.UpdateZone{Name: "s", Zone: "UTC", Offsets: []*flotillav1.ZoneOffset{{Offset: test.hours * 3600}}}
			require.NoError(t, n.Apply(t, &internalv1.Command{Operation: &internalv1.Command_UpdateZone{UpdateZone: update}}).Err)
			for range 26 {
				n.pass(time.Hour)
			}
			require.Equal(t, test.want, n.settle())
		})
	}
}
