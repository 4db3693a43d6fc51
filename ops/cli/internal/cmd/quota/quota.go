// Package quota implements `flotilla quota`, which shows a tenant's usage against its limits.
package quota

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla quota`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("quota", "Show how close a tenant is to its limits", newListCommand(env))
}

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"get"},
		Short:   "List the tenant's usage against each limit",
		Long: `Lists the current usage of each limit, with a warning from 80%. A limit per namespace or queue shows
the fullest, and others with a warning. A limit per node shows the node that responds. Request and
byte rates are averages over the last minute. REJECTED counts the last minute's rejected requests
on all nodes. Requires the admin permission. If the list is incomplete, the command prints it and
exits with 1.`,
	}
	out := output.Bind(env, cmd)
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, _ flotilla.Config, _ []string) error {
		report, err := client.QuotaUsage(ctx)
		if err != nil {
			return err
		}
		if report.RejectedShare > 0 {
			env.Notef("limits rejected %.0f%% of the requests in the last minute: 'flotilla top' shows who sent them", math.Ceil(100*report.RejectedShare))
		}
		err = output.List(out, output.Each(report.Quotas), []string{"LIMIT", "USED", "MAX", "SHARE", "NAMESPACE", "QUEUE", "REJECTED"}, row)
		if err != nil || !report.Incomplete {
			return err
		}
		return errors.New("the list is incomplete: you lack the inspect permission, a namespace or node did not respond, or there are more than 1,000 namespaces or queues")
	})
}

func row(q flotilla.QuotaUsage) (object any, cells []string) {
	format := func(n float64) string { return fmt.Sprintf("%.0f", n) }
	if strings.Contains(q.Limit, "bytes") {
		format = output.Bytes
	}
	used, most, share, queue := format(q.Used), "unlimited", "-", "-"
	if q.Max > 0 {
		most, share = format(float64(q.Max)), fmt.Sprintf("%d%%", int(100*q.Used/float64(q.Max)))
	} else if q.Rejected > 0 && q.Used == 0 { // not one of the tenant's limits
		used, most = "-", "-"
	}
	if q.Limit == "history_seconds" && !q.Warning { // a complete history is not close to a limit
		share = "-"
	}
	if q.Warning {
		share += " (warning)"
	}
	if q.Queue != "" {
		queue = term.Quote(q.Queue)
	}
	return output.Object{{"limit", q.Limit}, {"used", q.Used}, {"max", q.Max}, {"warning", q.Warning}, {"namespace?", q.Namespace}, {"queue?", q.Queue}, {"rejected", q.Rejected}},
		[]string{q.Limit, used, most, share, cmp.Or(q.Namespace, "-"), queue, strconv.FormatUint(q.Rejected, 10)}
}
