package schedule_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/work"
)

func TestCatchingUpOnMissedRunsInStepsGivesTheSameResult(t *testing.T) {
	t.Parallel()
	catchUp := func(level uint32) string {
		n := newNamespace(t, "2026-03-29T00:30:00Z") // daylight saving time starts half an hour later
		n.OldLevel, n.Overhead = level, work.SliceUnits
		s := cron("*/10 * 0-22 * * *", "Europe/Berlin")
		s.CatchUp, s.Overlap = new(uint32(7)), flotillav1.Overlap_OVERLAP_ALLOW
		n.mustPut(s)
		n.pass(time.Hour)
		return n.ledger() + n.settle()
	}
	require.Equal(t, catchUp(work.Level-1), catchUp(work.Level))
}
