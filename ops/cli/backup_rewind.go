package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/backup"
	"github.com/flotillakv/flotilla/ops/config"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

func newBackupRewindCommand(env *Env) *cobra.Command {
	opts, places := &adminOptions{}, &placeFlags{}
	cmd := &cobra.Command{
		Use:   "rewind TENANT/NAMESPACE [PLACE]",
		Short: "Bring a namespace back to a moment, in place, while it is used",
		Long: `Brings the keys of a namespace back to a moment of its own history, or of its
backups at PLACE. Without --at or --revision that is the newest backup.

Its callers stay connected, and see all of it change in one step. Every key
gets a new revision, and watches are told to start over. What was written since
the moment is deleted, and so is the history: make a backup first.

The command first prints the moment, the source and what will be lost. On a
terminal it asks for confirmation, unless --yes is given. If it ends early,
either nothing or everything has changed: run it again. A repeated --at or
--revision changes nothing. It needs an owner's credential.`,
		Example: `  $ flotilla backup rewind acme/live --at 3m
  $ flotilla backup rewind acme/live backups --at 2h --or-earlier`,
		Args: args(cobra.RangeArgs(1, 2)),
	}
	var w backup.Rewind
	at, yes := moment{now: time.Now}, bindYes(cmd)
	cmd.Flags().Var(&at, "at", "have the keys as they were at this time")
	cmd.Flags().Uint64Var(&w.Revision, "revision", 0, "have the keys as they were at this revision of its own history")
	cmd.Flags().BoolVar(&w.OrEarlier, "or-earlier", false, "take the last backup before --at if no history has that time")
	cmd.Flags().BoolVar(&w.Again, "again", false, "rewind even if the last rewind was to the same moment")
	config.OnCommandLine(cmd.Flags(), "again")
	cmd.MarkFlagsMutuallyExclusive("at", "revision")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if w.Tenant, w.Namespace, err = namespaceArg(args[0]); err != nil {
			return err
		}
		var place located
		switch w.At, w.Ago = at.Time, at.ago; {
		case len(args) == 2:
			if place, w.Backups, err = backupsOf(cmd, env, places, args[1], &w); err != nil {
				return err
			}
		case w.At.IsZero() && w.Revision == 0:
			return usageError{errors.New("name the moment with --at or --revision, or a place with backups")}
		}
		client, err := opts.connect(cmd, env)
		if err != nil {
			return err
		}
		w.Confirm = func(plan backup.Rewound) error {
			for _, line := range describeRewind(&w, &plan) {
				tell(env.Err, line)
			}
			if revivesStaleTokens(cmd.Context(), client) {
				tell(env.Err, "  warning: until the cluster's upgrade is final, a rewind can make stale fencing tokens, receipts and versions valid again")
			}
			return sure(cmd.Context(), env, *yes, "the later changes and the history of "+args[0])
		}
		done, err := carry(env, client, place).Rewind(cmd.Context(), w)
		if err != nil {
			return err
		}
		if !done.Repeated.IsZero() {
			return printAnswer(env, opts.output.json(), object{{"tenant", w.Tenant}, {"namespace", w.Namespace}, {"keys_revision", done.Was}, {"repeated", true}},
				"%s was already rewound to this moment at %s. Nothing was changed: --again repeats the rewind\n", args[0], done.Repeated.Format(time.RFC3339))
		}
		answer, source := object{{"tenant", w.Tenant}, {"namespace", w.Namespace}, {"keys_revision", done.Was}, {"revision", done.GoesOn}}, "its own history"
		if done.Point != nil {
			answer, source = append(answer, object{{"time", &done.Point.Time}}...), "its backups, as of "+done.Point.Time.Format(time.RFC3339)
		}
		return printAnswer(env, opts.output.json(), answer, "%s has its keys of revision %d from %s, and goes on at revision %d\n", args[0], done.Was, source, done.GoesOn)
	}
	opts.bind(cmd.Flags())
	places.bindReading(cmd.Flags())
	places.bindRate(cmd.Flags())
	return cmd
}

// describeRewind names the moment and the source of a rewind, and what will be lost.
func describeRewind(w *backup.Rewind, plan *backup.Rewound) []string {
	utc := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
	when, source, lost := utc(w.At), "its own history", "all later changes to keys"
	if p := plan.Point; p != nil {
		source = "the backup " + p.Before.Folder
		if p.After != nil {
			source += ", with the history in " + p.After.Folder
		}
		if w.At.IsZero() || plan.Earlier {
			when = utc(p.Time)
		}
		lost += ", all changes to queues, locks, configuration and other data since " + utc(p.Before.Time)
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
		lines = append(lines, "  earlier: no history has "+utc(w.At)+", so --or-earlier selects the last backup before it")
	}
	for _, note := range plan.Skipped {
		lines = append(lines, "  skipped: "+note)
	}
	return append(lines, "  lost:    "+lost+", and the history")
}

// revivesStaleTokens reports whether the cluster is known to be too old to compare a rewound copy with the live namespace.
func revivesStaleTokens(ctx context.Context, client adminClient) bool {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	response, err := client.GetUpgrade(ctx, &adminv1.GetUpgradeRequest{})
	if err != nil {
		return connect.CodeOf(err) == connect.CodeUnimplemented
	}
	return response.GetStatus().GetLevel() < machine.LevelReconcile
}

// backupsOf finds the backups at an address of the namespace to rewind.
func backupsOf(cmd *cobra.Command, env *Env, places *placeFlags, address string, w *backup.Rewind) (located, []backup.Found, error) {
	tenant, namespace := w.Tenant, w.Namespace
	place, list, err := places.find(cmd.Context(), address)
	if asked, wrong := backup.ParseAddress(address); wrong == nil && len(list) == 1 {
		_, folder := asked.Split()
		w.Named = folder == list[0].Folder
	}
	switch {
	case err != nil:
		return place, nil, err
	case len(list) == 1 && list[0].Err != nil:
		return place, nil, list[0].Err
	case len(list) == 1 && list[0].IsSet() && list[0].Packed == nil:
		member, err := backup.Within(cmd.Context(), place, &list[0], tenant, namespace)
		if err != nil {
			return place, nil, usageError{err}
		}
		return place, []backup.Found{*member}, nil
	}
	packed, err := carry(env, nil, place).Unpack(cmd.Context(), list, tenant, namespace, w.At)
	if err != nil {
		return place, nil, err
	}
	list = slices.DeleteFunc(append(list, packed...), func(b backup.Found) bool { return b.Err == nil && (b.Tenant != tenant || b.Namespace != namespace) })
	if len(list) == 0 {
		err = usageError{fmt.Errorf("%s has no backup of %s/%s", address, tenant, namespace)}
	}
	return place, list, err
}
