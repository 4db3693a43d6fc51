package shard

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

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
)

// resumePollEvery is how often `shard quarantine` checks whether the replicas have resumed.
const resumePollEvery = 500 * time.Millisecond

var errDeclined = errors.New("nothing was changed")

func newHaltsCommand(env *term.Env) *cobra.Command {
	return api.QuarantineCommand(env, &cobra.Command{
		Use:   "halts",
		Short: "List halted replicas and quarantined namespaces",
		Long: `Asks all replicas for log entries that they could not apply, and names the namespace of each. Exits
with 5 if a replica does not respond.`,
		Example: "  $ flotilla shard halts",
	}, func(ctx context.Context, client adminv1connect.QuarantineServiceClient, out *output.Printer, _ []string) error {
		list, err := client.ListHalts(ctx, &adminv1.ListHaltsRequest{})
		if err != nil {
			return err
		}
		var rows [][]string
		for _, h := range list.GetHalts() {
			state := "quarantined"
			if isHalted(h) {
				state = "halted on " + strings.Join(h.GetHaltedNodes(), ", ")
			}
			rows = append(rows, []string{
				output.Int(h.GetShard()), output.Int(h.GetIndex()), h.GetOperation(), output.Int(h.GetNamespaceId()), cmp.Or(h.GetNamespace(), "-"), state,
			})
		}
		warnUnreachable(out, list)
		if err := out.PrintEither(list, []string{"SHARD", "ENTRY", "OPERATION", "ID", "NAMESPACE", "STATE"}, rows); err != nil || len(list.GetUnreachableNodes()) == 0 {
			return err
		}
		return exit.StatusError(exit.TryAgain)
	})
}

func newQuarantineCommand(env *term.Env) *cobra.Command {
	var id uint64
	var yes, dryRun bool
	var lost []string
	cmd := &cobra.Command{
		Use:   "quarantine SHARD",
		Short: "Resume a halted shard without the namespace that halted it",
		Long: `Quarantines the namespace whose log entry cannot be applied, so that the shard's other namespaces
resume. The namespace keeps its data and rejects all calls until 'shard release'. Its writes from
that entry on are skipped. None of them was acknowledged.

Every replica must respond, and none may have applied the entry. The system shard cannot be
quarantined. The command requires an owner credential, and is safe to interrupt or repeat.

If a node is permanently lost, name it with --lost. The remaining voters must be halted at the entry,
and form a majority. The lost replica can never rejoin. If it has acknowledged writes to the
namespace from that entry on, they are lost.`,
		Example: "  $ flotilla shard quarantine 7 --dry-run\n  $ flotilla shard quarantine 7\n  $ flotilla shard quarantine 7 --lost n3",
		PreRunE: cmdline.Arg(0, &id, cmdline.ParseShard),
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the replicas and show the plan, but change nothing")
	cmd.Flags().StringSliceVar(&lost, "lost", nil, "names or IDs of nodes whose replicas are permanently lost")
	config.OnCommandLine(cmd.Flags(), "lost")
	return api.QuarantineCommand(env, cmd, func(ctx context.Context, client adminv1connect.QuarantineServiceClient, out *output.Printer, _ []string) error {
		list, err := client.ListHalts(ctx, &adminv1.ListHaltsRequest{Shard: id})
		if err != nil {
			return err
		}
		warnUnreachable(out, list)
		if len(list.GetHalts()) == 0 {
			return fmt.Errorf("no replica of shard %d reports a halt", id)
		}
		i := slices.IndexFunc(list.GetHalts(), isHalted)
		if i < 0 {
			return out.PrintDone(nameOf(list.GetHalts()[len(list.GetHalts())-1]) + " is already quarantined")
		}
		halt := list.GetHalts()[i]
		req := &adminv1.QuarantineNamespaceRequest{Shard: id, Index: halt.GetIndex(), NamespaceId: halt.GetNamespaceId(), LostNodes: lost, DryRun: true}
		if _, err := client.QuarantineNamespace(ctx, req); err != nil {
			return err
		}
		term.Writef(out.Err, "Shard %d is halted at entry %d (%s) of %s.\nThat namespace will keep its data, skip its writes from this entry on, and reject all calls.\n"+
			"The shard's other namespaces will resume.\n", id, halt.GetIndex(), halt.GetOperation(), nameOf(halt))
		if len(lost) > 0 {
			term.Writef(out.Err, "Warning: a replica on %s may have applied and acknowledged those writes. They will be lost,\n"+
				"and that replica can never rejoin the shard.\n", strings.Join(lost, " or "))
		}
		if dryRun {
			return out.PrintDone("dry run: nothing was changed")
		}
		if !yes && out.Declines(ctx, "Quarantine "+nameOf(halt)+"? (--yes skips this question)", false) {
			return errDeclined
		}
		req.DryRun = false
		if _, err := client.QuarantineNamespace(ctx, req); err != nil {
			return err
		}
		if err := awaitResumed(ctx, client, halt); err != nil {
			return fmt.Errorf("the quarantine of %s is recorded, but %w: see `flotilla shard halts`", nameOf(halt), err)
		}
		return out.PrintDone("quarantined " + nameOf(halt))
	})
}

// awaitResumed waits until the replicas have passed an entry.
func awaitResumed(ctx context.Context, client adminv1connect.QuarantineServiceClient, halt *adminv1.Halt) error {
	ctx, cancel := context.WithTimeout(ctx, api.CallTimeout)
	defer cancel()
	for range pacing.Every(ctx, resumePollEvery) {
		list, _ := client.ListHalts(ctx, &adminv1.ListHaltsRequest{Shard: halt.GetShard()}) // retried until the timeout
		resumed := false
		for _, h := range list.GetHalts() {
			if h.GetIndex() == halt.GetIndex() && h.GetNamespaceId() == halt.GetNamespaceId() {
				resumed = !isHalted(h)
			} else if isHalted(h) {
				return fmt.Errorf("the shard has halted again, at entry %d of %s", h.GetIndex(), nameOf(h))
			}
		}
		if resumed {
			return nil
		}
	}
	return errors.New("not all replicas have resumed yet")
}

func newEntryCommand(env *term.Env) *cobra.Command {
	return api.QuarantineCommand(env, &cobra.Command{
		Use:   "entry NAMESPACE",
		Short: "Print the log entry that caused a quarantine",
		Long: `Prints a quarantined namespace's part of the failed log entry in base64, to help reproduce the bug.
It contains tenant data. NAMESPACE is TENANT/NAMESPACE, or an ID from 'shard halts'.`,
		Example: "  $ flotilla shard entry acme/prod > entry.txt",
	}, func(ctx context.Context, client adminv1connect.QuarantineServiceClient, out *output.Printer, args []string) error {
		halt, err := findQuarantined(ctx, client, out, args[0])
		if err != nil {
			return err
		}
		saved, err := client.GetQuarantinedEntry(ctx, &adminv1.GetQuarantinedEntryRequest{Shard: halt.GetShard(), NamespaceId: halt.GetNamespaceId()})
		if err != nil {
			return err
		}
		return out.PrintResult(saved, "%s\n", base64.StdEncoding.EncodeToString(saved.GetEntry()))
	})
}

func newReleaseCommand(env *term.Env) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "release NAMESPACE",
		Short: "End the quarantine of a namespace",
		Long: `Serves a quarantined namespace again. Install a fixed binary on all nodes first, or the same request
can halt the shard again. The saved entry is discarded without being applied. Leases restart with
their full TTL, and overdue timers fire. NAMESPACE is TENANT/NAMESPACE, or an ID from 'shard halts'.`,
		Example: "  $ flotilla shard release acme/prod",
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation prompt")
	return api.QuarantineCommand(env, cmd, func(ctx context.Context, client adminv1connect.QuarantineServiceClient, out *output.Printer, args []string) error {
		halt, err := findQuarantined(ctx, client, out, args[0])
		if err != nil {
			return err
		}
		question := fmt.Sprintf("Shard %d can halt again unless all nodes run a fix. Release %s and discard its saved entry?", halt.GetShard(), nameOf(halt))
		if !yes && out.Declines(ctx, question+" (--yes skips this question)", false) {
			return errDeclined
		}
		if _, err := client.ReleaseNamespace(ctx, &adminv1.ReleaseNamespaceRequest{Shard: halt.GetShard(), NamespaceId: halt.GetNamespaceId()}); err != nil {
			return err
		}
		return out.PrintDone("released " + nameOf(halt))
	})
}

func findQuarantined(ctx context.Context, client adminv1connect.QuarantineServiceClient, out *output.Printer, name string) (*adminv1.Halt, error) {
	list, err := client.ListHalts(ctx, &adminv1.ListHaltsRequest{})
	if err != nil {
		return nil, err
	}
	warnUnreachable(out, list)
	for _, h := range list.GetHalts() {
		if h.GetQuarantined() && (nameOf(h) == name || output.Int(h.GetNamespaceId()) == name) {
			return h, nil
		}
	}
	return nil, fmt.Errorf("%q is not quarantined: see `flotilla shard halts`", name)
}

func warnUnreachable(out *output.Printer, list *adminv1.ListHaltsResponse) {
	if nodes := list.GetUnreachableNodes(); len(nodes) > 0 {
		term.Writef(out.Err, "Replicas on these nodes did not respond: %s.\n", strings.Join(nodes, ", "))
	}
}

func isHalted(h *adminv1.Halt) bool { return len(h.GetHaltedNodes()) > 0 }

func nameOf(h *adminv1.Halt) string {
	return cmp.Or(h.GetNamespace(), "namespace ID "+output.Int(h.GetNamespaceId()))
}
