package backup

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	"github.com/flotillakv/flotilla/shards/machine"
)

type rewindOptions struct {
	env       *term.Env
	locations locationFlags
	rewind    backup.Rewind
	at        cmdline.PastTime
	admin     *api.AdminOptions
	yes       *bool
}

func newRewindCommand(env *term.Env) *cobra.Command {
	o := &rewindOptions{env: env}
	cmd := &cobra.Command{
		Use:   "rewind TENANT/NAMESPACE [LOCATION]",
		Short: "Roll back a live namespace to an earlier point in time",
		Long: `Rolls back a namespace's keys in place, using its own history or its backups in LOCATION. Without
--at or --revision, it uses the latest backup.

Clients stay connected, and see the change atomically. Every key gets a new revision, and watches
must start over. All later writes and the history are deleted, so take a backup first.

The command first prints the target time, the source and what will be lost. On a terminal, it asks
for confirmation unless --yes is given. If it is interrupted, either nothing or everything has
changed: run it again. Repeating a rewind to the same time, revision or backup changes nothing. A
second rewind to the latest backup requires --again, even if there is a newer backup by then.
Requires an owner credential.`,
		Example: `  $ flotilla backup rewind acme/live --at 3m
  $ flotilla backup rewind acme/live backups --at 2h --or-earlier`,
		PreRunE: cmdline.NamespaceArg(0, &o.rewind.Tenant, &o.rewind.Namespace),
	}
	o.admin, o.yes = api.BindAdmin(env, cmd), cmdline.BindYes(cmd)
	cmd.Flags().Var(&o.at, "at", "use the keys as of this time")
	cmd.Flags().Uint64Var(&o.rewind.Revision, "revision", 0, "use the keys as of this revision in the namespace's own history")
	cmd.Flags().BoolVar(&o.rewind.OrEarlier, "or-earlier", false, "use the last backup before --at if no history covers that time")
	cmd.Flags().BoolVar(&o.rewind.Again, "again", false, "rewind even if the last rewind had the same target")
	config.OnCommandLine(cmd.Flags(), "again")
	cmd.MarkFlagsMutuallyExclusive("at", "revision")
	o.locations.bindReading(cmd.Flags())
	BindRate(cmd.Flags(), &o.locations.rate)
	return cmdline.Command(cmd, o.run)
}

func (o *rewindOptions) run(ctx context.Context, args []string) (err error) {
	w, out := o.rewind, o.admin.Out
	var place location
	switch w.At, w.Ago = o.at.Time, o.at.Ago; {
	case len(args) == 2:
		if place, w.Backups, err = o.backupsOf(ctx, args[1], &w); err != nil {
			return err
		}
	case w.At.IsZero() && w.Revision == 0:
		return exit.Usagef("specify --at, --revision or a backup location")
	}
	client, err := o.admin.Connect()
	if err != nil {
		return err
	}
	w.Confirm = func(plan backup.Rewound) error {
		for _, line := range describeRewind(&w, &plan) {
			term.Writeln(o.env.Err, line)
		}
		if rewindReleasesLocks(ctx, client) {
			term.Writeln(o.env.Err, "  warning: until the cluster's upgrade is final, a rewind can release locks that are held")
		}
		return o.env.ConfirmDelete(ctx, *o.yes, "the later changes and the history of "+args[0])
	}
	copier := newCopier(o.env, client, place)
	done, err := copier.Rewind(ctx, w)
	if err != nil {
		return err
	}
	WarnOfPausedTargets(o.env, copier)
	if !done.Repeated.IsZero() {
		return out.PrintResult(output.Object{{"tenant", w.Tenant}, {"namespace", w.Namespace}, {"keys_revision", done.Was}, {"repeated", true}},
			"%s was already rewound to this moment at %s. Nothing was changed: --again repeats the rewind\n", args[0], done.Repeated.Format(time.RFC3339))
	}
	response, source := output.Object{{"tenant", w.Tenant}, {"namespace", w.Namespace}, {"keys_revision", done.Was}, {"revision", done.GoesOn}}, "its own history"
	if done.Point != nil {
		response, source = append(response, output.Object{{"time", &done.Point.Time}}...), "its backups, as of "+done.Point.Time.Format(time.RFC3339)
	}
	return out.PrintResult(response, "rewound %s to its keys at revision %d from %s; it continues at revision %d\n", args[0], done.Was, source, done.GoesOn)
}

// describeRewind describes the target time and the source of a rewind, and what will be lost.
func describeRewind(w *backup.Rewind, plan *backup.Rewound) []string {
	when, source, lost := output.Time(w.At), "its own history", "all later changes to keys"
	if p := plan.Point; p != nil {
		source = "the backup " + p.Before.Folder + " of cluster " + p.Before.Cluster()
		if p.After != nil {
			source += ", with the history in " + p.After.Folder
		}
		if w.At.IsZero() || plan.Earlier {
			when = output.Time(p.Time)
		}
		lost += ", all changes to queues, configuration and other data since " + output.Time(p.Before.Time)
	}
	switch {
	case w.Revision != 0:
		when = fmt.Sprint("revision ", w.Revision)
	case plan.Was != 0:
		when += fmt.Sprintf(" (revision %d)", plan.Was)
	}
	if plan.GoesOn != 0 {
		lost += fmt.Sprintf(" (it is at revision %d now)", plan.GoesOn)
	}
	lines := []string{fmt.Sprintf("Rewinding %s/%s", w.Tenant, w.Namespace), "  moment:  " + when, "  source:  " + source}

	if plan.Earlier {
		lines = append(lines, "  earlier: no history has "+output.Time(w.At)+", so --or-earlier selects the last backup before it")
	}
	if plan.Skipped != "" {
		lines = append(lines, "  skipped: "+plan.Skipped)
	}
	return append(lines, "  lost:    "+lost+", and the history")
}

// rewindReleasesLocks reports whether the cluster's feature level is known to be too low to keep locks during a rewind.
func rewindReleasesLocks(ctx context.Context, client adminv1connect.AdminServiceClient) bool {
	ctx, cancel := context.WithTimeout(ctx, api.CallTimeout)
	defer cancel()
	response, err := client.GetUpgrade(ctx, &adminv1.GetUpgradeRequest{})
	return err == nil && response.GetStatus().GetLevel() < machine.LevelHolders
}

// backupsOf finds the backups at address that contain the namespace to rewind.
func (o *rewindOptions) backupsOf(ctx context.Context, address string, w *backup.Rewind) (location, []backup.Found, error) {
	tenant, namespace := w.Tenant, w.Namespace
	place, list, err := o.locations.find(ctx, address)
	w.Named = place.named
	switch {
	case err != nil:
		return place, nil, err
	case len(list) == 1 && list[0].Err != nil:
		return place, nil, list[0].Err
	case len(list) == 1 && list[0].IsSet() && list[0].Packed == nil:
		member, err := backup.Within(ctx, place, &list[0], tenant, namespace)
		if err != nil {
			return place, nil, exit.Usage(err)
		}
		return place, []backup.Found{*member}, nil
	}
	copier := newCopier(o.env, nil, place)
	if w.At.IsZero() && w.Revision == 0 {
		var skipped []string
		if list, skipped, err = copier.SkipFutureDated(ctx, list, targetCluster(ctx, o.admin), tenant, namespace); err != nil {
			return place, nil, err
		}
		noteFutureDated(o.env, skipped)
	}
	packed, err := copier.Unpack(ctx, list, tenant, namespace, w.At)
	if err != nil {
		return place, nil, err
	}
	list = slices.DeleteFunc(append(list, packed...), func(b backup.Found) bool { return b.Err == nil && (b.Tenant != tenant || b.Namespace != namespace) })
	if len(list) == 0 {
		err = exit.Usagef("%s has no backup of %s/%s", address, tenant, namespace)
	}
	return place, list, err
}
