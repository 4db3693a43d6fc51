package compare

import (
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
	"github.com/flotillakv/flotilla/tests/bench/internal/svgplot"
)

// plotted returns a report with every data point that the -plots flag measures.
func plotted(keysMost int) *report {
	r := &report{Command: "go run . -plots <dir>", CPUs: 2, GoVersion: "go1.26.8", Spread: harness.SpreadEven, Beside: "etcd 3.7.3"}
	for _, s := range plotSettings(keysMost) {
		for _, callers := range s.callers {
			for i, workload := range []string{"put", "get"} {
				rate := float64(callers) * 40_000 * float64(i+1) / float64(callers+100)
				of := func(times float64) harness.Result {
					return harness.Result{OpsPerSecond: rate / times, P99: time.Duration(float64(callers+20) * times * float64(50*time.Microsecond))}
				}
				r.Plots = append(r.Plots, comparison{
					Workload: workload, Callers: callers, Keys: s.keys, ValueBytes: s.valueBytes,
					Flotilla: of(1), Etcd: of(2.5),
				})
			}
		}
	}
	return r
}

func TestPlotsAreRedrawnFromSavedDataPoints(t *testing.T) {
	t.Parallel()
	first, second := t.TempDir(), t.TempDir()
	r := plotted(1_000_000)
	require.NoError(t, r.drawPlots(first))
	points := filepath.Join(first, PointsFile)
	require.NoError(t, harness.WriteJSON(points, r))
	require.NoError(t, DrawAgain(points, second))

	for _, tc := range []struct {
		file  string
		ticks []string
	}{
		{"by-callers.svg", []string{"1", "16", "64", "256", "1,024"}},
		{"by-keys.svg", []string{"10,000", "100,000", "1,000,000"}},
		{"by-value-size.svg", []string{"32", "256", "4,096"}},
	} {
		svg, err := os.ReadFile(filepath.Join(first, tc.file))
		require.NoError(t, err)
		again, err := os.ReadFile(filepath.Join(second, tc.file))
		require.NoError(t, err)
		require.Equal(t, string(svg), string(again))
		texts := textsOf(t, string(svg))
		for _, text := range append(tc.ticks, "put", "get", "Flotilla", "etcd 3.7.3", "p99, ms", "tests/bench: go run . -plots <dir>") {
			require.Contains(t, texts, text, tc.file)
		}
	}
}

// textsOf returns the text elements of an SVG, which must be well-formed.
func textsOf(t *testing.T, svg string) []string {
	t.Helper()
	var texts []string
	decoder := xml.NewDecoder(strings.NewReader(svg))
	for {
		token, err := decoder.Token()
		if errors.Is(err, io.EOF) {
			return texts
		}
		require.NoError(t, err)
		if data, ok := token.(xml.CharData); ok {
			texts = append(texts, string(data))
		}
	}
}

func TestPlotsSupportDarkMode(t *testing.T) {
	t.Parallel()
	svg, err := plotted(PlotKeys).drawChart(charts()[0])
	require.NoError(t, err)
	_, drawing, found := strings.Cut(svg, "</style>")
	require.True(t, found)
	require.NotContains(t, drawing, "#", "a colour that is the same by light and dark")
	for _, k := range svgplot.Inks() {
		require.Contains(t, drawing, "var(--"+k.Name+")")
	}
}

func TestPlottingFailsWithoutDataPoints(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "other.json")
	require.NoError(t, harness.WriteJSON(file, report{}))
	require.ErrorContains(t, DrawAgain(file, t.TempDir()), "has no points")
	require.NoError(t, os.WriteFile(file, []byte("{"), 0o600))
	require.ErrorContains(t, DrawAgain(file, t.TempDir()), "other.json")

	r := plotted(PlotKeys)
	r.Plots = r.Plots[:2]
	require.ErrorContains(t, r.drawPlots(t.TempDir()), "1 points of put")
}
