package harness

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTableIsAligned(t *testing.T) {
	t.Parallel()
	var tab Table
	tab.Row("name", "n", "latency")
	tab.Row("a long name", "1,000", "1 us")
	tab.Row("b", "2")
	var out strings.Builder
	tab.Print(&out)
	require.Equal(t, strings.TrimPrefix(`
name             n  latency
a long name  1,000     1 us
b                2
`, "\n"), out.String())
}

func TestCellFormatting(t *testing.T) {
	t.Parallel()
	for want, got := range map[string]string{
		"0":         Thousands(0.4),
		"999":       Thousands(999),
		"1,000":     Thousands(999.6),
		"1,234,567": Thousands(1234567),
		"250 us":    Latency(250 * time.Microsecond),
		"1.5 ms":    Latency(1500 * time.Microsecond),
		"1500 ms":   Latency(1500 * time.Millisecond),
		"1801 MB":   Megabytes(1_800_600_000),
		"2.50":      Ratio(5, 2),
		"-":         Ratio(1, 0),
	} {
		require.Equal(t, want, got)
	}
}

func TestProgressIsPrintedEveryTenPercentWithoutATerminal(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	p := newProgress(&out)
	p.Begin("load", 40, "keys")
	for range 40 {
		p.Add(1)
	}
	p.End()
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	require.Len(t, lines, 10)
	require.Contains(t, lines[0], "load  10 %")
	require.Contains(t, lines[9], "load 100 %")
}
