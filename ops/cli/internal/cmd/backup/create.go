package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
)

type createOptions struct {
	locations        locationFlags
	all, incremental bool
}

func newCreateCommand(env *term.Env) *cobra.Command {
	o := &createOptions{}
	cmd := &cobra.Command{
		Use:   "create TENANT/NAMESPACE LOCATION | TENANT LOCATION | --all LOCATION",
		Short: "Take an online backup of a namespace, a tenant or the cluster",
		Long: `Writes a consistent snapshot of a namespace to a new folder in LOCATION, without blocking clients.
It includes keys and their history, leases, locks, queues, schedules, configuration and services.
With --encrypt-to, reading the backup requires the private key, but creating it does not.

A tenant backup contains each of its namespaces, and its plan, limits, issuers and API key hashes.
--all backs up every tenant, the audit log and usage. If an owner runs it, it also includes the
operator credentials. AWS access keys and the secrets of push targets and single sign-on are
included if the cluster has a root key, or if an owner passes --encrypt-to. Sessions require the
latter. The command lists what the backup lacks.

LOCATION is a local directory or a bucket: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
azblob://CONTAINER/PREFIX.`,
		Example: `  $ flotilla backup create acme/live backups
  $ flotilla backup create acme 's3://ships/backups?region=eu-west-1' --encrypt-to age1...
  $ flotilla backup create --all backups --incremental`,
		Args: setArgs(&o.all),
	}
	cmd.Flags().BoolVar(&o.all, "all", false, "back up all tenants")
	cmd.Flags().BoolVar(&o.incremental, "incremental", false, "omit the history that the namespace's latest backup in LOCATION contains; restoring then requires that backup")
	o.locations.bindWriting(cmd.Flags())
	BindRate(cmd.Flags(), &o.locations.rate)
	return api.LongAdminCommand(env, cmd, o.run)
}

func (o *createOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
	place, err := o.locations.open(ctx, args[len(args)-1])
	if err != nil {
		return err
	}
	copier := newCopier(out.Env, client, place)
	needsKey, err := copier.NeedsPublicKey(ctx)
	if err != nil {
		return err
	}
	if needsKey {
		return exit.Usagef("the automatic backups in this location are encrypted: add --encrypt-to, or use another location for an unencrypted backup")
	}
	if o.all || !strings.Contains(args[0], "/") {
		return createSet(ctx, out, copier, place, args[:len(args)-1], o.incremental)
	}
	tenant, namespace, err := cmdline.ParseNamespace(args[0])
	if err != nil {
		return err
	}
	var earlier *backup.Found
	if o.incremental {
		list, err := backup.List(ctx, place)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		earlier = backup.Latest(ctx, place, list, tenant, namespace)
	}
	made, err := copier.Save(ctx, tenant, namespace, earlier)
	if err != nil {
		return err
	}
	return out.PrintResult(backupToJSON(place, made.Folder, made.Manifest, nil), "%s/%s is in %s: %d keys at revision %d, %s\n",
		tenant, namespace, term.ShellQuote(place.path(made.Folder)), made.Keys, made.Revision, output.Bytes(float64(made.Bytes())))
}

// setArgs requires two arguments, or one with --all.
func setArgs(all *bool) cobra.PositionalArgs {
	return func(cmd *cobra.Command, given []string) error {
		if *all {
			return cobra.ExactArgs(1)(cmd, given)
		}
		return cobra.ExactArgs(2)(cmd, given)
	}
}

// createSet backs up a tenant, or the cluster if no tenant is given.
func createSet(ctx context.Context, out *output.Printer, copier *backup.Copier, place location, tenant []string, incremental bool) (err error) {
	var made *backup.Found
	what, members := "the cluster", "tenants"
	if len(tenant) == 0 {
		made, _, err = copier.SaveCluster(ctx, incremental)
	} else {
		what, members = tenant[0], "namespaces"
		made, err = copier.SaveTenant(ctx, tenant[0], incremental)
	}
	if err != nil {
		return err
	}
	warnOfOmissions(out.Env, "after a restore of this backup in another cluster, these will be missing", made.Manifest, made.Omissions())
	if made.RootKey != "" {
		term.Writef(out.Err, "keep the root key %s: it is required to restore the secrets in this backup\n", made.RootKey)
	}
	contents := fmt.Sprintf("%d %s", len(made.Members), members)
	if made.Packed != nil {
		contents = packedText(made.Manifest)
	}
	err = out.PrintResult(backupToJSON(place, made.Folder, made.Manifest, nil), "%s is in %s: %s\n", what, term.ShellQuote(place.path(made.Folder)), contents)
	if err == nil && len(made.Failed()) > 0 {
		err = fmt.Errorf("the backup is incomplete: failed to back up %s", strings.Join(made.Failed(), ", "))
	}
	return err
}

type forkOptions struct {
	tenant, namespace, toTenant, toNamespace string
	at                                       cmdline.PastTime
	revision                                 uint64
}

func newForkCommand(env *term.Env) *cobra.Command {
	o := &forkOptions{}
	cmd := &cobra.Command{
		Use:   "fork TENANT/NAMESPACE TENANT/NEW",
		Short: "Copy a namespace, optionally with its keys from an earlier time",
		Long: `Copies a namespace to a new one while it stays online. With --revision or --at, the keys are copied
as of that point, which must be within the retained history. Other data, such as queues, is copied
in its current state. Keys whose lease has since expired or been revoked are omitted.`,
		Example: "  $ flotilla backup fork acme/live acme/yesterday --at 40m",
		PreRunE: cmdline.Both(cmdline.NamespaceArg(0, &o.tenant, &o.namespace), cmdline.NamespaceArg(1, &o.toTenant, &o.toNamespace)),
	}
	cmd.Flags().Var(&o.at, "at", "use the keys as of this time")
	cmd.Flags().Uint64Var(&o.revision, "revision", 0, "use the keys as of this revision")
	cmd.MarkFlagsMutuallyExclusive("at", "revision")
	return api.LongAdminCommand(env, cmd, o.run)
}

func (o *forkOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
	if o.toTenant == o.tenant && o.toNamespace == o.namespace {
		return exit.Usagef("the fork needs a different name: use 'backup rewind' to roll back a namespace in place")
	}
	copier := newCopier(out.Env, client, location{})
	was, next, err := copier.Fork(ctx, o.tenant, o.namespace, o.revision, o.at.Time, o.toTenant, o.toNamespace)
	if err != nil {
		return err
	}
	WarnOfPausedTargets(out.Env, copier)
	return out.PrintResult(output.Object{{"tenant", o.toTenant}, {"namespace", o.toNamespace}, {"keys_revision", was}, {"revision", next}},
		"%s has the keys of %s at revision %d, and continues at revision %d\n", args[1], args[0], was, next)
}
