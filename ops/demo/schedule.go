package demo

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func scheduleScene() Scene {
	return Scene{
		Title:    "Scheduling",
		Sentence: "A schedule enqueues one message per run, however many workers are waiting.",
		Commands: []string{
			"flotilla schedule put stock jobs count --every 1s",
			"flotilla schedule put nightly jobs sum --cron '30 2 * * *' --zone CET",
			"flotilla schedule runs stock",
		},
		play: (*demo).playSchedule,
	}
}

const (
	jobsQueue = "jobs"
	// runsAwaited is how many runs the scene waits for, and runsDrawn how many of the newest it draws.
	runsAwaited = 3
	runsDrawn   = 4
)

func (d *demo) playSchedule(ctx context.Context) (string, error) {
	often := flotilla.Schedule{Name: "stock", Every: time.Second, Queue: jobsQueue, Body: []byte("count")}
	nightly := flotilla.Schedule{Name: "nightly", Cron: "30 2 * * *", Zone: "CET", Queue: jobsQueue, Body: []byte("sum")}
	zone, err := time.LoadLocation(nightly.Zone)
	if err != nil {
		return "", err
	}
	tonight, err := d.ns.Schedules.Put(ctx, nightly)
	if err != nil {
		return "", err
	}
	if _, err := d.ns.Schedules.Put(ctx, often); err != nil {
		return "", err
	}
	for i := range 3 {
		d.spawn(fmt.Sprintf("worker-%d", i+1), func(ctx context.Context) error {
			return d.ns.Queue(jobsQueue).Consume(ctx, func(ctx context.Context, _ *flotilla.Message) error {
				_, err := d.ns.KV.Add(ctx, "stock/counted", 1, nil)
				return err
			}, &flotilla.ConsumeOptions{Concurrency: 1, Grace: time.Millisecond, OnError: ignoreFailure})
		})
	}
	ledger := follow(ctx, &d.running, func(ctx context.Context) ([]flotilla.ScheduleRun, error) { return d.ns.Schedules.Runs(ctx, often.Name) })
	d.picture = func() []string {
		runs := ledger()
		var lines []string
		for _, run := range slices.Backward(runs[:min(len(runs), runsDrawn)]) {
			lines = append(lines, drawRun(run))
		}
		return slices.Concat(
			beside(2,
				box(accent, 37, often.Name, fmt.Sprintf("every %s", often.Every), timeline(runs, time.Now(), 33)),
				box(accent, 37, nightly.Name, nightly.Cron+" in "+nightly.Zone, faint.of("next on ")+tonight.In(zone).Format("Mon 2 Jan at 15:04"))),
			arrows(1),
			box(good, pictureColumns, "runs of "+often.Name, padded(lines, runsDrawn)...))
	}
	d.say(ctx, "The cluster runs the schedule, and three workers consume the queue %s.", jobsQueue)
	var done []flotilla.ScheduleRun
	err = d.until(ctx, "the schedule has run", func() (bool, error) {
		done = slices.DeleteFunc(slices.Clone(ledger()), func(run flotilla.ScheduleRun) bool { return run.Going || run.Skipped != "" })
		return len(done) >= runsAwaited, nil
	})
	if err != nil {
		return "", err
	}
	d.confirm(ctx, "Each run is one message, and the run history shows its outcome.")
	d.show(ctx)
	return "one message per run, each one recorded", nil
}

func drawRun(run flotilla.ScheduleRun) string {
	due := faint.of("due ") + run.DueAt.Local().Format(time.TimeOnly) + faint.of("  →  ")
	if run.Skipped != "" {
		return due + bad.of("✗ skipped: %s", run.Skipped)
	}
	state := good.of("✓ done")
	if run.Going {
		state = busy.of("○ running")
	}
	return due + fmt.Sprintf("message %-4d", run.MessageID) + faint.of("%-22s", fmt.Sprintf("sent after %d ms", run.SentAt.Sub(run.DueAt).Milliseconds())) + state
}

// timeline draws runs as dots that move left as they age.
func timeline(runs []flotilla.ScheduleRun, now time.Time, columns int) string {
	const perColumn, present = time.Second / 6, " now"
	cells := slices.Repeat([]string{faint.of("─")}, columns-len(present))
	for _, run := range runs {
		if ago := int(now.Sub(run.DueAt) / perColumn); run.Skipped == "" && ago >= 0 && ago < len(cells) {
			cells[len(cells)-1-ago] = good.of("●")
		}
	}
	return strings.Join(cells, "") + faint.of(present)
}
