package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/tenancy/timespan"
)

// moment is a flag for a time in the past: a date and time, or how long ago it was.
type moment struct {
	time.Time
	now func() time.Time
	// ago is 0 unless the time was given relative to now.
	ago time.Duration
}

// The spellings of a time of the calendar; those without a zone are by the clock of this machine.
//
//nolint:gochecknoglobals // a table that nothing changes
var momentLayouts = []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02"}

// String implements pflag.Value.
func (m *moment) String() string {
	if m.IsZero() {
		return ""
	}
	return m.Format(time.RFC3339)
}

// Type implements pflag.Value.
func (*moment) Type() string { return "time" }

// Set implements pflag.Value.
func (m *moment) Set(text string) error {
	text = strings.TrimSpace(text)
	if ago, err := timespan.Parse(strings.TrimSpace(strings.TrimSuffix(text, "ago"))); err == nil && ago > 0 {
		m.Time, m.ago = m.now().Add(-ago), ago
		return nil
	}
	day, rest, hasTime := strings.Cut(strings.ToUpper(text), " ")
	if hasTime {
		day += "T" + strings.ReplaceAll(rest, " ", "")
	}
	for _, layout := range momentLayouts {
		if at, err := time.ParseInLocation(layout, strings.TrimSuffix(day, "UTC")+zoneOf(day), time.Local); err == nil {
			m.Time, m.ago = at, 0
			return nil
		}
	}
	return fmt.Errorf("%q is no time: write one like 2026-12-20T11:42:00Z, or 2h for two hours ago", text)
}

// parseMoment reads the value of a flag for a moment that may be to come; one that is not given stays as it is.
func parseMoment(flag, text string, to *time.Time) (err error) {
	if text == "" {
		return nil
	}
	if *to, err = time.Parse(time.RFC3339, text); err != nil {
		return usageError{fmt.Errorf("--%s %q is no moment such as 2030-01-31T08:00:00Z", flag, text)}
	}
	return nil
}

// zoneOf is what replaces the name of the zone that people write out.
func zoneOf(text string) string {
	if strings.HasSuffix(text, "UTC") {
		return "Z"
	}
	return ""
}
