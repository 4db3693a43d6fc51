package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
)

// restoreOptions holds the flags of `backup restore`.
type restoreOptions struct {
	env         *term.Env
	admin       *api.AdminOptions
	locations   locationFlags
	at          cmdline.PastTime
	from        string
	fromCluster string
	all         bool
	apiKeys     string
	yes         bool
	skipRecords bool
	acceptLoss  bool
}

func newRestoreCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore LOCATION TENANT/NAMESPACE | LOCATION TENANT | LOCATION --all",
		Short: "Restore a namespace, a tenant or all tenants from a backup",
		Long: `Restores a backup to a namespace that is empty or does not exist. The namespace becomes visible only
when the restore is complete.

LOCATION is a single backup, or a directory or bucket whose latest backup is used. Leases restart
with their full TTL. Revisions and fencing tokens continue above any issued since the backup, and
existing watches must start over. Earlier fencing tokens and message receipts are rejected.

Restoring a tenant restores its namespaces, plan, limits, issuers and API keys, and requires an
owner credential. The tenant must not exist or must have no data, and gets access once it is fully
restored. --all restores every tenant in a cluster backup, the operator credentials, the audit log
and usage. It also restores AWS access keys and the secrets of push targets and single sign-on, if
the backup is encrypted or the nodes have its root key. The command first lists what will be
missing. Credentials that were revoked after the backup work again. If the command is interrupted,
run it again to resume.

A namespace that is missing from an incomplete backup is restored from the newest backup that has
it. If there is none, the command changes nothing and fails, unless --accept-data-loss is given.`,
		Example: `  $ flotilla backup restore backups/acme.live.20261220T114231Z acme/live
  $ flotilla backup restore backups acme
  $ flotilla backup restore backups --all --api-keys new`,
	}
	r := &restoreOptions{env: env, admin: api.BindAdmin(env, cmd), apiKeys: "keep"}
	cmd.Args = setArgs(&r.all)
	cmd.Flags().Var(&r.at, "at", "restore keys as of this time, between two backups in LOCATION; other data comes from the earlier backup")
	cmd.Flags().StringVar(&r.from, "from", "", "source TENANT/NAMESPACE or TENANT (default: same as the destination)")
	cmd.Flags().StringVar(&r.fromCluster, "from-cluster", "", "for a namespace: `ID` of the source cluster, if several clusters have backed it up to LOCATION")
	cmd.Flags().BoolVar(&r.all, "all", false, "restore all tenants of a cluster")
	cmd.Flags().StringVar(&r.apiKeys, "api-keys", r.apiKeys, "for tenants: keep restores the API keys; new creates one key per tenant and restores no operators or sessions")
	cmd.Flags().BoolVar(&r.yes, "yes", false, "replace empty tenants without confirmation")
	cmd.Flags().BoolVar(&r.skipRecords, "skip-records", false, "with --all, restore no secrets, sessions, audit log or usage, for example in a test cluster")
	cmd.Flags().BoolVar(&r.acceptLoss, "accept-data-loss", false, "for tenants: restore an incomplete backup even if no other backup has what it lacks")
	config.OnCommandLine(cmd.Flags(), "accept-data-loss")
	cmd.MarkFlagsMutuallyExclusive("all", "at")
	cmd.MarkFlagsMutuallyExclusive("all", "from")
	r.locations.bindReading(cmd.Flags())
	BindRate(cmd.Flags(), &r.locations.rate)
	return cmdline.Command(cmd, r.run)
}

func (r *restoreOptions) run(ctx context.Context, args []string) error {
	switch {
	case r.skipRecords && !r.all:
		return exit.Usagef("--skip-records requires --all")
	case r.all:
		return r.tenants(ctx, args[0], "")
	case strings.Contains(args[1], "/") && r.apiKeys != "keep":
		return exit.Usagef("--api-keys requires a tenant or --all: restoring a namespace changes no API keys")
	case strings.Contains(args[1], "/"):
		return r.namespace(ctx, args[0], args[1])
	default:
		return r.tenants(ctx, args[0], args[1])
	}
}

// namespace restores a single namespace.
func (r *restoreOptions) namespace(ctx context.Context, address, name string) error {
	tenant, namespace, err := cmdline.ParseNamespace(name)
	if err != nil {
		return err
	}
	place, list, err := r.locations.find(ctx, address)
	if err != nil {
		return err
	}
	from := cmp.Or(r.from, name)
	if list, err = r.candidates(ctx, place, list, from); err != nil {
		return err
	}
	listed := slices.Clone(list)
	unreadable := slices.DeleteFunc(slices.Clone(list), func(b backup.Found) bool { return b.Err == nil })
	if list, err = r.fromSets(ctx, place, list, from); err != nil {
		return err
	}
	all := slices.Concat(list, unreadable)
	point, err := choosePoint(list, address, from, r.at.Time)
	if err != nil {
		return err
	}
	if err := r.checkSource(place, address, point.Before.Tenant+"/"+point.Before.Namespace, name); err != nil {
		return err
	}
	skipped, err := backup.Skipped(all, point.Before.Tenant, point.Before.Namespace, point, r.at.Time)
	if err != nil {
		return err
	}
	if r.at.IsZero() && !place.named {
		if err := newCopier(r.env, nil, place).CheckNotRecreated(ctx, listed, point.Before); err != nil {
			return err
		}
	}
	noteSource(r.env, point.Before)
	for _, note := range skipped {
		r.env.Note("skipped:", note)
	}
	client, err := r.admin.Connect()
	if err != nil {
		return err
	}
	copier := newCopier(r.env, client, place)
	revision, err := copier.RestorePoint(ctx, point, tenant, namespace)
	if err != nil {
		return err
	}
	WarnOfPausedTargets(r.env, copier)
	return r.admin.Out.PrintResult(output.Object{
		{"tenant", tenant},
		{"namespace", namespace},
		{"revision", revision},
		{"cluster", point.Before.Cluster()},
		{"time", &point.Time}, // a pointer keeps the nanoseconds
	}, "restored %s from %s/%s as of %s; it continues at revision %d\n",
		name, point.Before.Tenant, point.Before.Namespace, point.Time.Format(time.RFC3339), revision)
}

// fromSets finds a namespace's backups inside tenant or cluster backups, if those are packed or list has only one.
func (r *restoreOptions) fromSets(ctx context.Context, place location, list []backup.Found, from string) ([]backup.Found, error) {
	packed := slices.ContainsFunc(list, func(b backup.Found) bool { return b.Err == nil && b.Packed != nil })
	if oneSet := len(list) == 1 && list[0].Manifest != nil && list[0].IsSet(); !packed && !oneSet {
		return list, nil
	}
	tenant, namespace, err := cmdline.ParseNamespace(from)
	if err != nil {
		return nil, err
	}
	if !packed {
		member, err := backup.Within(ctx, place, &list[0], tenant, namespace)
		if err != nil {
			return nil, exit.Usagef("%w: use --from to select a namespace in the backup", err)
		}
		return []backup.Found{*member}, nil
	}
	found, err := newCopier(r.env, nil, place).Unpack(ctx, list, tenant, namespace, r.at.Time)
	if err != nil {
		return nil, err
	}
	found = append(found, slices.DeleteFunc(list, func(b backup.Found) bool { return b.Err != nil || b.Tenant != tenant || b.Namespace != namespace })...)
	if len(found) == 0 {
		return nil, exit.Usagef("no backup of %s found: select the source namespace with --from", from)
	}
	return found, nil
}

// choosePoint selects a namespace's latest backup, or the backups that cover the given time.
func choosePoint(list []backup.Found, path, namespace string, at time.Time) (backup.Point, error) {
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
		return backup.Point{}, exit.Usagef("%s has %d backups, but none of %s: specify a backup, or select a namespace with --from: %s",
			path, len(list), namespace, strings.Join(names, ", "))
	}
	if err := requireOneCluster(of[namespace], path); err != nil {
		return backup.Point{}, err
	}
	if at.IsZero() {
		newest := slices.MaxFunc(of[namespace], func(a, b backup.Found) int { return a.Time.Compare(b.Time) })
		return backup.Point{Before: &newest, Time: newest.Time}, nil
	}
	point, err := backup.PointAt(of[namespace], at)
	if err != nil {
		return point, exit.Usage(err)
	}
	return point, nil
}

// findSet returns the set at address or, for a backup location, the tenant's latest set. Tenant "" means the cluster.
func (p *locationFlags) findSet(ctx context.Context, env *term.Env, address, tenant string) (at location, set *backup.Found, err error) {
	if at, err = p.open(ctx, address); err != nil {
		return at, nil, err
	}
	set, err = newCopier(env, nil, at).NewestSet(ctx, tenant)
	if !errors.Is(err, backup.ErrNoBackup) {
		return at, set, err
	}
	none := exit.Usagef("%s: %w; for a single namespace, specify TENANT/NAMESPACE", address, err)
	at, list, err := p.find(ctx, address)
	switch {
	case err != nil:
		return at, nil, err
	case len(list) != 1:
		return at, nil, none
	case list[0].Err != nil:
		return at, nil, list[0].Err
	case !list[0].IsSet() || tenant == "" && list[0].Tenant != "":
		return at, nil, none
	case tenant != "" && list[0].Packed != nil:
		if list, err = newCopier(env, nil, at).Unpack(ctx, list, tenant, "", time.Time{}); err != nil || len(list) == 0 {
			return at, nil, cmp.Or(err, none)
		}
		return at, &list[0], nil
	case tenant != "" && list[0].Tenant == "":
		set, err = backup.Within(ctx, at, &list[0], tenant, "")
		return at, set, err
	default:
		return at, &list[0], nil
	}
}

var (
	// errNotRestored means that the user declined the prompt.
	errNotRestored = errors.New("nothing was restored")
	// errRestoredBefore means that an earlier run completed the restore.
	errRestoredBefore = errors.New("this backup was already restored, and the tenants have been in use since: to restore a tenant again, delete it first")
)

// chooseSet selects the backup of a tenant, or of the cluster if tenant is "", and describes it.
func (r *restoreOptions) chooseSet(ctx context.Context, address, tenant string) (location, *backup.Found, error) {
	place, set, err := r.locations.findSet(ctx, r.env, address, cmp.Or(r.from, tenant))
	if several, ok := errors.AsType[*backup.ClustersError](err); ok {
		return place, nil, r.askWhichCluster(ctx, place, address, several.Newest)
	}
	if err != nil {
		return place, nil, err
	}
	if err := r.checkSource(place, address, set.Tenant, tenant); err != nil {
		return place, nil, err
	}
	noteFutureDated(r.env, set.FutureDated)
	noteSource(r.env, set)
	return place, set, nil
}

// tenants restores one tenant, or all tenants if tenant is "".
func (r *restoreOptions) tenants(ctx context.Context, address, tenant string) error {
	switch {
	case r.apiKeys != "keep" && r.apiKeys != "new":
		return exit.Usagef("invalid --api-keys %q: expected keep or new", r.apiKeys)
	case r.fromCluster != "":
		return exit.Usagef("--from-cluster requires a single namespace: for a tenant or a cluster, specify the backup's folder")
	case !r.at.IsZero():
		return exit.Usagef("--at requires a single namespace: specify TENANT/NAMESPACE")
	}
	newKeys := r.apiKeys == "new"
	place, set, err := r.chooseSet(ctx, address, tenant)
	if err != nil {
		return err
	}
	client, err := r.admin.Connect()
	if err != nil {
		return err
	}
	copier := newCopier(r.env, client, place)
	plans, gaps, err := planRestore(ctx, copier, set, tenant, newKeys)
	if err != nil {
		return err
	}
	records, err := r.planRecords(ctx, copier, set, newKeys)
	if err != nil {
		return err
	}
	if !r.all && tenant != set.Tenant { // secrets are bound to the tenant's name
		for _, o := range []backup.Omission{backup.OmitsPushSecrets, backup.OmitsSSOSecrets} {
			if !slices.Contains(records.Omitted, o) {
				records.Omitted = append(records.Omitted, o)
			}
		}
	}
	done := slices.DeleteFunc(slices.Clone(plans), func(plan *backup.TenantPlan) bool { return !plan.Done })
	plans = slices.DeleteFunc(plans, func(plan *backup.TenantPlan) bool { return plan.Done })
	if (len(done) > 0 || records.Done) && len(plans) == 0 && !records.Pending {
		return errRestoredBefore
	}
	for _, plan := range plans {
		gaps = append(gaps, plan.Gaps...)
	}
	if err := checkGaps(r.env, set, gaps, r.acceptLoss); err != nil {
		return err
	}
	if len(done) > 0 {
		term.Writef(r.env.Err, "skipping %d tenants that an earlier run restored\n", len(done))
	}
	replaced := printPlans(r.env, plans)
	warnOfRevocations(r.env, set.Manifest, newKeys)
	warnOfOmissions(r.env, "after this restore, these will be missing", set.Manifest, records.Omitted)
	if records.LacksRootKey {
		term.Writef(r.env.Err, "The secrets in this backup require the root key %s. To restore them, add it to the nodes' --root-key-file, and run this command again.\n", set.RootKey)
	}
	if replaced > 0 && !r.yes && r.env.Declines(ctx, "Continue? (--yes skips this question)", false) {
		return errNotRestored
	}
	// The operators come before any tenant. If an earlier run got further, restoring them again would undo later deletions.
	if resumed := records.Done || len(done) > 0 && records.Begun && records.Pending; r.all && !newKeys && !resumed {
		taken, err := copier.RestoreOperators(ctx, set)
		if err != nil {
			return err
		}
		if len(taken) > 0 {
			r.env.Notef("skipped these operators because their names are already in use: %s", strings.Join(taken, ", "))
		}
	}
	if err := r.beginRecords(ctx, copier, records, done); err != nil {
		return err
	}
	return r.apply(ctx, copier, plans, records, newKeys)
}

// beginRecords restores the master keys, and connects the tenants that were restored by themselves with their records.
func (r *restoreOptions) beginRecords(ctx context.Context, copier *backup.Copier, records *backup.RecordsPlan, done []*backup.TenantPlan) error {
	if err := copier.BeginRecords(ctx, records); err != nil {
		return err
	}
	continued, err := copier.ContinueEarlyTenants(ctx, records, done)
	if left := len(done) - continued; err == nil && left > 0 && records.Pending && !records.Begun {
		r.env.Notef("warning: %d tenants that were restored earlier do not get their usage and their own view of the audit log back. "+
			"That requires feature level 13, and is limited to 10,000 tenants", left)
	}
	return err
}

// planRecords plans the restore of the cluster's records, or finds what will be missing without them.
func (r *restoreOptions) planRecords(ctx context.Context, copier *backup.Copier, set *backup.Found, newKeys bool) (*backup.RecordsPlan, error) {
	if !r.all || r.skipRecords {
		return copier.PlanWithoutRecords(ctx, set, newKeys)
	}
	plan, err := copier.PlanRecords(ctx, set, newKeys)
	if _, damaged := errors.AsType[*backup.DamagedError](err); damaged {
		r.env.Note("--skip-records restores the tenants without secrets, the audit log and usage")
	}
	return plan, err
}

// apply restores the records last, so that a long audit log does not keep clients waiting.
func (r *restoreOptions) apply(ctx context.Context, copier *backup.Copier, plans []*backup.TenantPlan, records *backup.RecordsPlan, newKeys bool) error {
	restored := newRestoredList(r.env, r.admin.Out.JSON, newKeys, plans)
	if slices.Contains(records.Omitted, backup.OmitsAWSAccessKeys) {
		restored.oldKeys += ", except as AWS access keys"
	}
	copier.Progress = restored.bar.Draw
	err := copier.RestoreTenants(ctx, plans, restored.add)
	restored.addUnconfirmed(plans)
	printErr := restored.end()
	if copier.Triggers.Load() {
		r.env.Note("warning: triggers are paused: resume them with 'flotilla push resume-restored'")
	}
	if copier.PushTargets.Load() {
		r.env.Note("warning: push targets are paused: once the original no longer delivers, resume them with 'flotilla push resume-restored'")
	}
	if err == nil {
		copier.Progress = output.NewProgressBar(r.env).Draw
		err = copier.RestoreRecords(ctx, records)
	}
	return errors.Join(printErr, err)
}

func planRestore(ctx context.Context, copier *backup.Copier, set *backup.Found, tenant string, newKeys bool) ([]*backup.TenantPlan, []backup.Gap, error) {
	if tenant == "" {
		return copier.PlanCluster(ctx, set, newKeys)
	}
	plan, err := copier.PlanTenant(ctx, set, tenant, newKeys)
	return []*backup.TenantPlan{plan}, nil, err
}

// plansShown limits the tenants listed before a restore. Tenants that replace an existing one are always listed.
const plansShown = 20

// printPlans lists the tenants to restore, and returns how many replace an existing tenant.
func printPlans(env *term.Env, plans []*backup.TenantPlan) (replaced int) {
	shown := 0
	for _, plan := range plans {
		if plan.Replaces {
			replaced++
		} else if shown >= plansShown {
			continue
		}
		shown++
		text := fmt.Sprintf("restoring %s as of %s, %d namespaces", plan.Tenant, plan.Set.Time.Format(time.RFC3339), plan.Missing())
		if done := len(plan.Restored); done > 0 {
			text += fmt.Sprintf("; %d were restored by an earlier run", done)
		}
		if plan.Replaces {
			text += ", replacing the empty tenant with this name: its plan, limits and issuers are overwritten, and its API keys are kept"
		}
		term.Writeln(env.Err, text)
	}
	if more := len(plans) - shown; more > 0 {
		term.Writef(env.Err, "and %d more tenants\n", more)
	}
	return replaced
}

// restoredList prints each tenant as soon as it is restored, so that its new key is not lost if the command dies.
type restoredList struct {
	env    *term.Env
	bar    *output.ProgressBar
	asJSON bool
	// oldKeys describes the API keys of a tenant that gets no new key.
	oldKeys string
	// widest is the length of the longest name.
	widest, shown int
	times         map[string]time.Time
	err           error
}

func newRestoredList(env *term.Env, asJSON, newKeys bool, plans []*backup.TenantPlan) *restoredList {
	l := &restoredList{env: env, bar: output.NewProgressBar(env), asJSON: asJSON, oldKeys: "as before", widest: len("TENANT"), times: make(map[string]time.Time)}
	for _, plan := range plans {
		l.widest, l.times[plan.Tenant] = max(l.widest, len(plan.Tenant)), plan.Set.Time
	}
	if newKeys && !asJSON && len(plans) > 0 {
		term.Writeln(env.Err, "Save these API keys. They are shown only once:")
	}
	return l
}

// add prints a restored tenant.
func (l *restoredList) add(t backup.RestoredTenant) { l.print(t, false) }

// addUnconfirmed prints the new API keys that failed calls may have installed.
func (l *restoredList) addUnconfirmed(plans []*backup.TenantPlan) {
	confirmed := l.shown
	for _, plan := range plans {
		if key := plan.UnconfirmedAPIKey(); key != "" {
			l.print(backup.RestoredTenant{Tenant: plan.Tenant, Namespaces: len(plan.Set.Members), APIKey: key}, true)
		}
	}
	if l.shown > confirmed {
		l.env.Notef("save the unconfirmed API keys and run the restore again: each is valid unless that run prints a new key for its tenant")
	}
}

func (l *restoredList) print(t backup.RestoredTenant, unconfirmed bool) {
	l.bar.Detach()
	l.shown++
	if l.asJSON {
		l.write(map[bool]string{true: "[", false: ","}[l.shown == 1])
		l.err = errors.Join(l.err, output.JSON(l.env.Out, struct {
			Tenant      string    `json:"tenant"`
			Namespaces  int       `json:"namespaces"`
			Time        time.Time `json:"time"`
			APIKey      string    `json:"api_key,omitempty"`
			Unconfirmed bool      `json:"unconfirmed,omitempty"`
		}{t.Tenant, t.Namespaces, l.times[t.Tenant], t.APIKey, unconfirmed}))
		return
	}
	if unconfirmed {
		t.APIKey += "  (unconfirmed)"
	}
	if l.shown == 1 {
		l.write(fmt.Sprintf("%-*s  NAMESPACES  API KEYS\n", l.widest, "TENANT"))
	}
	l.write(fmt.Sprintf("%-*s  %-10d  %s\n", l.widest, t.Tenant, t.Namespaces, cmp.Or(t.APIKey, l.oldKeys)))
}

// end closes the JSON array, and returns any write errors.
func (l *restoredList) end() error {
	if l.asJSON {
		l.write(map[bool]string{true: "[]\n", false: "]\n"}[l.shown == 0])
	}
	return l.err
}

func (l *restoredList) write(text string) {
	_, err := io.WriteString(l.env.Out, text)
	l.err = errors.Join(l.err, err)
}
