package queue

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/textfile/bom"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/jobview"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

type sendOptions struct {
	out       *output.Printer
	send      flotilla.SendOptions
	at, until string
	lines     bool
	wait      bool
	timeout   time.Duration
}

func newSendCommand(env *term.Env) *cobra.Command {
	o := &sendOptions{}
	cmd := &cobra.Command{
		Use:   "send QUEUE [BODY]",
		Short: "Send a message",
		Long: `Sends a message, and prints its ID. If BODY is omitted or "-", it is read from stdin. With --lines,
each line of stdin is a separate message.

With --wait, it waits for the job and prints its result instead, like 'flotilla job wait'. The queue
must track jobs.`,
		Example: `  $ flotilla queue send mails '{"to":"ada@example.com"}'
  $ flotilla queue send reports monthly --delay 1h
  $ flotilla queue send reindex shop-7 --unique-key shop-7 --unique-until begun
  $ flotilla queue send reindex shop-7 --unique-key shop-7 --replace --delay 10s --max-wait 1m
  $ flotilla queue send reports monthly --wait
  $ cut -f 1 jobs.tsv | flotilla queue send jobs --lines`,
	}
	o.out = output.Bind(env, cmd)
	f := cmd.Flags()
	f.DurationVar(&o.send.Delay, "delay", 0, "deliver after this delay")
	f.StringVar(&o.at, "at", "", "deliver no earlier than this time, such as 2030-01-31T08:00:00Z")
	f.IntVar(&o.send.Priority, "priority", 0, "priority from 0 to 9; higher priorities are delivered first")
	f.StringVar(&o.send.Group, "group", "", "message group; groups are served round-robin")
	f.StringVar(&o.send.DedupID, "dedup-id", "", "deduplication ID; messages with the same ID are enqueued only once")
	f.StringVar(&o.send.UniqueKey, "unique-key", "", "allow only one message with this key at a time; see --unique-until")
	f.StringVar(&o.until, "unique-until", "", "when the unique key is released: begun (when received) or done (when acknowledged or dead-lettered)")
	f.Int64Var(&o.send.AfterLease, "after-lease", 0, "deliver only after this lease expires or is revoked")
	f.StringToStringVar(&o.send.Attributes, "attribute", nil, "message attribute, as name=value")
	cmdline.BindFence(f, &o.send.Fence)
	f.BoolVar(&o.lines, "lines", false, "send each line of stdin as a message")
	f.BoolVar(&o.send.Replace, "replace", false, "debounce: replace the waiting message with the same --unique-key, and restart the delay")
	f.DurationVar(&o.send.MaxWait, "max-wait", 0, "with --replace, deliver at most this long after the first replaced message was sent")
	f.BoolVar(&o.wait, "wait", false, "wait for the job, and print its result")
	jobview.BindTimeout(f, &o.timeout)
	config.OnCommandLine(f, "replace", "max-wait", "wait")
	cmd.MarkFlagsMutuallyExclusive("lines", "wait")
	cmd.MarkFlagsMutuallyExclusive("delay", "at", "after-lease")
	cmd.MarkFlagsMutuallyExclusive("lines", "dedup-id")
	cmd.MarkFlagsMutuallyExclusive("lines", "unique-key")
	cmd.MarkFlagsMutuallyExclusive("lines", "fence")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		switch {
		case o.send.Replace && o.send.UniqueKey == "":
			return exit.Usagef("--replace requires --unique-key")
		case o.send.MaxWait != 0 && !o.send.Replace:
			return exit.Usagef("--max-wait requires --replace; to limit --wait, use --timeout")
		case f.Changed("timeout") && !o.wait:
			return exit.Usagef("--timeout requires --wait")
		}
		switch o.until {
		case "":
		case "begun":
			o.send.UniqueUntil = flotilla.UntilBegun
		case "done":
			o.send.UniqueUntil = flotilla.UntilDone
		default:
			return exit.Usagef("invalid --unique-until %q: expected begun or done", o.until)
		}
		return cmdline.ParseTime("at", o.at, &o.send.At)
	}
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *sendOptions) run(ctx context.Context, ns *flotilla.Namespace, args []string) error {
	q := ns.Queue(args[0])
	if o.lines {
		return sendLines(ctx, o.out.Env, q, &o.send)
	}
	body, err := o.out.ArgOrInput(args, 1, "message")
	if err != nil {
		return err
	}
	sent, err := q.Send(ctx, body, &o.send)
	if err != nil {
		return err
	}
	if !o.wait {
		return printSent(o.out, sent)
	}
	if sent.Handle != "" || sent.Duplicate {
		o.out.Notef("waiting for job %d", sent.ID)
	}
	return jobview.Wait(ctx, o.out, q, sent, o.timeout)
}

func printSent(out *output.Printer, sent *flotilla.SendResult) error {
	shown, text := map[string]any{"id": output.Int(sent.ID), "duplicate": sent.Duplicate}, output.Int(sent.ID)
	if sent.Receipt != "" {
		shown["receipt"], text = sent.Receipt, text+" "+sent.Receipt
	}
	if sent.Handle != "" {
		shown["handle"] = sent.Handle
	}
	return out.PrintResult(shown, "%s\n", text)
}

// The limits of one request with --lines.
const (
	batchLinesMax = 1000
	batchBytesMax = 256 << 10
)

// unsentLines describes the lines that were not sent after an error. Each line in a batch has its own result.
func unsentLines(before, count int, results []*flotilla.SendResult) string {
	if len(results) != count {
		return fmt.Sprintf("lines %d to %d", before+1, before+count)
	}
	var rejected []int
	for i, result := range results {
		if result == nil {
			rejected = append(rejected, before+i+1)
		}
	}
	if first := rejected[0]; before+count-first+1 == len(rejected) {
		return fmt.Sprintf("nothing was sent from line %d on", first)
	}
	return fmt.Sprintf("lines %s were rejected, and nothing was sent after line %d", output.Ranges(rejected), before+count)
}

// firstRejection returns the first error of a batch. The others are usually the same.
func firstRejection(err error) error {
	if first, ok := errors.AsType[*flotilla.Error](err); ok {
		return first
	}
	return err
}

// sendLines sends the lines of stdin in order, and prints their count.
func sendLines(ctx context.Context, env *term.Env, q *flotilla.Queue, send *flotilla.SendOptions) error {
	sent, bytes := 0, 0
	var together []flotilla.NewMessage
	flush := func() error {
		if len(together) == 0 {
			return nil
		}
		results, err := q.SendAll(ctx, together...)
		if err != nil {
			return fmt.Errorf("%s: %w", unsentLines(sent, len(together), results), firstRejection(err))
		}
		sent += len(together)
		together, bytes = together[:0], 0
		return nil
	}
	lines := bufio.NewScanner(bom.NewReader(env.In))
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		body := strings.TrimSuffix(lines.Text(), "\r")
		if bytes+len(body) > batchBytesMax || len(together) == batchLinesMax {
			if err := flush(); err != nil {
				return err
			}
		}
		together, bytes = append(together, flotilla.NewMessage{Body: []byte(body), SendOptions: *send}), bytes+len(body)
	}
	if err := errors.Join(lines.Err(), flush()); err != nil {
		return fmt.Errorf("send lines from stdin: %w", err)
	}
	return env.Printf("%d sent\n", sent)
}
