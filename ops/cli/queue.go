package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newQueueCommand(env *Env) *cobra.Command {
	return group("queue", "Send and receive messages, and look after queues",
		newQueueSendCommand(env), newQueueReceiveCommand(env), newQueueConsumeCommand(env), newQueueAckCommand(), newQueueNackCommand(),
		newQueuePeekCommand(env), newQueueGetCommand(env), newQueueCancelCommand(env), newQueueRescheduleCommand(), newQueueListCommand(env), newQueueStatsCommand(env), newQueueSetCommand(),
		newQueuePurgeCommand(env), newQueueDeleteCommand(env), newQueueRedriveCommand(env), newQueueResumeCommand(env))
}

func newQueueSendCommand(env *Env) *cobra.Command {
	var client clientOptions
	var send flotilla.SendOptions
	var at, until string
	var lines bool
	cmd := &cobra.Command{
		Use:   "send QUEUE [BODY]",
		Short: "Send a message",
		Long: `Sends a message, and prints its number. Without BODY, or with "-", it is read from the
input; with --lines each line of the input is a message.`,
		Example: `  $ flotilla queue send mails '{"to":"ada@example.com"}'
  $ flotilla queue send reports monthly --delay 1h
  $ flotilla queue send reindex shop-7 --unique-key shop-7 --unique-until begun
  $ cut -f 1 jobs.tsv | flotilla queue send jobs --lines`,
		Args: args(cobra.RangeArgs(1, 2)),
	}
	output, f := bindOutput(cmd), cmd.Flags()
	client.bind(f)
	f.DurationVar(&send.Delay, "delay", 0, "nobody receives it before this time has passed")
	f.StringVar(&at, "at", "", "nobody receives it before this moment, such as 2030-01-31T08:00:00Z")
	f.IntVar(&send.Priority, "priority", 0, "0 to 9: it comes before those with a lower one")
	f.StringVar(&send.Group, "group", "", "what it belongs to: groups take turns")
	f.StringVar(&send.DedupID, "dedup-id", "", "messages with the same one are one")
	f.StringVar(&send.UniqueKey, "unique-key", "", "the queue has one message with this key at a time, until what --unique-until says")
	f.StringVar(&until, "unique-until", "", "begun: until somebody receives it; done: until it is acknowledged or a dead letter")
	f.Int64Var(&send.AfterLease, "after-lease", 0, "nobody receives it before this lease has ended")
	f.StringToStringVar(&send.Attributes, "attribute", nil, "facts about it, as name=value")
	f.Var(fenceFlag{&send.Fence}, "fence", fenceUsage)
	f.BoolVar(&lines, "lines", false, "send each line of the input as a message")
	cmd.MarkFlagsMutuallyExclusive("delay", "at", "after-lease")
	cmd.MarkFlagsMutuallyExclusive("lines", "dedup-id")
	cmd.MarkFlagsMutuallyExclusive("lines", "unique-key")
	cmd.MarkFlagsMutuallyExclusive("lines", "fence")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := parseMoment("at", at, &send.At); err != nil {
			return err
		}
		switch until {
		case "":
		case "begun":
			send.UniqueUntil = flotilla.UntilBegun
		case "done":
			send.UniqueUntil = flotilla.UntilDone
		default:
			return usageError{fmt.Errorf("--unique-until is %q, and takes begun or done", until)}
		}
		return client.with(func(ns *flotilla.Namespace) error {
			q := ns.Queue(args[0])
			if lines {
				return sendLines(cmd.Context(), env, q, &send)
			}
			body, err := textArg(env, args, 1, "message")
			if err != nil {
				return err
			}
			sent, err := q.Send(cmd.Context(), body, &send)
			if err != nil {
				return err
			}
			return printSent(env, output.json(), sent)
		})
	}
	return cmd
}

func printSent(env *Env, asJSON bool, sent *flotilla.SendResult) error {
	if asJSON {
		shown := map[string]any{"id": formatUint(sent.ID), "duplicate": sent.Duplicate}
		if sent.Receipt != "" {
			shown["receipt"] = sent.Receipt
		}
		return printJSON(env.Out, shown)
	}
	text := formatUint(sent.ID)
	if sent.Receipt != "" {
		text += " " + sent.Receipt
	}
	return say(env.Out, text)
}

// What goes with one request at most, of the lines of an input.
const (
	linesAtOnce     = 1000
	lineBytesAtOnce = 256 << 10
)

// unsentLines tells what is left to send after an error. Of lines that go together each one has its own answer.
func unsentLines(before, count int, results []*flotilla.SendResult) string {
	if len(results) != count {
		return fmt.Sprintf("lines %d to %d", before+1, before+count)
	}
	var refused []int
	for i, result := range results {
		if result == nil {
			refused = append(refused, before+i+1)
		}
	}
	if first := refused[0]; before+count-first+1 == len(refused) {
		return fmt.Sprintf("nothing is sent from line %d on", first)
	}
	return fmt.Sprintf("lines %s are refused, and nothing is sent behind line %d", ranges(refused), before+count)
}

// firstRefusal is the first one of several, which are mostly the same.
func firstRefusal(err error) error {
	if first, ok := errors.AsType[*flotilla.Error](err); ok {
		return first
	}
	return err
}

// sendLines sends each line of the input, in their order, and tells how many there were.
func sendLines(ctx context.Context, env *Env, q *flotilla.Queue, send *flotilla.SendOptions) error {
	sent, bytes := 0, 0
	var together []flotilla.NewMessage
	flush := func() error {
		if len(together) == 0 {
			return nil
		}
		results, err := q.SendAll(ctx, together...)
		if err != nil {
			return fmt.Errorf("%s: %w", unsentLines(sent, len(together), results), firstRefusal(err))
		}
		sent += len(together)
		together, bytes = together[:0], 0
		return nil
	}
	lines := bufio.NewScanner(env.In)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		body := strings.TrimSuffix(lines.Text(), "\r")
		if sent+len(together) == 0 {
			body = strings.TrimPrefix(body, "\ufeff") // editors write it before the first line
		}
		if bytes+len(body) > lineBytesAtOnce || len(together) == linesAtOnce {
			if err := flush(); err != nil {
				return err
			}
		}
		together, bytes = append(together, flotilla.NewMessage{Body: []byte(body), SendOptions: *send}), bytes+len(body)
	}
	if err := errors.Join(lines.Err(), flush()); err != nil {
		return fmt.Errorf("send the lines of the input: %w", err)
	}
	return sayf(env.Out, "%d sent\n", sent)
}

func newQueueReceiveCommand(env *Env) *cobra.Command {
	var receive flotilla.ReceiveOptions
	var wait time.Duration
	var ack bool
	cmd := &cobra.Command{
		Use:   "receive QUEUE",
		Short: "Receive messages",
		Long: `Receives messages that wait. Others do not get them for 30 s, or what --visibility says:
acknowledge them until then with the receipt that is printed (flotilla queue ack), or
right away with --ack.`,
		Example: `  $ flotilla queue receive mails --wait 1m
  $ flotilla queue receive mails --max 100 --ack -o json`,
		Args: args(cobra.ExactArgs(1)),
	}
	output := bindOutput(cmd)
	f := cmd.Flags()
	f.IntVar(&receive.Max, "max", 1, "how many at most, up to 100")
	f.DurationVar(&wait, "wait", 0, "how long to wait for the first one")
	config.OnCommandLine(f, "wait")
	f.DurationVar(&receive.Visibility, "visibility", 0, "how long to keep them from others; 0 is what the queue says")
	f.Int64Var(&receive.Lease, "lease", 0, "a lease with which they come back; 0 is none")
	config.OnCommandLine(f, "lease")
	f.BoolVar(&ack, "ack", false, "acknowledge them once they are printed")
	return lastingCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, says *interruptions) error {
		if wait <= 0 {
			says.stop()
		}
		messages, err := receiveWithin(ctx, ns.Queue(args[0]), &receive, wait)
		if err != nil {
			return err
		}
		if err := printMessages(env, output.json(), messages); err != nil || !ack {
			return err
		}
		for _, m := range messages { // once they are printed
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
		return nil, nil // there was none
	}
	return messages, err
}

func printMessages(env *Env, asJSON bool, messages []*flotilla.Message) error {
	header := []string{"ID", "RECEIPT", "DELIVERIES", "SENT", "BODY"}
	dead := slices.ContainsFunc(messages, func(m *flotilla.Message) bool { return m.DeadFrom != "" })
	if dead {
		header = append(header, "FROM", "DELIVERED", "REASON")
	}
	return printList(env, asJSON, each(messages), header, func(m *flotilla.Message) (any, []string) {
		line := []string{formatUint(m.ID), cmp.Or(m.Receipt, "-"), strconv.Itoa(m.Deliveries), timeText(timestamppb.New(m.SentAt)), printable(m.Body)}
		if dead {
			line = append(line, cmp.Or(m.DeadFrom, "-"), strconv.Itoa(m.DeadDeliveries), printable([]byte(m.Reason)))
		}
		return shownMessage(m), line
	})
}

func shownMessage(m *flotilla.Message) object {
	return object{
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
		{"receipt?", m.Receipt},
	}
}

func newQueueAckCommand() *cobra.Command {
	return namespaceCommand(&cobra.Command{
		Use:     "ack QUEUE RECEIPT...",
		Short:   "Acknowledge messages that were dealt with",
		Example: "  $ flotilla queue ack mails 1f-0-k3v9x2",
		Args:    args(cobra.MinimumNArgs(2)),
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return eachReceipt(args[1:], func(receipt string) error { return ns.Queue(args[0]).Received(receipt).Ack(ctx) })
	})
}

func newQueueNackCommand() *cobra.Command {
	var nack flotilla.NackOptions
	cmd := &cobra.Command{
		Use:   "nack QUEUE RECEIPT...",
		Short: "Give messages back that were not dealt with",
		Example: `  $ flotilla queue nack mails 1f-0-k3v9x2 --delay 5m
  $ flotilla queue nack mails 1f-0-k3v9x2 --dead-letter --reason 'there is no such address'`,
		Args: args(cobra.MinimumNArgs(2)),
	}
	f := cmd.Flags()
	f.DurationVar(&nack.Delay, "delay", 0, "when others may receive them")
	config.OnCommandLine(f, "delay")
	f.StringVar(&nack.Reason, "reason", "", "why, for who looks at them later")
	f.BoolVar(&nack.DeadLetter, "dead-letter", false, "never deliver them again: they go to the dead letters at once")
	cmd.MarkFlagsMutuallyExclusive("delay", "dead-letter")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return eachReceipt(args[1:], func(receipt string) error { return ns.Queue(args[0]).Received(receipt).NackWith(ctx, &nack) })
	})
}

func eachReceipt(receipts []string, do func(string) error) (err error) {
	for _, receipt := range receipts {
		if one := do(receipt); one != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", receipt, one))
		}
	}
	return err
}

func newQueuePeekCommand(env *Env) *cobra.Command {
	var limit int
	cmd := &cobra.Command{
		Use:     "peek QUEUE",
		Short:   "Look at messages that wait, without receiving them",
		Example: "  $ flotilla queue peek mails",
		Args:    args(cobra.ExactArgs(1)),
	}
	output := bindOutput(cmd)
	cmd.Flags().IntVar(&limit, "limit", 10, "how many at most, up to 100")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		messages, err := ns.Queue(args[0]).Peek(ctx, limit)
		if err != nil {
			return err
		}
		return printMessages(env, output.json(), messages)
	})
}
