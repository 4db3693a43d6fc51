package queue

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newSetCommand(env *term.Env) *cobra.Command {
	var given flotilla.QueueSettings
	cmd := &cobra.Command{
		Use:   "set QUEUE",
		Short: "Change settings of a queue",
		Long:  "Changes the settings that are given, and leaves the others as they are. 0 is the default.",
		Example: `  $ flotilla queue set mails --deliveries-max 5 --dead-letter-queue mails/dead
  $ flotilla queue set orders --fifo --visibility 1m
  $ flotilla queue set imports --in-flight-max 20 --group-in-flight-max 2`,
	}
	f := cmd.Flags()
	f.DurationVar(&given.Visibility, "visibility", 0, "how long whoever receives a message has it (30s)")
	f.IntVar(&given.DeliveriesMax, "deliveries-max", 0, "after how many deliveries a message is a dead letter (never)")
	f.StringVar(&given.DeadLetterQueue, "dead-letter-queue", "", "the queue that gets dead letters")
	f.DurationVar(&given.Retention, "retention", 0, "how long a message is kept that nobody acknowledges (for good)")
	f.DurationVar(&given.Delay, "delay", 0, "how long a message waits at least")
	config.OnCommandLine(f, "visibility", "delay")
	f.IntVar(&given.MessagesMax, "messages-max", 0, "how many messages it holds (the tenant's limit)")
	f.DurationVar(&given.DedupWindow, "dedup-window", 0, "for how long a dedup id keeps the same message out (5m)")
	f.BoolVar(&given.FIFO, "fifo", false, "first in, first out: each group's messages come one by one")
	f.BoolVar(&given.Stops, "stops", false, "a group stops at a message that has had all its deliveries")
	f.IntVar(&given.InFlightMax, "in-flight-max", 0, "how many messages are under way at a time, over all workers (any number)")
	f.Float64Var(&given.DeliveriesPerSecond, "deliveries-per-second", 0, "how many messages are delivered a second, over all workers (any number)")
	f.IntVar(&given.GroupInFlightMax, "group-in-flight-max", 0, "how many messages of each group are under way at a time (any number)")
	f.Float64Var(&given.GroupDeliveriesPerSecond, "group-deliveries-per-second", 0, "how many messages of each group are delivered a second (any number)")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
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
