package output

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
)

// Int formats an integer in decimal.
func Int[T ~int | ~int64 | ~uint32 | ~uint64](n T) string { return fmt.Sprintf("%d", n) }

// Time formats a time as RFC 3339 in UTC.
func Time(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// Timestamp is like Time, but returns "-" for nil.
func Timestamp(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return t.AsTime().Format(time.RFC3339)
}

// ShortBytes formats a size compactly, such as 1.2GiB.
func ShortBytes(bytes uint64) string {
	return scaled(float64(bytes), 1024, cmdline.ByteUnits())
}

// ShortNumber formats a number in at most four characters.
func ShortNumber(n float64) string { return scaled(n, 1000, []string{"", "k", "M", "G", "T"}) }

// scaled formats n in the unit that needs the fewest digits. Each unit is step times the previous one.
func scaled(n, step float64, units []string) string {
	i, decimals := 0, 0
	for ; i < len(units)-1 && n >= step-0.5; i++ {
		n /= step
	}
	if n < 9.95 && i > 0 {
		decimals = 1
	}
	return strconv.FormatFloat(n, 'f', decimals, 64) + units[i]
}

// Gauge draws a progress bar.
func Gauge(done, all int) string {
	const width = 20
	filled := 0
	if all > 0 {
		filled = min(max(done, 0)*width/all, width)
	}
	return strings.Repeat("█", filled) + strings.Repeat("░", width-filled)
}

// BarWidth is the width of the longest bar.
const BarWidth = 24

// Bar draws value relative to most, in eighths of a cell. A nonzero value is always visible.
func Bar(value, most uint64) string {
	if value == 0 {
		return ""
	}
	eighths := max(1, int(float64(value)/float64(most)*BarWidth*8+0.5))
	text := strings.Repeat("█", eighths/8)
	if rest := eighths % 8; rest > 0 {
		text += string(rune('█' + 8 - rest))
	}
	return text
}

// Bytes formats a size, such as 1.2 GiB.
func Bytes(bytes float64) string {
	units := append(cmdline.ByteUnits(), "PiB")
	i := 0
	for bytes >= 1024 && i < len(units)-1 {
		bytes /= 1024
		i++
	}
	if i == 0 {
		return fmt.Sprintf("%.0f B", bytes)
	}
	return fmt.Sprintf("%.1f %s", bytes, units[i])
}

// Ranges formats ascending numbers, such as 0-3,7.
func Ranges(numbers []int) string {
	var text strings.Builder
	for i := 0; i < len(numbers); i++ {
		first := i
		for i+1 < len(numbers) && numbers[i+1] == numbers[i]+1 {
			i++
		}
		if text.Len() > 0 {
			text.WriteByte(',')
		}
		text.WriteString(Int(numbers[first]))
		if i > first {
			fmt.Fprintf(&text, "-%d", numbers[i])
		}
	}
	return text.String()
}
