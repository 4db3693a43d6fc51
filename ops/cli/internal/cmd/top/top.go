// Package top implements `flotilla top`, which shows who causes the load.
package top

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	refreshInterval = 2 * time.Second
	// refreshTimeout limits how long the screen shows old figures without a warning.
	refreshTimeout = 5 * time.Second
	// detailSecondsMin is how long nodes must have collected details before a single report is printed.
	detailSecondsMin = 3
	orders           = "requests, bytes, work, rejected or latency"
)

// NewCommand returns `flotilla top`.
func NewCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show who is causing the load",
		Long: `Shows the traffic of the last minute, across all nodes. Operators see tenants and namespaces. A tenant
with the admin permission sees its API keys, client addresses, operations, and hottest keys and
queues. NOW/S is the request rate of the last five seconds. MEAN and MAX are latencies.

In a terminal, the display refreshes until you press Ctrl-C. Otherwise, it is printed once.`,
		Example: `  flotilla top
  flotilla top --tenant acme --sort rejected
  flotilla top --own -o json`,
	}
	out, f, req := output.Bind(env, cmd), cmd.Flags(), &adminv1.GetTopRequest{}
	f.StringVar(&req.Tenant, "tenant", "", "for operators: show this tenant's API keys, addresses and operations")
	f.Uint32Var(&req.Limit, "limit", 10, "maximum number of rows in each list, up to 100")
	f.Var(cmdline.Value("column", "requests", func(name string) error {
		if req.Order = flotillav1.TopOrder(flotillav1.TopOrder_value["TOP_ORDER_"+strings.ToUpper(name)]); req.GetOrder() == 0 {
			return errors.New("expected " + orders)
		}
		return nil
	}), "sort", "sort by "+orders)
	once := f.Bool("once", false, "print once, even in a terminal")
	config.OnCommandLine(f, "tenant", "limit", "sort", "once")
	return api.TopCommand(out, cmd, func(ctx context.Context, client adminv1connect.TopAdminServiceClient, _ *output.Printer, _ []string) error {
		fetch := func(timeout time.Duration) (*adminv1.GetTopResponse, error) {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			return getWithFailover(ctx, client, req)
		}
		if env.Terminal && !out.JSON && !*once {
			return follow(ctx, env, fetch)
		}
		return printOnce(ctx, out, fetch)
	})
}

// getWithFailover retries with growing timeouts until ctx is done. After each timeout, the client uses the next node.
func getWithFailover(ctx context.Context, client adminv1connect.TopAdminServiceClient, req *adminv1.GetTopRequest) (*adminv1.GetTopResponse, error) {
	timeouts := pacing.Backoff{First: 3 * time.Second}
	for timeout := timeouts.First; ; timeout = timeouts.Next(timeout) {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		report, err := client.GetTop(attempt, req)
		timedOut := err != nil && attempt.Err() != nil
		if cancel(); !timedOut || ctx.Err() != nil {
			return report, err
		}
	}
}

type fetchFunc func(timeout time.Duration) (*adminv1.GetTopResponse, error)

func printOnce(ctx context.Context, out *output.Printer, fetch fetchFunc) error {
	report, err := fetch(api.CallTimeout)
	if traffic := report.GetTraffic(); err == nil && traffic.GetTotal() != nil && traffic.GetDetailSeconds() < detailSecondsMin {
		out.Notef("collecting details for %d seconds", detailSecondsMin)
		if !pacing.Sleep(ctx, detailSecondsMin*time.Second) {
			return exit.ErrInterrupted
		}
		report, err = fetch(api.CallTimeout)
	}
	if err != nil {
		return err
	}
	for _, note := range notesOf(report) {
		out.Note(note)
	}
	if out.JSON {
		err = out.PrintJSON(report)
	} else {
		_, err = io.WriteString(out.Out, tableOf(report, unlimited, unlimited))
	}
	if traffic := report.GetTraffic(); err == nil && traffic.GetNodesReporting() < traffic.GetNodes() {
		return exit.StatusError(exit.TryAgain)
	}
	return err
}

// follow redraws the screen until ctx is done. During an outage, it keeps the last report and marks it as stale.
func follow(ctx context.Context, env *term.Env, fetch fetchFunc) error {
	var last *adminv1.GetTopResponse
	var updated string
	for timeout := api.CallTimeout; ; timeout = refreshTimeout {
		var title string
		switch report, err := fetch(timeout); {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // interrupted by the user
		case err == nil:
			last, updated = report, time.Now().Format(time.TimeOnly)
			title = "Traffic in the minute before " + updated + ". Press Ctrl-C to quit."
		case last != nil && isTemporary(err):
			title = "STALE since " + updated + ": " + err.Error()
		default:
			return err
		}
		columns, rows := term.Size(env.Out, 120, 40)
		if _, err := io.WriteString(env.Out, "\x1b[H\x1b[2J"+screenOf(title, last, columns, rows)); err != nil {
			return err
		}
		if !pacing.Sleep(ctx, refreshInterval) {
			return nil
		}
	}
}

func isTemporary(err error) bool {
	code, ok := exit.APICode(err)
	return !ok || code == connect.CodeUnavailable || code == connect.CodeDeadlineExceeded || code == connect.CodeResourceExhausted
}
