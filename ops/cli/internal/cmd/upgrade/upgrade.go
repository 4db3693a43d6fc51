// Package upgrade implements `flotilla upgrade`, which holds and finalizes cluster upgrades.
package upgrade

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// NewCommand returns `flotilla upgrade`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("upgrade", "Hold, inspect and finalize an upgrade of the cluster",
		newHoldCommand(env), newStatusCommand(env), newFinalizeCommand(env))
}

func newHoldCommand(env *term.Env) *cobra.Command {
	return api.AdminCommand(env, &cobra.Command{
		Use:   "hold [REASON]",
		Short: "Hold the feature level, so that nodes can be downgraded",
		Long: `By default, the cluster raises its feature level as soon as the last node is
upgraded, and the previous version can no longer run on its data. A hold keeps the
level and all stored formats unchanged until "upgrade finalize". Features that
need the new level are unavailable until then.

Place the hold before you upgrade the last node. For a single node or an
unattended upgrade, start the new version with --hold-upgrade.`,
		Example: "  $ flotilla upgrade hold 'trying the new version until Friday'",
	}, func(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
		response, err := client.HoldUpgrade(ctx, &adminv1.HoldUpgradeRequest{Reason: strings.Join(args, " ")})
		if err != nil {
			return err
		}
		status := response.GetStatus()
		done := fmt.Sprintf("feature level %d is held until `flotilla upgrade finalize`", status.GetLevel())
		if !response.GetChanged() {
			done = fmt.Sprintf("feature level %d is already held %s", status.GetLevel(), holdText(status.GetHold()))
		}
		if !status.GetCanGoBack() {
			out.Notef("the cluster is already at the highest feature level that its nodes support, so the hold only applies to the next upgrade")
		}
		return out.PrintDone(done)
	})
}

func newStatusCommand(env *term.Env) *cobra.Command {
	return api.AdminCommand(env, &cobra.Command{
		Use:     "status",
		Aliases: []string{"get"},
		Short:   "Show the feature level, the hold and each node's version",
		Long: `Shows the cluster's feature level, who holds it, which nodes must be upgraded before
it can rise, and whether nodes can still go back to the previous version.`,
		Example: "  $ flotilla upgrade status\n  $ flotilla upgrade status -o json",
	}, func(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
		response, err := client.GetUpgrade(ctx, &adminv1.GetUpgradeRequest{})
		if err != nil {
			return err
		}
		if out.JSON {
			return out.PrintJSON(upgradeObject(response.GetStatus()))
		}
		return printUpgrade(out, response.GetStatus())
	})
}

func newFinalizeCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Raise the feature level and release the hold; this cannot be undone",
		Long: `This cannot be undone: afterwards, no node can go back to the previous version.

Raises the cluster's feature level to the level that its nodes support, and releases
the hold. The command is rejected while a node still runs an older version. If no
upgrade is in progress, it only releases the hold.`,
		Example: "  $ flotilla upgrade status\n  $ flotilla upgrade finalize",
	}
	yes := cmdline.BindYes(cmd)
	return api.LongAdminCommand(env, cmd, func(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
		done, err := finalizeUpgrade(ctx, out.Env, client, *yes)
		if err != nil {
			return err
		}
		return out.PrintDone(done)
	})
}

// finalizeUpgrade gives each call its own timeout, so that the time spent at the prompt does not count.
func finalizeUpgrade(ctx context.Context, env *term.Env, client api.AdminClient, yes bool) (done string, err error) {
	reading, cancel := context.WithTimeout(ctx, api.CallTimeout)
	defer cancel()
	current, err := client.GetUpgrade(reading, &adminv1.GetUpgradeRequest{})
	if err != nil {
		return "", err
	}
	status := current.GetStatus()
	from, to := status.GetLevel(), status.GetTargetLevel()
	if blocking := status.GetBlockingNodes(); len(blocking) > 0 {
		return "", fmt.Errorf("cannot finalize the upgrade: feature level %d is not supported by the version on %s: upgrade or remove these nodes first",
			to, strings.Join(blocking, ", "))
	}
	if to > from {
		term.Writef(env.Err, "Finalizing cannot be undone. It raises the feature level from %d to %d, and no node can go back to the previous version afterwards.\n", from, to)
		if !yes && env.Declines(ctx, "Finalize the upgrade? (--yes skips this question)", false) {
			return "", errors.New("nothing was changed")
		}
	}
	writing, cancel := context.WithTimeout(ctx, api.CallTimeout)
	defer cancel()
	response, err := client.FinalizeUpgrade(writing, &adminv1.FinalizeUpgradeRequest{TargetLevel: to})
	switch {
	case err != nil:
		return "", err
	case to > from:
		return fmt.Sprintf("the upgrade is final: the cluster is at feature level %d", to), nil
	case response.GetChanged():
		return fmt.Sprintf("the hold is released: the cluster stays at feature level %d", to), nil
	}
	return fmt.Sprintf("nothing to finalize: the cluster is already at feature level %d", to), nil
}

func printUpgrade(out *output.Printer, status *adminv1.UpgradeStatus) error {
	level, target := status.GetLevel(), status.GetTargetLevel()
	blocking, held := strings.Join(status.GetBlockingNodes(), ", "), status.GetHold() != nil
	hold := "none: the level rises as soon as all nodes support a higher one"
	if held {
		hold = holdText(status.GetHold())
	}
	var progress, back string
	switch {
	case target == level && held:
		progress = "none in progress; the hold applies to the next upgrade"
	case target == level:
		progress = "none in progress"
	case blocking != "":
		progress = fmt.Sprintf("to level %d, cannot be finalized until these nodes are upgraded: %s", target, blocking)
	default:
		progress = fmt.Sprintf("to level %d, ready for `flotilla upgrade finalize`", target)
	}
	switch {
	case !status.GetCanGoBack():
		back = fmt.Sprintf("not possible to a version below feature level %d", level)
	case held:
		back = fmt.Sprintf("possible, to a version that supports feature level %d", level)
	case level < machine.LevelServing:
		back = "possible until the last node is upgraded; an upgrade from this level cannot be held"
	default:
		back = "possible until the last node is upgraded; `flotilla upgrade hold` keeps it possible"
	}
	if err := out.Printf("Feature level:  %d\nHold:           %s\nUpgrade:        %s\nRollback:       %s\n\n", level, hold, progress, back); err != nil {
		return err
	}
	return output.Rows(out, status.GetNodes(), []string{"NODE", "STATE", "VERSION", "LEVEL"}, func(n *adminv1.UpgradeNode) []string {
		state := "alive"
		if n.GetDead() {
			state = "dead"
		}
		return []string{n.GetName(), state, n.GetVersion(), output.Int(n.GetLevel())}
	})
}

func holdText(hold *adminv1.UpgradeHold) string {
	text := fmt.Sprintf("since %s by %s", output.Timestamp(hold.GetSince()), hold.GetBy())
	if hold.GetReason() != "" {
		text += " (" + hold.GetReason() + ")"
	}
	return text
}

// upgradeObject is the status in JSON. Unlike the API's encoding, it includes false and empty values, which scripts test for.
func upgradeObject(status *adminv1.UpgradeStatus) output.Object {
	var hold output.Object
	if h := status.GetHold(); h != nil {
		hold = output.Object{{"since", h.GetSince().AsTime()}, {"by", h.GetBy()}, {"reason", h.GetReason()}}
	}
	nodes := []output.Object{}
	for _, n := range status.GetNodes() {
		nodes = append(nodes, output.Object{{"id", n.GetId()}, {"name", n.GetName()}, {"version", n.GetVersion()}, {"level", n.GetLevel()}, {"dead", n.GetDead()}})
	}
	return output.Object{
		{"level", status.GetLevel()},
		{"target_level", status.GetTargetLevel()},
		{"held", hold != nil},
		{"hold?", hold},
		{"can_go_back", status.GetCanGoBack()},
		{"blocking_nodes", append([]string{}, status.GetBlockingNodes()...)},
		{"nodes", nodes},
	}
}
