package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newQueueGetCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "get QUEUE NUMBER",
		Short:   "Look at one message by its number",
		Long:    "Tells what a message waits for, by the number that sending it has printed. The queue is searched for it.",
		Example: "  $ flotilla queue get mails 17",
		Args:    args(cobra.ExactArgs(2)),
	}
	output := bindOutput(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		id, err := messageNumber(args[1])
		if err != nil {
			return err
		}
		m, err := ns.Queue(args[0]).Message(ctx, id)
		if err != nil {
			return err
		}
		due := "-"
		if !m.DueAt.IsZero() {
			due = timeText(timestamppb.New(m.DueAt))
		}
		header := []string{"ID", "STATE", "DUE", "DELIVERIES", "SENT", "BODY"}
		return printList(env, output.json(), each([]*flotilla.MessageInfo{m}), header, func(m *flotilla.MessageInfo) (any, []string) {
			return append(shownMessage(&m.Message), object{{"state", m.State.String()}, {"due_at?", m.DueAt}}...),
				[]string{formatUint(m.ID), m.State.String(), due, strconv.Itoa(m.Deliveries), timeText(timestamppb.New(m.SentAt)), printable(m.Body)}
		})
	})
}

// messageNumber reads the number of a message.
func messageNumber(text string) (uint64, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil || id == 0 {
		return 0, usageError{fmt.Errorf("%q is not the number of a message, which sending it has printed", text)}
	}
	return id, nil
}

func newQueueCancelCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "cancel QUEUE NUMBER...",
		Short:   "Remove single messages that nobody has received",
		Example: "  $ flotilla queue cancel mails 17",
		Args:    args(cobra.MinimumNArgs(2)),
	}
	yes := bindYes(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) (err error) {
		if err := sure(ctx, env, *yes, fmt.Sprintf("message %s of the queue %q", strings.Join(args[1:], ", "), args[0])); err != nil {
			return err
		}
		for _, text := range args[1:] {
			id, one := messageNumber(text)
			if one == nil {
				one = ns.Queue(args[0]).Cancel(ctx, id)
			}
			if one != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", text, one))
			}
		}
		return err
	})
}

func newQueueRescheduleCommand() *cobra.Command {
	var opts flotilla.RescheduleOptions
	var at string
	cmd := &cobra.Command{
		Use:   "reschedule QUEUE NUMBER",
		Short: "Have one message received now, or at another time",
		Example: `  $ flotilla queue reschedule mails 17
  $ flotilla queue reschedule mails 17 --delay 1h`,
		Args: args(cobra.ExactArgs(2)),
	}
	f := cmd.Flags()
	f.DurationVar(&opts.Delay, "delay", 0, "nobody receives it before this time has passed from now on")
	config.OnCommandLine(f, "delay")
	f.StringVar(&at, "at", "", "nobody receives it before this moment, such as 2030-01-31T08:00:00Z")
	cmd.MarkFlagsMutuallyExclusive("delay", "at")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		id, err := messageNumber(args[1])
		if err == nil {
			err = parseMoment("at", at, &opts.At)
		}
		if err != nil {
			return err
		}
		return ns.Queue(args[0]).Reschedule(ctx, id, &opts)
	})
}
