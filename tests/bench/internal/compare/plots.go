package compare

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// The values that -plots uses for the parameters that a chart does not vary.
const (
	plotCallers    = 256
	PlotKeys       = 100_000
	plotValueBytes = 256
)

// PlotKeysMost is the largest key count, chosen to fit on small disks.
const PlotKeysMost = 100_000_000

// PointsFile stores the measurements of -plots, next to the plots.
const PointsFile = "points.json"

// plotSetting is a number of keys, the size of their values, and the numbers of callers to measure.
type plotSetting struct {
	keys, valueBytes int
	callers          []int
}

// plotSettings lists the settings that -plots measures. Each setting gets new servers, and is measured with plotCallers callers first.
// That way, the points that are compared across settings all come from freshly preloaded servers.
func plotSettings(keysMost int) []plotSetting {
	settings := []plotSetting{
		{PlotKeys, plotValueBytes, []int{plotCallers, 1, 16, 64, 1024}},
		{PlotKeys / 10, plotValueBytes, []int{plotCallers}},
		{PlotKeys, 32, []int{plotCallers}},
		{PlotKeys, 4096, []int{plotCallers}},
	}
	if keysMost > PlotKeys {
		settings = append(settings, plotSetting{keysMost, plotValueBytes, []int{plotCallers}})
	}
	return settings
}

// MeasurePlots measures puts and gets in all settings, and draws them.
func (b *Scenario) MeasurePlots(ctx context.Context) error {
	measured, err := harness.ParseWorkloads("put,get")
	if err != nil {
		return err
	}
	settings := plotSettings(b.Opts.PlotsKeys)
	total := 0
	for _, s := range settings {
		total += len(s.callers) * len(measured)
	}
	began := time.Now()
	for _, s := range settings {
		d := harness.NewData(s.keys, s.valueBytes)
		d.Spread = b.Opts.Spread
		first := len(b.report.Plots)
		err := b.withSides(ctx, func(sides harness.Both[*harness.Side]) error {
			if err := b.preload(ctx, sides, d); err != nil {
				return err
			}
			for _, callers := range s.callers {
				for _, w := range measured {
					point, err := b.measureWorkload(ctx, sides, d, w, callers)
					if err != nil {
						return err
					}
					b.report.Plots = append(b.report.Plots, point)
					b.Progress.Say("%d of %d points after %s", len(b.report.Plots), total, time.Since(began).Round(time.Second))
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("%s keys of %d B: %w", harness.Thousands(float64(s.keys)), s.valueBytes, err)
		}
		fmt.Fprintf(b.Out, "\n%s keys of %d B, spread %s\n\n", harness.Thousands(float64(s.keys)), s.valueBytes, d.Spread)
		speedTable(b.report.Plots[first:]).Beside(b.Opts.Other()).Print(b.Out)
		fmt.Fprintln(b.Out)
	}
	if err := os.MkdirAll(b.Opts.PlotsDir, 0o755); err != nil {
		return err
	}
	return errors.Join(b.WriteReport(filepath.Join(b.Opts.PlotsDir, PointsFile)), b.report.drawPlots(b.Opts.PlotsDir))
}

// DrawAgain redraws the plots from saved measurements.
func DrawAgain(from, dir string) error {
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	var r report
	if err := json.Unmarshal(text, &r); err != nil {
		return fmt.Errorf("read %s: %w", from, err)
	}
	if len(r.Plots) == 0 {
		return fmt.Errorf("%s has no points: -plots measures them, and writes them to %s", from, PointsFile)
	}
	return r.drawPlots(dir)
}
