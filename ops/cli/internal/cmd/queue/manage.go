package queue

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/guptarohit/asciigraph"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List queues and their message counts",
		Example: "  $ flotilla queue list --prefix mails/",
	}
	out, prefix := output.Bind(env, cmd), cmdline.BindPrefix(cmd, "queues")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		all, err := api.Collect(ns.Queues(ctx, *prefix))
		if err != nil {
			return err
		}
		return printQueues(out, all...)
	})
}

func queueJSON(q *flotilla.QueueInfo) output.Object {
	return output.Object{
		{"name", q.Name},
		{"ready", q.Ready},
		{"in_flight", q.InFlight},
		{"delayed", q.Delayed},
		{"dead", q.Dead},
		{"stopped", q.Stopped},
		{"pause?", pauseJSON(q.Pause)},
		{"paused_groups?", q.PausedGroups},
		{"at_limit?", q.AtLimit},
		{"has_push_target?", q.HasPushTarget},
		{"oldest_age?", ageOf(q.OldestAt)},
		{"sent", q.Sent},
		{"delivered", q.Delivered},
		{"acked", q.Acked},
		{"returned", q.Returned},
		{"dead_lettered", q.DeadLettered},
		{"expired", q.Expired},
		{"canceled", q.Canceled},
		{"settings", settingsJSON(&q.Settings)},
	}
}

// ageOf returns the age of the oldest ready message, or "" if there is none.
func ageOf(oldestAt time.Time) string {
	if oldestAt.IsZero() {
		return ""
	}
	return max(0, time.Since(oldestAt)).Round(time.Second).String()
}

func printQueues(out *output.Printer, queues ...*flotilla.QueueInfo) error {
	header := []string{"NAME", "READY", "IN FLIGHT", "DELAYED", "DEAD", "OLDEST"}
	paused := slices.ContainsFunc(queues, func(q *flotilla.QueueInfo) bool { return pausesOf(q) != "" })
	if paused {
		header = append(header, "PAUSED")
	}
	return output.List(out, output.Each(queues), header, func(q *flotilla.QueueInfo) (any, []string) {
		row := []string{term.Quote(q.Name), output.Int(q.Ready), output.Int(q.InFlight), output.Int(q.Delayed), output.Int(q.Dead), ageOf(q.OldestAt)}
		if paused {
			row = append(row, pausesOf(q))
		}
		return queueJSON(q), row
	})
}

// pausesOf describes a queue's pause, and counts its paused groups. It returns "" if nothing is paused.
func pausesOf(q *flotilla.QueueInfo) string {
	var parts []string
	if q.Pause != nil {
		parts = append(parts, describePause(q.Pause))
	}
	if q.PausedGroups > 0 {
		parts = append(parts, countGroups(q.PausedGroups))
	}
	return strings.Join(parts, ", and ")
}

// printQueue prints a queue's counts, followed by the settings that have been set.
func printQueue(ctx context.Context, out *output.Printer, q *flotilla.Queue) error {
	info, err := q.Info(ctx)
	if err != nil {
		return err
	}
	var rows [][]string
	for name, field := range settings(&info.Settings) {
		if !field.IsZero() {
			rows = append(rows, []string{flagName(name), fmt.Sprint(field.Interface())})
		}
	}
	if err := printQueues(out, info); err != nil || out.JSON || len(rows) == 0 {
		return err
	}
	if err := out.Println(); err != nil {
		return err
	}
	return out.PrintTable([]string{"SETTING", "VALUE"}, rows)
}

func newPurgeCommand(env *term.Env) *cobra.Command {
	return api.DeleteCommand(env, &cobra.Command{
		Use:   "purge QUEUE",
		Short: "Delete all messages in a queue",
		Long: `Deletes all messages in a queue, but keeps its settings. On a terminal, it asks first unless --yes
is given.`,
		Example: "  $ flotilla queue purge mails",
	}, "all messages in the queue %q", func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		count, err := ns.Queue(args[0]).Purge(ctx)
		if err == nil {
			err = env.Printf("%d removed\n", count)
		}
		return err
	})
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	return api.DeleteCommand(env, &cobra.Command{
		Use:     "delete QUEUE",
		Short:   "Delete a queue with its messages and settings",
		Long:    "Deletes a queue with its messages, settings and push target. On a terminal, it asks first unless\n--yes is given.",
		Example: "  $ flotilla queue delete mails",
	}, "the queue %q with all its messages", func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return ns.Queue(args[0]).Delete(ctx)
	})
}

func newRedriveCommand(env *term.Env) *cobra.Command {
	var to, source string
	var ids []uint
	cmd := &cobra.Command{
		Use:     "redrive QUEUE",
		Short:   "Move dead letters back to their source queues",
		Example: "  $ flotilla queue redrive mails/dead\n  $ flotilla queue redrive mails/dead --message 17,23\n  $ flotilla queue redrive dead --source mails",
	}
	cmd.Flags().UintSliceVar(&ids, "message", nil, "move only the messages with these comma-separated `IDs`")
	cmd.Flags().StringVar(&to, "to", "", "move the messages to this queue instead")
	cmd.Flags().StringVar(&source, "source", "", "move only the dead letters that came from this queue")
	config.OnCommandLine(cmd.Flags(), "source")
	cmd.MarkFlagsMutuallyExclusive("message", "source")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		var moved int
		var err error
		switch q := ns.Queue(args[0]); {
		case cmd.Flags().Changed("message"):
			moved, err = redriveEach(ctx, q, ids, to)
		case cmd.Flags().Changed("source"):
			moved, err = q.RedriveFrom(ctx, source, to)
		default:
			moved, err = q.Redrive(ctx, to)
		}
		if err == nil || moved > 0 {
			term.Writef(env.Out, "%d redriven\n", moved)
		}
		return err
	})
}

// redriveEach continues after a message that is gone or in flight, so that an interrupted command can be repeated.
func redriveEach(ctx context.Context, q *flotilla.Queue, ids []uint, to string) (moved int, failed error) {
	for _, id := range ids {
		err := q.RedriveMessage(ctx, uint64(id), to)
		if err == nil {
			moved++
			continue
		}
		failed = errors.Join(failed, fmt.Errorf("message %d: %w", id, err))
		if !errors.Is(err, flotilla.ErrMessageNotFound) && !errors.Is(err, flotilla.ErrMessageInFlight) {
			break
		}
	}
	return moved, failed
}

func newStatsCommand(env *term.Env) *cobra.Command {
	var watch bool
	cmd := &cobra.Command{
		Use:   "stats QUEUE",
		Short: "Show a queue's message counts and throughput",
		Long: `Shows a queue's message counts. With --watch, it plots the backlog and the send and acknowledgment
rates every second. Without a terminal, it prints one line per second.`,
		Example: "  $ flotilla queue stats mails --watch",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().BoolVar(&watch, "watch", false, "refresh every second until interrupted")
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, outages *api.OutageLog) error {
		q := ns.Queue(args[0])
		if watch {
			return watchQueue(ctx, out, q, outages)
		}
		outages.Stop()
		info, err := q.Info(ctx)
		if err != nil {
			return err
		}
		return printQueues(out, info)
	})
}

// statsEvery is the refresh interval of --watch.
const statsEvery = time.Second

func watchQueue(ctx context.Context, out *output.Printer, q *flotilla.Queue, outages *api.OutageLog) error {
	var shown queuePlot
	var policy *api.RetryPolicy // nil until the first success
	for range pacing.Every(ctx, statsEvery) {
		start := time.Now()
		info, err := q.Info(ctx)
		if err == nil {
			policy = &api.RetryPolicy{}
			outages.End()
		}
		switch {
		case ctx.Err() != nil:
			return nil // interrupted by the user
		case err != nil && policy != nil && policy.ShouldRetry(err):
			outages.Begin(start, err)
			continue
		case err != nil:
			return err
		case out.JSON:
			err = out.PrintJSON(queueJSON(info))
		case out.Terminal:
			err = shown.add(info, time.Now()).draw(out.Out)
		default:
			sent, acked := shown.add(info, time.Now()).rates()
			err = out.Printf("%d ready, %d in flight, %d delayed, %d dead; %.0f sent/s, %.0f acknowledged/s\n",
				info.Ready, info.InFlight, info.Delayed, info.Dead, sent, acked)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// A queuePlot charts the last minute of a queue.
type queuePlot struct {
	last               *flotilla.QueueInfo
	at                 time.Time
	ready, sent, acked []float64
}

func (p *queuePlot) add(info *flotilla.QueueInfo, now time.Time) *queuePlot {
	rate := func(now, before uint64, during time.Duration) float64 {
		if now < before { // the queue was recreated, which resets its counters
			before = 0
		}
		return float64(now-before) / during.Seconds()
	}
	p.ready = append(p.ready, float64(info.Ready))
	if p.last != nil {
		p.sent = append(p.sent, rate(info.Sent, p.last.Sent, now.Sub(p.at)))
		p.acked = append(p.acked, rate(info.Acked, p.last.Acked, now.Sub(p.at)))
	}
	for _, series := range []*[]float64{&p.ready, &p.sent, &p.acked} {
		*series = (*series)[max(0, len(*series)-output.PlotSeconds):]
	}
	p.last, p.at = info, now
	return p
}

// rates returns the most recent rates.
func (p *queuePlot) rates() (sent, acked float64) {
	if len(p.sent) == 0 {
		return 0, 0
	}
	return p.sent[len(p.sent)-1], p.acked[len(p.acked)-1]
}

// draw clears the terminal, and draws the chart.
func (p *queuePlot) draw(out io.Writer) error {
	sent, acked := p.rates()
	text := fmt.Sprintf("\x1b[H\x1b[2J%s: %d ready, %d in flight, %d delayed, %d dead\n\n%s\n", term.Quote(p.last.Name),
		p.last.Ready, p.last.InFlight, p.last.Delayed, p.last.Dead,
		asciigraph.Plot(p.ready, asciigraph.Height(8), asciigraph.LowerBound(0), asciigraph.Precision(0), asciigraph.Caption("ready messages")))
	if len(p.sent) > 0 {
		text += "\n" + asciigraph.PlotMany([][]float64{p.sent, p.acked},
			asciigraph.Height(8), asciigraph.LowerBound(0), asciigraph.Precision(0),
			asciigraph.SeriesColors(asciigraph.Blue, asciigraph.Green), asciigraph.SeriesLegends("sent", "acknowledged"),
			asciigraph.Caption(fmt.Sprintf("per second: %.0f sent, %.0f acknowledged", sent, acked))) + "\n"
	}
	_, err := io.WriteString(out, text)
	return err
}
