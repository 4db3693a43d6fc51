package harness

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// Median returns the median, or the lower middle value for an even count.
func Median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[(len(sorted)-1)/2]
}

// Table is a text table. Its first row is the header.
type Table struct{ Rows [][]string }

// Row appends a row.
func (t *Table) Row(cells ...string) { t.Rows = append(t.Rows, cells) }

// Beside replaces "etcd" in every cell with the name of the server that Flotilla is compared with.
func (t Table) Beside(name string) Table {
	for _, row := range t.Rows {
		for i := range row {
			row[i] = strings.ReplaceAll(row[i], "etcd", name)
		}
	}
	return t
}

// Print aligns the first column to the left and the others to the right.
func (t Table) Print(out io.Writer) {
	var widths []int
	for _, row := range t.Rows {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	for _, row := range t.Rows {
		var line strings.Builder
		for i, cell := range row {
			width := widths[i]
			if i == 0 {
				width = -width
			} else {
				line.WriteString("  ")
			}
			fmt.Fprintf(&line, "%*s", width, cell)
		}
		fmt.Fprintln(out, strings.TrimRight(line.String(), " "))
	}
}

// Thousands formats a whole number with thousands separators.
func Thousands(n float64) string {
	digits := fmt.Sprintf("%.0f", n)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// Latency formats a duration with about three significant digits.
func Latency(d time.Duration) string {
	if d < time.Millisecond {
		return fmt.Sprintf("%d us", d.Microseconds())
	}
	milliseconds := float64(d) / float64(time.Millisecond)
	if milliseconds < 100 {
		return fmt.Sprintf("%.1f ms", milliseconds)
	}
	return fmt.Sprintf("%.0f ms", milliseconds)
}

// Megabytes formats a size in millions of bytes.
func Megabytes(bytes int64) string { return fmt.Sprintf("%.0f MB", float64(bytes)/1e6) }

// Ratio formats a divided by b.
func Ratio(a, b float64) string {
	if b == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f", a/b)
}

// AnswerTime formats a latency, or marks the call as failed.
func AnswerTime(d time.Duration) string {
	if d == Never {
		return "failed"
	}
	return Latency(d)
}
