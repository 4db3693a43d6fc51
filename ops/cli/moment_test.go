package cli

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
)

// Common time formats are accepted, and others are rejected with an example.
func TestCommonTimeFormatsAreAccepted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		local := time.Date(2026, 12, 20, 11, 42, 0, 0, time.Local) //nolint:gosmopolitan // a time without a zone is local
		utc := time.Date(2026, 12, 20, 11, 42, 0, 0, time.UTC)
		for text, want := range map[string]time.Time{
			"2026-12-20T11:42:00Z":      utc,
			"2026-12-20t11:42:00z":      utc,
			"2026-12-20 11:42Z":         utc,
			"2026-12-20 11:42 UTC":      utc,
			"2026-12-20 12:42 +01:00":   utc,
			"2026-12-20T12:42:00+01:00": utc,
			" 2026-12-20 11:42 ":        local,
			"2026-12-20T11:42:00":       local,
			"2h":                        now.Add(-2 * time.Hour),
			"90m ago":                   now.Add(-90 * time.Minute),
			"1d":                        now.Add(-24 * time.Hour),
		} {
			var m cmdline.PastTime
			require.NoError(t, m.Set(text), text)
			require.True(t, want.Equal(m.Time), "%s: %s", text, m.Time)
		}
		for _, text := range []string{"", "soon", "-2h", "20.12.2026", "11:42", "2026-13-01"} {
			var m cmdline.PastTime
			require.ErrorContains(t, m.Set(text), "invalid time", text)
		}
	})
}
