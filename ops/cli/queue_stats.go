package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/guptarohit/asciigraph"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/clock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newQueueStatsCommand(env *Env) *cobra.Command {
	var watch bool
	cmd := &cobra.Command{
		Use:   "stats QUEUE",
		Short: "Tell what is in a queue, and how fast it moves",
		Long: `Tells what is in a queue. With --watch it draws each second how many messages wait, and how
many are sent and acknowledged; where there is no terminal it prints a line each second.`,
		Example: "  $ flotilla queue stats mails --watch",
		Args:    args(cobra.ExactArgs(1)),
	}
	output := bindOutput(cmd)
	cmd.Flags().BoolVar(&watch, "watch", false, "go on until it is ended")
	return lastingCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, says *interruptions) error {
		q := ns.Queue(args[0])
		if watch {
			return watchQueue(ctx, env, output.json(), q, says)
		}
		says.stop()
		info, err := q.Info(ctx)
		if err != nil {
			return err
		}
		return printQueues(env, output.json(), info)
	})
}

// statsEvery is how often a queue is looked at that is watched.
const statsEvery = time.Second

func watchQueue(ctx context.Context, env *Env, asJSON bool, q *flotilla.Queue, says *interruptions) error {
	var shown queuePlot
	var waits *patience // nil until the queue was shown once
	for range clock.Every(ctx, statsEvery) {
		asked := time.Now()
		info, err := q.Info(ctx)
		if err == nil {
			waits = &patience{}
			says.end()
		}
		switch {
		case ctx.Err() != nil:
			return nil // the person who ended it knows
		case err != nil && waits != nil && waits.goesOn(err):
			says.begin(asked, err)
			continue
		case err != nil:
			return err
		case asJSON:
			err = printJSON(env.Out, shownQueue(info))
		case env.Terminal:
			err = shown.add(info, time.Now()).draw(env.Out)
		default:
			sent, acked := shown.add(info, time.Now()).rates()
			err = sayf(env.Out, "%d ready, %d in flight, %d delayed, %d dead; %.0f sent/s, %.0f acknowledged/s\n",
				info.Ready, info.InFlight, info.Delayed, info.Dead, sent, acked)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// plotSeconds is how far back a plot goes.
const plotSeconds = 60

// A queuePlot is a queue over the last minute.
type queuePlot struct {
	last               *flotilla.QueueInfo
	at                 time.Time
	ready, sent, acked []float64
}

func (p *queuePlot) add(info *flotilla.QueueInfo, now time.Time) *queuePlot {
	rate := func(now, before uint64, during time.Duration) float64 {
		if now < before { // the queue was forgotten meanwhile, and counts anew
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
		*series = (*series)[max(0, len(*series)-plotSeconds):]
	}
	p.last, p.at = info, now
	return p
}

// rates are those of the last second.
func (p *queuePlot) rates() (sent, acked float64) {
	if len(p.sent) == 0 {
		return 0, 0
	}
	return p.sent[len(p.sent)-1], p.acked[len(p.acked)-1]
}

// draw draws it in the place of what a terminal shows.
func (p *queuePlot) draw(out io.Writer) error {
	sent, acked := p.rates()
	text := fmt.Sprintf("\x1b[H\x1b[2J%s: %d ready, %d in flight, %d delayed, %d dead\n\n%s\n", printable([]byte(p.last.Name)),
		p.last.Ready, p.last.InFlight, p.last.Delayed, p.last.Dead,
		asciigraph.Plot(p.ready, asciigraph.Height(8), asciigraph.LowerBound(0), asciigraph.Precision(0), asciigraph.Caption("messages that wait")))
	if len(p.sent) > 0 {
		text += "\n" + asciigraph.PlotMany([][]float64{p.sent, p.acked},
			asciigraph.Height(8), asciigraph.LowerBound(0), asciigraph.Precision(0),
			asciigraph.SeriesColors(asciigraph.Blue, asciigraph.Green), asciigraph.SeriesLegends("sent", "acknowledged"),
			asciigraph.Caption(fmt.Sprintf("a second, now %.0f sent and %.0f acknowledged", sent, acked))) + "\n"
	}
	_, err := io.WriteString(out, text)
	return err
}
