package cli

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newQueueListCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List queues, and what is in them",
		Example: "  $ flotilla queue list --prefix mails/",
		Args:    args(cobra.NoArgs),
	}
	output, prefix := bindOutput(cmd), bindPrefix(cmd, "queues")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		var all []*flotilla.QueueInfo
		for info, err := range ns.Queues(ctx, *prefix) {
			if err != nil {
				return err
			}
			all = append(all, info)
		}
		return printQueues(env, output.json(), all...)
	})
}

func shownQueue(q *flotilla.QueueInfo) object {
	s := q.Settings
	return object{
		{"name", q.Name},
		{"ready", q.Ready},
		{"in_flight", q.InFlight},
		{"delayed", q.Delayed},
		{"dead", q.Dead},
		{"stopped", q.Stopped},
		{"at_limit?", q.AtLimit},
		{"oldest_age?", ageOf(q)},
		{"sent", q.Sent},
		{"delivered", q.Delivered},
		{"acked", q.Acked},
		{"returned", q.Returned},
		{"dead_lettered", q.DeadLettered},
		{"expired", q.Expired},
		{"canceled", q.Canceled},
		{"settings", object{
			{"visibility?", s.Visibility},
			{"deliveries_max?", s.DeliveriesMax},
			{"dead_letter_queue?", s.DeadLetterQueue},
			{"retention?", s.Retention},
			{"delay?", s.Delay},
			{"messages_max?", s.MessagesMax},
			{"dedup_window?", s.DedupWindow},
			{"fifo?", s.FIFO},
			{"stops?", s.Stops},
			{"in_flight_max?", s.InFlightMax},
			{"deliveries_per_second?", s.DeliveriesPerSecond},
			{"group_in_flight_max?", s.GroupInFlightMax},
			{"group_deliveries_per_second?", s.GroupDeliveriesPerSecond},
		}},
	}
}

// ageOf is how long the oldest message waits; "" if none does.
func ageOf(q *flotilla.QueueInfo) string {
	if q.OldestAt.IsZero() {
		return ""
	}
	return max(0, time.Since(q.OldestAt)).Round(time.Second).String()
}

func printQueues(env *Env, asJSON bool, queues ...*flotilla.QueueInfo) error {
	header := []string{"NAME", "READY", "IN FLIGHT", "DELAYED", "DEAD", "OLDEST"}
	return printList(env, asJSON, each(queues), header, func(q *flotilla.QueueInfo) (any, []string) {
		return shownQueue(q), []string{
			printable([]byte(q.Name)), strconv.Itoa(q.Ready), strconv.Itoa(q.InFlight), strconv.Itoa(q.Delayed), strconv.Itoa(q.Dead), ageOf(q),
		}
	})
}

func newQueueSetCommand() *cobra.Command {
	var given flotilla.QueueSettings
	cmd := &cobra.Command{
		Use:   "set QUEUE",
		Short: "Change settings of a queue",
		Long:  "Changes the settings that are given, and leaves the others as they are. 0 is the default.",
		Example: `  $ flotilla queue set mails --deliveries-max 5 --dead-letter-queue mails/dead
  $ flotilla queue set orders --fifo --visibility 1m
  $ flotilla queue set imports --in-flight-max 20 --group-in-flight-max 2`,
		Args: args(cobra.ExactArgs(1)),
	}
	f := cmd.Flags()
	f.DurationVar(&given.Visibility, "visibility", 0, "how long whoever receives a message has it (30s)")
	config.OnCommandLine(f, "visibility")
	f.IntVar(&given.DeliveriesMax, "deliveries-max", 0, "after how many deliveries a message is a dead letter (never)")
	f.StringVar(&given.DeadLetterQueue, "dead-letter-queue", "", "the queue that gets dead letters")
	f.DurationVar(&given.Retention, "retention", 0, "how long a message is kept that nobody acknowledges (for good)")
	f.DurationVar(&given.Delay, "delay", 0, "how long a message waits at least")
	config.OnCommandLine(f, "delay")
	f.IntVar(&given.MessagesMax, "messages-max", 0, "how many messages it holds (the tenant's limit)")
	f.DurationVar(&given.DedupWindow, "dedup-window", 0, "for how long a dedup id keeps the same message out (5m)")
	f.BoolVar(&given.FIFO, "fifo", false, "first in, first out: each group's messages come one by one")
	f.BoolVar(&given.Stops, "stops", false, "a group stops at a message that has had all its deliveries")
	f.IntVar(&given.InFlightMax, "in-flight-max", 0, "how many messages are under way at a time, over all workers (any number)")
	f.Float64Var(&given.DeliveriesPerSecond, "deliveries-per-second", 0, "how many messages are delivered a second, over all workers (any number)")
	f.IntVar(&given.GroupInFlightMax, "group-in-flight-max", 0, "how many messages of each group are under way at a time (any number)")
	f.Float64Var(&given.GroupDeliveriesPerSecond, "group-deliveries-per-second", 0, "how many messages of each group are delivered a second (any number)")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return ns.Queue(args[0]).Update(ctx, func(set *flotilla.QueueSettings) {
			for name, take := range map[string]func(){
				"visibility":        func() { set.Visibility = given.Visibility },
				"deliveries-max":    func() { set.DeliveriesMax = given.DeliveriesMax },
				"dead-letter-queue": func() { set.DeadLetterQueue = given.DeadLetterQueue },
				"retention":         func() { set.Retention = given.Retention },
				"delay":             func() { set.Delay = given.Delay },
				"messages-max":      func() { set.MessagesMax = given.MessagesMax },
				"dedup-window":      func() { set.DedupWindow = given.DedupWindow },
				"fifo":              func() { set.FIFO = given.FIFO },
				"stops":             func() { set.Stops = given.Stops },
				"in-flight-max":     func() { set.InFlightMax = given.InFlightMax },

				"deliveries-per-second":       func() { set.DeliveriesPerSecond = given.DeliveriesPerSecond },
				"group-in-flight-max":         func() { set.GroupInFlightMax = given.GroupInFlightMax },
				"group-deliveries-per-second": func() { set.GroupDeliveriesPerSecond = given.GroupDeliveriesPerSecond },
			} {
				if cmd.Flags().Changed(name) {
					take()
				}
			}
		})
	})
}

func newQueuePurgeCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "purge QUEUE",
		Short:   "Remove all messages of a queue, and keep its settings",
		Long:    "Removes all messages of a queue, and keeps its settings. On a terminal it asks first, unless --yes is given.",
		Example: "  $ flotilla queue purge mails",
		Args:    args(cobra.ExactArgs(1)),
	}
	yes := bindYes(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if err := sure(ctx, env, *yes, fmt.Sprintf("all messages of the queue %q", args[0])); err != nil {
			return err
		}
		count, err := ns.Queue(args[0]).Purge(ctx)
		if err == nil {
			err = sayf(env.Out, "%d removed\n", count)
		}
		return err
	})
}

func newQueueDeleteCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "delete QUEUE",
		Short:   "Remove a queue with its messages and settings",
		Long:    "Removes a queue with its messages and settings. On a terminal it asks first, unless --yes is given.",
		Example: "  $ flotilla queue delete mails",
		Args:    args(cobra.ExactArgs(1)),
	}
	yes := bindYes(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if err := sure(ctx, env, *yes, fmt.Sprintf("the queue %q with all its messages", args[0])); err != nil {
			return err
		}
		return ns.Queue(args[0]).Delete(ctx)
	})
}

func newQueueRedriveCommand(env *Env) *cobra.Command {
	var to string
	var number uint64
	cmd := &cobra.Command{
		Use:     "redrive QUEUE",
		Short:   "Send a queue's dead letters back to where they come from",
		Example: "  $ flotilla queue redrive mails/dead\n  $ flotilla queue redrive mails/dead --message 17",
		Args:    args(cobra.ExactArgs(1)),
	}
	cmd.Flags().Uint64Var(&number, "message", 0, "send only the message of this number")
	cmd.Flags().StringVar(&to, "to", "", "send them all to this queue")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if cmd.Flags().Changed("message") {
			if err := ns.Queue(args[0]).RedriveMessage(ctx, number, to); err != nil {
				return err
			}
			return say(env.Out, "1 sent back")
		}
		moved, err := ns.Queue(args[0]).Redrive(ctx, to)
		if err == nil || moved > 0 {
			tellf(env.Out, "%d sent back\n", moved)
		}
		return err
	})
}

func newQueueResumeCommand(env *Env) *cobra.Command {
	var skip bool
	cmd := &cobra.Command{
		Use:     "resume QUEUE GROUP",
		Short:   "Have a group go on that has stopped at a message",
		Example: "  $ flotilla queue resume orders customer-7 --skip",
		Args:    args(cobra.ExactArgs(2)),
	}
	cmd.Flags().BoolVar(&skip, "skip", false, "go on without the message, which becomes a dead letter")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		resumed, err := ns.Queue(args[0]).Resume(ctx, args[1], skip)
		if err == nil && !resumed {
			err = say(env.Out, "the group had not stopped")
		}
		return err
	})
}
