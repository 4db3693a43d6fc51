package push

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
)

func newResumeRestoredCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume-restored [TENANT]",
		Short: "Resume push targets and triggers that a restore has paused (operators only)",
		Long: `Resumes the push targets of one tenant, or of all tenants, that were running when the tenant or the
cluster was backed up. Targets that were paused or disabled at that time, or that someone has paused
since the restore, stay paused. So do the targets of forks and of namespaces that were restored alone.
Triggers are resumed by the same rules.

Stop the old cluster first, or both clusters deliver the same messages. Exits with 1 if a target
cannot be resumed. It is safe to run the command again.`,
		Example: `  $ flotilla push resume-restored --dry-run
  $ flotilla push resume-restored`,
	}
	dryRun := cmd.Flags().Bool("dry-run", false, "list the targets without resuming them")
	config.OnCommandLine(cmd.Flags(), "dry-run")
	return api.ClusterBackupCommand(env, cmd, func(ctx context.Context, client adminv1connect.ClusterBackupServiceClient, out *output.Printer, args []string) error {
		req := &adminv1.ResumePushTargetsRequest{DryRun: *dryRun}
		if len(args) > 0 {
			req.Tenant = args[0]
		}
		var targets []*adminv1.RestoredPushTarget
		for {
			page, err := client.ResumePushTargets(ctx, req)
			if err != nil && len(targets) > 0 && !*dryRun {
				return fmt.Errorf("stopped after %d push targets: run the command again to resume the others: %w", len(targets), err)
			}
			if err != nil {
				return err
			}
			if targets, req.PageToken = append(targets, page.GetTargets()...), page.GetNextPageToken(); req.GetPageToken() == "" {
				return printRestored(out, targets, *dryRun)
			}
		}
	})
}

func printRestored(out *output.Printer, targets []*adminv1.RestoredPushTarget, dryRun bool) error {
	if len(targets) == 0 && !out.JSON {
		out.Note("no push target is paused by a restore")
		return nil
	}
	items, rows, problems := make([]output.Object, len(targets)), make([][]string, len(targets)), 0
	for i, t := range targets {
		result := "resumed"
		if t.GetProblem() != "" {
			result, problems = "paused, because "+t.GetProblem(), problems+1
		} else if dryRun {
			result = "would be resumed"
		}
		items[i] = output.Object{
			{"tenant", t.GetTenant()},
			{"namespace", t.GetNamespace()},
			{"queue", t.GetQueue()},
			{"trigger?", t.GetTrigger()},
			{"resumed", t.GetProblem() == "" && !dryRun},
			{"problem?", t.GetProblem()},
		}
		rows[i] = []string{t.GetTenant() + "/" + t.GetNamespace(), t.GetQueue(), result}
		if t.GetTrigger() != "" {
			rows[i][1] += " (trigger " + t.GetTrigger() + ")"
		}
	}
	if err := out.PrintEither(items, []string{"NAMESPACE", "QUEUE", "RESULT"}, rows); err != nil || problems == 0 {
		return err
	}
	return fmt.Errorf("%d of %d push targets and triggers cannot be resumed", problems, len(targets))
}
