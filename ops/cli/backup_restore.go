package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/backup"
)

func newBackupRestoreCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore PLACE TENANT/NAMESPACE | PLACE TENANT | PLACE --all",
		Short: "Make a namespace, a tenant or all tenants from a backup",
		Long: `Makes a namespace that has all that the backup has. There must be none of its
name, or an empty one. It is there once all is restored, and nobody sees a part
of it.

PLACE is the address of a backup, or that of some, of which the newest one is
restored. Leases have their whole TTL again. Revisions and fencing tokens go on
above all that were given out since the backup, and watches from before are told
to start over.

A tenant gets its namespaces, plan, limits and issuers, and its API keys work
again. There must be none of its name, or one without data. It is let in once
all of it is restored. With --all, so is each tenant of the cluster that was
backed up, and operators' credentials work again. If the command ends before,
run it again: it goes on with what is missing. It takes an owner's credential.`,
		Example: `  $ flotilla backup restore backups/acme.live.20261220T114231Z acme/live
  $ flotilla backup restore backups acme
  $ flotilla backup restore backups --all --api-keys new`,
	}
	r := &restoreCommand{env: env, at: moment{now: time.Now}, apiKeys: "keep"}
	cmd.Args = setArgs(&r.all)
	cmd.Flags().Var(&r.at, "at", "restore the keys as they were at this time, between two backups in PLACE, and the rest from the earlier one")
	cmd.Flags().StringVar(&r.from, "from", "", "the TENANT/NAMESPACE, or TENANT, to restore, if PLACE has backups of several; default the one to make")
	cmd.Flags().BoolVar(&r.all, "all", false, "restore all tenants of a cluster")
	cmd.Flags().StringVar(&r.apiKeys, "api-keys", r.apiKeys, "of tenants: keep has the API keys work again, new makes one for each instead, and restores no operators")
	cmd.Flags().BoolVar(&r.yes, "yes", false, "replace tenants that have no data without asking")
	cmd.MarkFlagsMutuallyExclusive("all", "at")
	cmd.MarkFlagsMutuallyExclusive("all", "from")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case r.all:
			return r.tenants(cmd, args[0], "")
		case strings.Contains(args[1], "/"):
			return r.namespace(cmd, args[0], args[1])
		default:
			return r.tenants(cmd, args[0], args[1])
		}
	}
	r.admin.bind(cmd.Flags())
	r.places.bindReading(cmd.Flags())
	r.places.bindRate(cmd.Flags())
	return cmd
}

// restoreCommand is what was asked to be restored, and how.
type restoreCommand struct {
	env     *Env
	admin   adminOptions
	places  placeFlags
	at      moment
	from    string
	all     bool
	apiKeys string
	yes     bool
}

// namespace makes a namespace from a backup at an address.
func (r *restoreCommand) namespace(cmd *cobra.Command, address, name string) error {
	tenant, namespace, err := namespaceArg(name)
	if err != nil {
		return err
	}
	place, list, err := r.places.find(cmd.Context(), address)
	if err != nil {
		return err
	}
	from := cmp.Or(r.from, name)
	unreadable := slices.DeleteFunc(slices.Clone(list), func(b backup.Found) bool { return b.Err == nil })
	if list, err = r.fromSets(cmd.Context(), place, list, from); err != nil {
		return err
	}
	all := slices.Concat(list, unreadable)
	point, err := chosen(list, address, from, r.at.Time)
	if err != nil {
		return err
	}
	skipped, err := backup.Skipped(all, point.Before.Tenant, point.Before.Namespace, point, r.at.Time)
	if err != nil {
		return err
	}
	for _, note := range skipped {
		tell(r.env.Err, "flotilla: skipped:", note)
	}
	client, err := r.admin.connect(cmd, r.env)
	if err != nil {
		return err
	}
	revision, err := carry(r.env, client, place).RestorePoint(cmd.Context(), point, tenant, namespace)
	if err != nil {
		return err
	}
	return printAnswer(r.env, r.admin.output.json(), object{
		{"tenant", tenant}, {"namespace", namespace}, {"revision", revision}, {"time", &point.Time}, // to the nanosecond
	}, "%s is as %s/%s was at %s, and goes on at revision %d\n",
		name, point.Before.Tenant, point.Before.Namespace, point.Time.Format(time.RFC3339), revision)
}

// fromSets has a list name the backups of a namespace that only its sets have: those in packs, or that of its only set.
func (r *restoreCommand) fromSets(ctx context.Context, place located, list []backup.Found, from string) ([]backup.Found, error) {
	packed := slices.ContainsFunc(list, func(b backup.Found) bool { return b.Err == nil && b.Packed != nil })
	if oneSet := len(list) == 1 && list[0].Manifest != nil && list[0].IsSet(); !packed && !oneSet {
		return list, nil
	}
	tenant, namespace, err := namespaceArg(from)
	if err != nil {
		return nil, err
	}
	if !packed {
		member, err := backup.Within(ctx, place, &list[0], tenant, namespace)
		if err != nil {
			return nil, usageError{fmt.Errorf("%w: name one that it has with --from", err)}
		}
		return []backup.Found{*member}, nil
	}
	found, err := carry(r.env, nil, place).Unpack(ctx, list, tenant, namespace, r.at.Time)
	if err != nil {
		return nil, err
	}
	found = append(found, slices.DeleteFunc(list, func(b backup.Found) bool { return b.Err != nil || b.Tenant != tenant || b.Namespace != namespace })...)
	if len(found) == 0 {
		return nil, usageError{fmt.Errorf("there is no backup of %s: name the namespace to restore with --from", from)}
	}
	return found, nil
}

// chosen is what to restore of the backups at a path: the newest one of a namespace, or its keys at a time.
func chosen(list []backup.Found, path, namespace string, at time.Time) (backup.Point, error) {
	list = slices.DeleteFunc(list, func(b backup.Found) bool { return b.Err == nil && b.IsSet() })
	if len(list) == 1 && list[0].Err != nil {
		return backup.Point{}, list[0].Err
	}
	if len(list) == 1 && at.IsZero() {
		return backup.Point{Before: &list[0], Time: list[0].Time}, nil
	}
	of := make(map[string][]backup.Found)
	for _, b := range list {
		if b.Err == nil {
			of[b.Tenant+"/"+b.Namespace] = append(of[b.Tenant+"/"+b.Namespace], b)
		}
	}
	const namesShown = 20
	names := slices.Sorted(maps.Keys(of))
	if of[namespace] == nil && len(names) == 1 {
		namespace = names[0]
	}
	if of[namespace] == nil {
		if more := len(names) - namesShown; more > 0 {
			names = append(names[:namesShown], fmt.Sprintf("and %d more", more))
		}
		return backup.Point{}, usageError{fmt.Errorf("%s has %d backups, and none of %s: name one, or its namespace with --from: %s",
			path, len(list), namespace, strings.Join(names, ", "))}
	}
	if at.IsZero() {
		newest := slices.MaxFunc(of[namespace], func(a, b backup.Found) int { return a.Time.Compare(b.Time) })
		return backup.Point{Before: &newest, Time: newest.Time}, nil
	}
	point, err := backup.PointAt(of[namespace], at)
	if err != nil {
		return point, usageError{err}
	}
	return point, nil
}
