package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newScheduleCommand(env *Env) *cobra.Command {
	return group("schedule", "Send messages to queues when they are due",
		newSchedulePutCommand(env), newScheduleNextCommand(env), newScheduleListCommand(env), newScheduleRunsCommand(env),
		newScheduleActCommand(env, "run", "Send a schedule's message now", func(ctx context.Context, s *flotilla.Schedules, name string) error {
			id, err := s.Run(ctx, name)
			if err == nil {
				err = say(env.Out, id)
			}
			return err
		}),
		newScheduleActCommand(env, "pause", "Have a schedule pause", func(ctx context.Context, s *flotilla.Schedules, name string) error {
			return s.Pause(ctx, name)
		}),
		newScheduleActCommand(env, "resume", "Have a schedule go on that pauses", func(ctx context.Context, s *flotilla.Schedules, name string) error {
			return s.Resume(ctx, name)
		}),
		newScheduleDeleteCommand(env))
}

func newScheduleDeleteCommand(env *Env) *cobra.Command {
	var yes *bool
	cmd := newScheduleActCommand(env, "delete", "Remove a schedule with its ledger", func(ctx context.Context, s *flotilla.Schedules, name string) error {
		if err := sure(ctx, env, *yes, fmt.Sprintf("the schedule %q with its ledger", name)); err != nil {
			return err
		}
		deleted, err := s.Delete(ctx, name)
		if err == nil && !deleted {
			return notFound("there is no schedule %q", name)
		}
		return err
	})
	yes = bindYes(cmd)
	return cmd
}

// newScheduleActCommand makes a command that does one thing to a schedule.
func newScheduleActCommand(_ *Env, verb, short string, do func(context.Context, *flotilla.Schedules, string) error) *cobra.Command {
	return namespaceCommand(&cobra.Command{
		Use: verb + " NAME", Short: short, Example: "  $ flotilla schedule " + verb + " nightly", Args: args(cobra.ExactArgs(1)),
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return do(ctx, ns.Schedules, args[0])
	})
}

// overlapFlag is --overlap.
type overlapFlag struct{ to *flotilla.Overlap }

// overlaps are the spellings of each.
func overlaps() map[string]flotilla.Overlap {
	return map[string]flotilla.Overlap{"skip": flotilla.OverlapSkip, "queue-one": flotilla.OverlapQueueOne, "allow": flotilla.OverlapAllow}
}

// String implements pflag.Value.
func (f overlapFlag) String() string {
	for name, overlap := range overlaps() {
		if f.to != nil && *f.to == overlap {
			return name
		}
	}
	return "skip"
}

// Set implements pflag.Value.
func (f overlapFlag) Set(text string) error {
	overlap, ok := overlaps()[text]
	if !ok {
		return errors.New("takes skip, queue-one or allow")
	}
	*f.to = overlap
	return nil
}

// Type implements pflag.Value.
func (overlapFlag) Type() string { return "policy" }

func newSchedulePutCommand(env *Env) *cobra.Command {
	var client clientOptions
	var s flotilla.Schedule
	var at, endsAt string
	var catchUp int
	cmd := &cobra.Command{
		Use:   "put NAME QUEUE [BODY]",
		Short: "Make a schedule, or change one",
		Long: `Makes a schedule that sends BODY to QUEUE, and prints when it is due next. With "-" the body is
read from the input. All of an existing schedule is replaced. One whose time is over can be put
again as it is: nothing is sent.

When clocks change, a cron line that names its hours is due once on that day: right after the gap
if its time is left out, and the first time if it comes twice. One for every hour keeps its pace.`,
		Example: `  $ flotilla schedule put nightly reports all --cron '30 2 * * *' --zone Europe/Berlin
  $ flotilla schedule put cleanup jobs '{"task":"cleanup"}' --every 15m
  $ flotilla schedule put launch mails go --at 2030-01-31T08:00:00Z`,
		Args: args(cobra.RangeArgs(2, 3)),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			s.Name, s.Queue = args[0], args[1]
			if err := cmp.Or(parseMoment("at", at, &s.At), parseMoment("ends-at", endsAt, &s.EndsAt)); err != nil {
				return err
			}
			if cmd.Flags().Changed("catch-up") {
				s.CatchUp = &catchUp
			}
			if len(args) == 3 {
				if s.Body, err = textArg(env, args, 2, "message"); err != nil {
					return err
				}
			}
			return client.with(func(ns *flotilla.Namespace) error {
				next, err := ns.Schedules.Put(cmd.Context(), s)
				switch {
				case err != nil:
				case next.IsZero():
					err = say(env.Out, "not due again: its time is over")
				default:
					err = say(env.Out, "next at", inZone(next, s.Zone))
				}
				return err
			})
		},
	}
	f := cmd.Flags()
	client.bind(f)
	f.StringVar(&s.Cron, "cron", "", "a cron line: minute, hour, day of month, month, day of week")
	f.StringVar(&s.Zone, "zone", "", "the time zone of the cron line, such as Europe/Berlin (UTC)")
	config.OnCommandLine(f, "zone")
	f.DurationVar(&s.Every, "every", 0, "again and again after so much time")
	f.StringVar(&at, "at", "", "once, at a moment such as 2030-01-31T08:00:00Z")
	f.StringVar(&endsAt, "ends-at", "", "no runs after this moment")
	f.DurationVar(&s.Jitter, "jitter", 0, "send runs up to so much later")
	f.IntVar(&catchUp, "catch-up", 1, "how many missed runs to make up for")
	f.Var(overlapFlag{&s.Overlap}, "overlap", "what happens to a run while the one before is going on: skip, queue-one or allow")
	config.OnCommandLine(f, "overlap")
	f.StringVar(&s.Group, "group", "", "the group of the messages")
	f.IntVar(&s.Priority, "priority", 0, "their priority, 0 to 9")
	f.StringToStringVar(&s.Attributes, "attribute", nil, "facts about them, as name=value")
	cmd.MarkFlagsOneRequired("cron", "every", "at")
	cmd.MarkFlagsMutuallyExclusive("cron", "every", "at")
	return cmd
}

// inZone is a moment as people of a time zone read it.
func inZone(at time.Time, zone string) string {
	location, err := time.LoadLocation(zone)
	if err != nil {
		location = time.UTC
	}
	return at.In(location).Format("2006-01-02 15:04:05 Mon MST -07:00")
}

func newScheduleNextCommand(env *Env) *cobra.Command {
	var count int
	cmd := &cobra.Command{
		Use:     "next NAME",
		Short:   "Print when a schedule is due next, by the clocks of its zone",
		Example: "  $ flotilla schedule next nightly --count 10",
		Args:    args(cobra.ExactArgs(1)),
	}
	output := bindOutput(cmd)
	cmd.Flags().IntVar(&count, "count", 5, "how many, up to 100")
	config.OnCommandLine(cmd.Flags(), "count")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		info, err := ns.Schedules.Get(ctx, args[0], count)
		if err != nil {
			return err
		}
		if info.Paused {
			tell(env.Err, "flotilla: the schedule pauses: these are left out until it goes on")
		}
		if s := info.Skipping; s != nil {
			tellf(env.Err, "flotilla: the schedule is skipping runs: %s, %d so far; see `flotilla schedule runs`\n", s.Skipped, s.Count)
		}
		for _, at := range info.Next {
			if output.json() {
				err = printJSON(env.Out, timeText(timestamppb.New(at)))
			} else {
				err = say(env.Out, inZone(at, info.Zone))
			}
		}
		return err
	})
}

func newScheduleListCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List schedules",
		Example: "  $ flotilla schedule list",
		Args:    args(cobra.NoArgs),
	}
	output, prefix := bindOutput(cmd), bindPrefix(cmd, "schedules")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"NAME", "WHEN", "QUEUE", "NEXT"}
		return printList(env, output.json(), ns.Schedules.List(ctx, *prefix), header, func(info *flotilla.ScheduleInfo) (any, []string) {
			if info.Queue == "" { // the credential may not send to it
				return map[string]any{"name": info.Name, "paused": info.Paused}, []string{printable([]byte(info.Name)), "-", "-", "-"}
			}
			shown := map[string]any{"name": info.Name, "when": whenText(info), "zone": cmp.Or(info.Zone, "UTC"), "queue": info.Queue, "paused": info.Paused}
			next := "never"
			if len(info.Next) > 0 {
				shown["next"], next = timeText(timestamppb.New(info.Next[0])), inZone(info.Next[0], info.Zone)
			}
			if s := info.Skipping; s != nil {
				shown["skipping"] = map[string]any{"count": strconv.Itoa(s.Count), "reason": s.Skipped, "since": timeText(timestamppb.New(s.DueAt))}
				next += fmt.Sprintf(" (skipping: %s, %d so far)", s.Skipped, s.Count)
			}
			if info.Paused {
				next = "pauses"
			}
			return shown, []string{printable([]byte(info.Name)), whenText(info), printable([]byte(info.Queue)), next}
		})
	})
}

// whenText says when a schedule is due.
func whenText(s *flotilla.ScheduleInfo) string {
	switch {
	case s.Cron != "":
		return s.Cron
	case s.Every != 0:
		return "every " + s.Every.String()
	default:
		return "once"
	}
}

func newScheduleRunsCommand(env *Env) *cobra.Command {
	return namespaceCommand(&cobra.Command{
		Use:     "runs NAME",
		Short:   "Tell what became of a schedule's due times",
		Long:    "Tells the newest 100 entries of a schedule's ledger, the newest first: runs, and times that were\nleft out, with the reason.",
		Example: "  $ flotilla schedule runs nightly",
		Args:    args(cobra.ExactArgs(1)),
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		runs, err := ns.Schedules.Runs(ctx, args[0])
		if err != nil {
			return err
		}
		rows := make([][]string, len(runs))
		for i, r := range runs {
			became := "sent"
			switch {
			case r.Skipped != "":
				became = fmt.Sprintf("%d left out up to %s: %s", r.Count, timeText(timestamppb.New(r.LastDueAt)), r.Skipped)
			case r.Going:
				became = "going on"
			}
			if r.Manual {
				became += ", asked for"
			}
			message := "-"
			if r.MessageID != 0 {
				message = strconv.FormatUint(r.MessageID, 10)
			}
			rows[i] = []string{timeText(timestamppb.New(r.DueAt)), message, became}
		}
		return printTable(env.Out, []string{"DUE", "MESSAGE", "BECAME"}, rows)
	})
}
