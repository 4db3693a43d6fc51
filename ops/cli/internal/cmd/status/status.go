// Package status implements `flotilla status`, which diagnoses a cluster.
package status

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/node/diagnosis"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// detailedMax is the number of problems that are shown in full, so that the output fits on one screen.
const detailedMax = 3

// NewCommand returns `flotilla status`.
func NewCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show whether the cluster is healthy, and what is wrong",
		Long: `Checks nodes, links, regions, shards, moves, disks, clocks, backups, certificates and upgrades. It
lists the problems, worst first, with who is affected and what to do next.

The command responds within five seconds, and needs neither a quorum nor a credential. With an
operator credential, it also names affected namespaces. List several nodes in --ops-url, in case one
is down or cut off.

It exits with 0 if the cluster is healthy, with 1 if it has warnings or is degraded, and with 5 if
requests are failing or no node responds.`,
		Example: "  $ flotilla status\n  $ flotilla status --ops-url http://n1:7703,http://n2:7703,http://n3:7703 -o json",
	}
	opts := api.BindAdmin(env, cmd)
	details := cmd.Flags().Bool("details", false, "show the details of all problems, not only of the worst three")
	return cmdline.Command(cmd, func(ctx context.Context, _ []string) error {
		client, err := opts.StatusClient()
		if err != nil {
			return err
		}
		status, err := client.Get(ctx)
		if connect.CodeOf(err) == connect.CodeUnavailable && ctx.Err() == nil {
			status.GetStatusResponse = unreachable(errors.Unwrap(err))
		} else if err != nil {
			return err
		}
		if status.NamesErr != nil {
			env.Note("affected namespaces are not shown:", exit.Describe(status.NamesErr))
		}
		if err := show(opts.Out, status.GetStatusResponse, *details); err != nil {
			return err
		}
		switch status.GetVerdict() {
		case diagnosis.Healthy:
			return nil
		case diagnosis.Critical:
			return exit.StatusError(exit.TryAgain)
		default:
			return exit.StatusError(exit.Failed)
		}
	})
}

func unreachable(cause error) *adminv1.GetStatusResponse {
	return &adminv1.GetStatusResponse{Verdict: diagnosis.Critical, Problems: []*adminv1.StatusProblem{{
		Kind: "cluster_unreachable", Severity: diagnosis.Critical, Summary: fmt.Sprint("no node in --ops-url responds: ", cause),
		Impact:   "all tenants, unless other nodes are running",
		NextStep: "list all nodes in --ops-url; if none responds, read their logs and start them",
	}}}
}

func show(out *output.Printer, status *adminv1.GetStatusResponse, details bool) error {
	if out.JSON {
		text, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(status) // scripts test for false and 0
		if err != nil {
			return fmt.Errorf("encode the status: %w", err)
		}
		return out.PrintJSON(json.RawMessage(text))
	}
	var text strings.Builder
	term.Writef(&text, "Cluster status: %s", strings.ToUpper(status.GetVerdict()))
	if by := status.GetReportedBy(); by != "" {
		term.Writef(&text, " (as seen from %s)", by)
	}
	text.WriteString("\n")
	for i, p := range status.GetProblems() {
		if i == 0 {
			text.WriteString("\n")
		}
		term.Writef(&text, "%-9s %s\n", p.GetSeverity(), p.GetSummary())
		if details || i < detailedMax {
			term.Writef(&text, "          Impact: %s\n          Next: %s\n", impactOf(p), p.GetNextStep())
		} else if i == len(status.GetProblems())-1 {
			text.WriteString("          Add --details to see the next step for every problem.\n")
		}
	}
	for i, s := range status.GetSummaries() {
		if i == 0 {
			text.WriteString("\n")
		}
		term.Writef(&text, "%-13s %s\n", s.GetTopic(), s.GetText())
	}
	_, err := io.WriteString(out.Out, text.String())
	return err
}

func impactOf(p *adminv1.StatusProblem) string {
	names := strings.Join(p.GetNamespaces(), ", ")
	if names == "" {
		return p.GetImpact()
	}
	if p.GetMoreNamespaces() {
		names = "including " + names
	}
	return p.GetImpact() + " (" + names + ")"
}
