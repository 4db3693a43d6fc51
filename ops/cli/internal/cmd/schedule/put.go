package schedule

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/pushflags"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

type putOptions struct {
	env              *term.Env
	schedule         flotilla.Schedule
	at, endsAt, kind string
	catchUp          int
	push             *pushflags.Flags
}

func newPutCommand(env *term.Env) *cobra.Command {
	o := &putOptions{env: env}
	cmd := &cobra.Command{
		Use:        "put NAME [QUEUE] [BODY]",
		Short:      "Create or replace a schedule",
		SuggestFor: []string{"set", "create"},
		Long: `Creates a schedule that sends BODY to QUEUE, and prints the next run time. Use "-" to read the body
from stdin. An existing schedule is replaced entirely, but stays paused if it is paused. Putting a
finished schedule again unchanged is allowed, and sends nothing.

With --url, it also sets the queue's push target, like 'flotilla push set', and QUEUE defaults to
NAME. A new target's signing secret is printed once, and is the only output on stdout. An existing
target keeps its secret, and its URL is changed only if the queue is named after the schedule.

When daylight saving time changes, a cron expression with specific hours runs once: immediately
after a skipped time, or at the first occurrence of a repeated time. Hourly expressions keep their
interval.`,
		Example: `  $ flotilla schedule put nightly reports all --cron '30 2 * * *' --zone Europe/Berlin
  $ flotilla schedule put cleanup jobs '{"days":30}' --kind cleanup --every 15m
  $ flotilla schedule put launch mails go --at 2030-01-31T08:00:00Z
  $ flotilla schedule put digest --cron @daily --url https://app.example.com/digest`,
		PreRunE: o.parse,
	}
	o.push = pushflags.Bind(env, cmd)
	f, s := cmd.Flags(), &o.schedule
	f.StringVar(&s.Cron, "cron", "", "cron expression: minute, hour, day of month, month, day of week")
	f.StringVar(&s.Zone, "zone", "", "time zone for --cron, such as Europe/Berlin (default UTC)")
	f.DurationVar(&s.Every, "every", 0, "run at this interval")
	f.StringVar(&o.at, "at", "", "run once at this time, such as 2030-01-31T08:00:00Z")
	f.StringVar(&o.endsAt, "ends-at", "", "do not run after this time")
	f.DurationVar(&s.Jitter, "jitter", 0, "delay each run by up to this long")
	f.IntVar(&o.catchUp, "catch-up", 1, "maximum number of missed runs to catch up on")
	f.Var(overlapValue(&s.Overlap), "overlap", "what to do if the previous run is still in progress: skip, queue-one or allow")
	config.OnCommandLine(f, "zone", "overlap")
	f.StringVar(&s.Group, "group", "", "message group")
	f.IntVar(&s.Priority, "priority", 0, "message priority, from 0 to 9")
	f.StringToStringVar(&s.Attributes, "attribute", nil, "message attribute, as name=value")
	f.StringVar(&o.kind, "kind", "", "send a typed job of this kind, with BODY as its JSON arguments")
	f.StringVar(&o.push.Settings.URL, "url", "", "POST all of the queue's messages to this URL")
	config.OnCommandLine(f, "kind", "url")
	cmd.MarkFlagsOneRequired("cron", "every", "at")
	cmd.MarkFlagsMutuallyExclusive("cron", "every", "at")
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *putOptions) parse(cmd *cobra.Command, args []string) (err error) {
	s := &o.schedule
	s.Name, s.Queue = args[0], args[min(1, len(args)-1)]
	if err := cmp.Or(cmdline.ParseTime("at", o.at, &s.At), cmdline.ParseTime("ends-at", o.endsAt, &s.EndsAt)); err != nil {
		return err
	}
	if cmd.Flags().Changed("catch-up") {
		s.CatchUp = &o.catchUp
	}
	if len(args) == 3 {
		if s.Body, err = o.env.ArgOrInput(args, 2, "message"); err != nil {
			return err
		}
	}
	switch err := cmp.Or(o.push.Parse(), o.parseJob()); {
	case len(args) == 2 && o.push.Settings.URL != "" && looksLikeBody(s.Queue):
		return exit.Usagef("expected a queue before the body, as in: flotilla schedule put %[1]s %[1]s BODY", term.ShellQuote(s.Name))
	case err != nil || o.push.Settings.URL != "":
		return err
	case cmd.Flags().Changed("url"):
		return exit.Usagef("--url is empty")
	case len(args) == 1:
		return cmdline.UsageError(cmd, errors.New("expected a queue or --url"))
	case o.push.Given():
		return exit.Usagef("headers, a signing secret and --timeout require --url")
	}
	return nil
}

// looksLikeBody reports whether an argument is "-", or a JSON object or array.
func looksLikeBody(arg string) bool {
	return arg == "-" || (strings.ContainsAny(arg, "{[") && json.Valid([]byte(arg)))
}

// parseJob encodes the message as the SDKs encode a typed job.
func (o *putOptions) parseJob() error {
	if o.kind == "" {
		return nil
	}
	s := &o.schedule
	if len(s.Body) == 0 {
		s.Body = []byte("{}")
	}
	if !json.Valid(s.Body) {
		return exit.Usagef(`with --kind, the body must be JSON, such as '{"days":30}'`)
	}
	if s.Attributes == nil {
		s.Attributes = make(map[string]string)
	}
	s.Attributes["kind"] = o.kind
	return nil
}

func (o *putOptions) run(ctx context.Context, ns *flotilla.Namespace, _ []string) (err error) {
	var next time.Time
	if o.push.Settings.URL == "" {
		next, err = ns.Schedules.Put(ctx, o.schedule)
	} else {
		next, err = o.putWithTarget(ctx, ns)
	}
	if err != nil {
		return err
	}
	status := "not due again: the schedule has finished"
	if !next.IsZero() {
		status = "next at " + inZone(next, o.schedule.Zone)
	}
	if saved, err := ns.Schedules.Get(ctx, o.schedule.Name, 1); err == nil && saved.Paused { // the put itself has succeeded
		status = "still paused: to resume it, run: flotilla schedule resume " + term.ShellQuote(o.schedule.Name)
	}
	if o.push.Settings.URL == "" {
		return o.env.Println(status)
	}
	term.Writeln(o.env.Err, status) // stdout may be a secret file
	return nil
}

// putWithTarget validates the target first and sets it last, so that an invalid target or schedule changes nothing.
func (o *putOptions) putWithTarget(ctx context.Context, ns *flotilla.Namespace) (next time.Time, err error) {
	queue := o.schedule.Queue
	check := func(current *flotilla.PushTarget) error {
		if current.Version != 0 && current.Settings.URL != o.push.Settings.URL && queue != o.schedule.Name {
			return fmt.Errorf("queue %q already pushes to a different URL: use another queue, or redirect all its messages with 'flotilla push set'", queue)
		}
		return nil
	}
	if err := o.push.Validate(ctx, ns, queue, check); err != nil {
		return next, err
	}
	if next, err = ns.Schedules.Put(ctx, o.schedule); err != nil {
		return next, err
	}
	secret, err := o.push.Apply(ctx, ns, queue, check)
	if err != nil {
		o.env.Note("the schedule was saved; run the command again to set the push target")
		return next, err
	}
	return next, pushflags.PrintSecret(o.env, secret)
}

// overlapValue is the value of --overlap.
func overlapValue(to *flotilla.Overlap) pflag.Value {
	policies := map[string]flotilla.Overlap{"skip": flotilla.OverlapSkip, "queue-one": flotilla.OverlapQueueOne, "allow": flotilla.OverlapAllow}
	return cmdline.Value("policy", "skip", func(text string) error {
		policy, ok := policies[text]
		if !ok {
			return errors.New("expected skip, queue-one or allow")
		}
		*to = policy
		return nil
	})
}
