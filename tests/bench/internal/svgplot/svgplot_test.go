package svgplot

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"gonum.org/v1/plot"
)

func TestAxesEndAtTicks(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		least, most float64
		scale       func(*plot.Axis)
		want        string
	}{
		{900, 35_600, FromZero, "0 10,000 20,000 30,000 40,000"},
		{0.3, 4, FromZero, "0 1 2 3 4"},
		{0, 0, FromZero, "0 1"},
		{0.7, 45, ByFactors, "0.5 1 2 5 10 20 50"},
		{2, 2, ByFactors, "2 5"},
		{0, 0, ByFactors, "0.001 0.002"},
	} {
		a := plot.Axis{Min: tc.least, Max: tc.most}
		tc.scale(&a)
		var labels []string
		for _, tick := range a.Tick.Marker.Ticks(a.Min, a.Max) {
			require.GreaterOrEqual(t, tick.Value, a.Min)
			require.LessOrEqual(t, tick.Value, a.Max)
			labels = append(labels, tick.Label)
		}
		require.Equal(t, tc.want, strings.Join(labels, " "))
		require.LessOrEqual(t, a.Min, max(tc.least, 0.001))
		require.GreaterOrEqual(t, a.Max, tc.most)
	}
}
