// Package queue implements `flotilla queue`, which sends and receives messages and manages queues.
package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/jobview"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla queue`.
func NewCommand(env *term.Env) *cobra.Command {
	cmd := cmdline.Group("queue", "Send and receive messages, and manage queues")
	cmdline.AddCommands(cmd, "Send and receive messages",
		newSendCommand(env), newReceiveCommand(env), newConsumeCommand(env), newForwardCommand(env), newAckCommand(env), newNackCommand(env), newExtendCommand(env))
	cmdline.AddCommands(cmd, "Inspect queues and messages", newListCommand(env), newGetCommand(env), newStatsCommand(env), newGroupsCommand(env), newPeekCommand(env))
	cmdline.AddCommands(cmd, "Manage messages", newCancelCommand(env), newRescheduleCommand(env), newRedriveCommand(env), newResumeCommand(env))
	cmdline.AddCommands(cmd, "Manage queues",
		newSetCommand(env), newSetLimitsCommand(env), newPauseCommand(env), newUnpauseCommand(env), newPurgeCommand(env), newDeleteCommand(env))
	return cmd
}

func newReceiveCommand(env *term.Env) *cobra.Command {
	var receive flotilla.ReceiveOptions
	var wait time.Duration
	var ack bool
	cmd := &cobra.Command{
		Use:   "receive QUEUE",
		Short: "Receive messages",
		Long: `Receives ready messages. They are hidden from other consumers for the visibility timeout, 30s by
default. Acknowledge them within that time by passing the printed receipts to 'flotilla queue ack',
or immediately with --ack.`,
		Example: `  $ flotilla queue receive mails --wait 1m
  $ flotilla queue receive mails --max 100 --ack -o json`,
	}
	out := output.Bind(env, cmd)
	f := cmd.Flags()
	f.IntVar(&receive.Max, "max", 1, "maximum number of messages, up to 100")
	f.DurationVar(&wait, "wait", 0, "how long to wait for the first message")
	f.DurationVar(&receive.Visibility, "visibility", 0, "visibility timeout; 0 uses the queue's setting")
	f.Int64Var(&receive.Lease, "lease", 0, "redeliver the messages when this lease expires or is revoked; 0 means no lease")
	config.OnCommandLine(f, "wait", "lease")
	f.BoolVar(&ack, "ack", false, "acknowledge the messages after printing them")
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, outages *api.OutageLog) error {
		if wait <= 0 {
			outages.Stop()
		}
		messages, err := receiveWithin(ctx, ns.Queue(args[0]), &receive, wait)
		if err != nil {
			return err
		}
		if err := printMessages(out, messages); err != nil || !ack {
			return err
		}
		for _, m := range messages { // only after they were printed
			err = errors.Join(err, m.Ack(ctx))
		}
		return err
	})
}

func receiveWithin(ctx context.Context, q *flotilla.Queue, receive *flotilla.ReceiveOptions, wait time.Duration) ([]*flotilla.Message, error) {
	if wait <= 0 {
		return q.TryReceive(ctx, receive)
	}
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	messages, err := q.Receive(waiting, receive)
	if err != nil && waiting.Err() != nil && ctx.Err() == nil {
		return nil, nil // no message arrived in time
	}
	return messages, err
}

func printMessages(out *output.Printer, messages []*flotilla.Message) error {
	header := []string{"ID", "RECEIPT", "DELIVERIES", "SENT", "BODY"}
	dead := slices.ContainsFunc(messages, func(m *flotilla.Message) bool { return m.DeadFrom != "" })
	if dead {
		header = append(header, "FROM", "DELIVERED", "REASON")
	}
	return output.List(out, output.Each(messages), header, func(m *flotilla.Message) (any, []string) {
		line := []string{output.Int(m.ID), cmp.Or(m.Receipt, "-"), output.Int(m.Deliveries), output.Time(m.SentAt), term.Quote(m.Body)}
		if dead {
			line = append(line, cmp.Or(m.DeadFrom, "-"), output.Int(m.DeadDeliveries), term.Quote(m.Reason))
		}
		return messageJSON(m), line
	})
}

func messageJSON(m *flotilla.Message) output.Object {
	return output.Object{
		{"id", m.ID},
		{"body?", m.Body},
		{"attributes?", m.Attributes},
		{"priority?", m.Priority},
		{"group?", m.Group},
		{"deliveries", m.Deliveries},
		{"sent_at", m.SentAt},
		{"dead_from?", m.DeadFrom},
		{"dead_deliveries?", m.DeadDeliveries},
		{"reason?", m.Reason},
		{"tracked?", m.Tracked},
		{"attempt_timeout?", m.AttemptTimeout},
		{"receipt?", m.Receipt},
	}
}

func newAckCommand(env *term.Env) *cobra.Command {
	return api.NamespaceCommand(env, &cobra.Command{
		Use:     "ack QUEUE RECEIPT...",
		Short:   "Acknowledge processed messages",
		Example: "  $ flotilla queue ack mails 1f-0-k3v9x2",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return forEach(args[1:], func(receipt string) error { return ns.Queue(args[0]).Received(receipt).Ack(ctx) })
	})
}

func newNackCommand(env *term.Env) *cobra.Command {
	var nack flotilla.NackOptions
	cmd := &cobra.Command{
		Use:   "nack QUEUE RECEIPT...",
		Short: "Return unprocessed messages to the queue",
		Example: `  $ flotilla queue nack mails 1f-0-k3v9x2 --delay 5m
  $ flotilla queue nack mails 1f-0-k3v9x2 --snooze 5m
  $ flotilla queue nack mails 1f-0-k3v9x2 --dead-letter --reason 'unknown address'`,
	}
	f := cmd.Flags()
	f.DurationVar(&nack.Delay, "delay", 0, "delay before redelivery")
	config.OnCommandLine(f, "delay")
	f.StringVar(&nack.Reason, "reason", "", "failure reason to record with the messages")
	f.BoolVar(&nack.DeadLetter, "dead-letter", false, "dead-letter the messages instead of redelivering them")
	snooze := f.Duration("snooze", 0, "redeliver after this delay, up to 12h, without using an attempt")
	config.OnCommandLine(f, "snooze")
	cmd.MarkFlagsMutuallyExclusive("delay", "dead-letter", "snooze")
	cmd.MarkFlagsMutuallyExclusive("reason", "snooze")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return forEach(args[1:], func(receipt string) error {
			m := ns.Queue(args[0]).Received(receipt)
			if f.Changed("snooze") {
				return m.Snooze(ctx, *snooze)
			}
			return m.NackWith(ctx, &nack)
		})
	})
}

func newExtendCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "extend QUEUE RECEIPT...", SuggestFor: []string{"renew"},
		Short: "Extend the visibility timeout of received messages",
		Long: `Restarts the visibility timeout of received messages, so that they are not redelivered while you are
still processing them. The new timeout is measured from now, and the receipts stay valid.`,
		Example: "  $ flotilla queue extend mails 1f-0-k3v9x2 --visibility 5m",
	}
	visibility := cmd.Flags().Duration("visibility", 0, "new visibility timeout, up to 12h; 0 uses the queue's setting")
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return forEach(args[1:], func(receipt string) error {
			if err := ns.Queue(args[0]).Received(receipt).Extend(ctx, *visibility); err != nil || !out.JSON {
				return err
			}
			return out.PrintJSON(output.Object{{"receipt", receipt}, {"extended", true}})
		})
	})
}

// forEach calls do for every argument, even after a failure, and joins the errors.
func forEach(args []string, do func(string) error) (err error) {
	for _, arg := range args {
		if failed := do(arg); failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", arg, failed))
		}
	}
	return err
}

func newPeekCommand(env *term.Env) *cobra.Command {
	var limit int
	var delayed bool
	cmd := &cobra.Command{
		Use:     "peek QUEUE",
		Short:   "Show ready or delayed messages without receiving them",
		Example: "  $ flotilla queue peek mails\n  $ flotilla queue peek mails --delayed",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().BoolVar(&delayed, "delayed", false, "show delayed messages instead, earliest first")
	cmd.Flags().IntVar(&limit, "limit", 10, "maximum number of messages, up to 100")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if delayed {
			messages, err := ns.Queue(args[0]).PeekDelayed(ctx, limit)
			if err != nil {
				return err
			}
			return printStates(out, messages...)
		}
		messages, err := ns.Queue(args[0]).Peek(ctx, limit)
		if err != nil {
			return err
		}
		return printMessages(out, messages)
	})
}

func newGetCommand(env *term.Env) *cobra.Command {
	var id uint64
	cmd := &cobra.Command{
		Use:   "get QUEUE [NUMBER]",
		Short: "Show a queue's counts and settings, or a message by ID",
		Long: `Shows a queue's message counts, and the settings that have been set. With NUMBER, it shows that
message and its state instead. NUMBER is the ID that 'queue send' printed. If a tracked message has
left the queue, the error says why. An untracked message is found by scanning the queue.`,
		Example: "  $ flotilla queue get mails\n  $ flotilla queue get mails 17",
		PreRunE: cmdline.Arg(1, &id, messageNumber),
	}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if len(args) == 1 {
			return printQueue(ctx, out, ns.Queue(args[0]))
		}
		m, err := ns.Queue(args[0]).Message(ctx, id)
		if errors.Is(err, flotilla.ErrMessageNotFound) {
			return explainMissing(ctx, ns.Queue(args[0]), id, err)
		}
		if err != nil {
			return err
		}
		return printStates(out, m)
	})
}

// explainMissing says what became of a tracked message. For any other message, it returns notFound.
func explainMissing(ctx context.Context, q *flotilla.Queue, id uint64, notFound error) error {
	job, err := q.Job(ctx, flotilla.JobID(id))
	if err != nil {
		return notFound
	}
	state := job.State.String()
	if job.CurrentQueue != "" {
		state += fmt.Sprintf(", and is in the queue %q", job.CurrentQueue)
	} else if reason := jobview.Reason(job); reason != "" {
		state += " (" + reason + ")"
	}
	return exit.NotFoundf("message %d has left the queue: its job is %s; see 'flotilla job get'", id, state)
}

// printStates prints messages with their state and due time.
func printStates(out *output.Printer, messages ...*flotilla.MessageInfo) error {
	header := []string{"ID", "STATE", "DUE", "DELIVERIES", "SENT", "BODY"}
	return output.List(out, output.Each(messages), header, func(m *flotilla.MessageInfo) (any, []string) {
		due := "-"
		if !m.DueAt.IsZero() {
			due = output.Time(m.DueAt)
		}
		return append(messageJSON(&m.Message), output.Object{{"state", m.State.String()}, {"due_at?", m.DueAt}}...),
			[]string{output.Int(m.ID), m.State.String(), due, output.Int(m.Deliveries), output.Time(m.SentAt), term.Quote(m.Body)}
	})
}

// messageNumber parses a message ID.
func messageNumber(text string) (uint64, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil || id == 0 {
		return 0, exit.Usagef("invalid message ID %q: expected the number that 'queue send' printed", text)
	}
	return id, nil
}

func newCancelCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "cancel QUEUE NUMBER...",
		Short:   "Delete individual messages that have not been received",
		Example: "  $ flotilla queue cancel mails 17",
	}
	yes := cmdline.BindYes(cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if err := env.ConfirmDelete(ctx, *yes, fmt.Sprintf("message %s of the queue %q", strings.Join(args[1:], ", "), args[0])); err != nil {
			return err
		}
		return forEach(args[1:], func(text string) error {
			id, err := messageNumber(text)
			if err != nil {
				return err
			}
			return ns.Queue(args[0]).Cancel(ctx, id)
		})
	})
}

func newRescheduleCommand(env *term.Env) *cobra.Command {
	var opts flotilla.RescheduleOptions
	var at string
	cmd := &cobra.Command{
		Use:   "reschedule QUEUE NUMBER",
		Short: "Deliver a message now or at a different time",
		Example: `  $ flotilla queue reschedule mails 17
  $ flotilla queue reschedule mails 17 --delay 1h`,
	}
	f := cmd.Flags()
	f.DurationVar(&opts.Delay, "delay", 0, "deliver after this delay, counted from now")
	config.OnCommandLine(f, "delay")
	f.StringVar(&at, "at", "", "deliver no earlier than this time, such as 2030-01-31T08:00:00Z")
	cmd.MarkFlagsMutuallyExclusive("delay", "at")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		id, err := messageNumber(args[1])
		if err = cmp.Or(err, cmdline.ParseTime("at", at, &opts.At)); err != nil {
			return err
		}
		return ns.Queue(args[0]).Reschedule(ctx, id, &opts)
	})
}
