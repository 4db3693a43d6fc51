package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/backup"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

type createOptions struct {
	locations        locationFlags
	all, incremental bool
}

func newCreateCommand(env *term.Env) *cobra.Command {
	o := &createOptions{}
	cmd := &cobra.Command{
		Use:   "create TENANT/NAMESPACE PLACE | TENANT PLACE | --all PLACE",
		Short: "Back up a namespace, a tenant or the whole cluster while it is used",
		Long: `Writes all that a namespace has at one moment to a new folder at a place: keys
with their history, leases, locks, queues, schedules, configuration and
services. Nobody has to wait for it. With --encrypt-to only who has the private
key can read the files, and the machine that makes them need not have it.

Of a tenant it backs up each namespace so, and what the tenant is allowed: its
plan, limits, issuers and API keys, of which only the hashes are known. With
--all it does so for all tenants, and has the operators' credentials too if an
owner runs it.

PLACE is a directory of this machine, or a bucket: s3://BUCKET/PREFIX,
gs://BUCKET/PREFIX or azblob://CONTAINER/PREFIX.`,
		Example: `  $ flotilla backup create acme/live backups
  $ flotilla backup create acme 's3://ships/backups?region=eu-west-1' --encrypt-to age1...
  $ flotilla backup create --all backups --incremental`,
		Args: setArgs(&o.all),
	}
	cmd.Flags().BoolVar(&o.all, "all", false, "back up all tenants")
	cmd.Flags().BoolVar(&o.incremental, "incremental", false, "leave out the history that the newest backup of a namespace there has; needs that one to be restored")
	o.locations.bindWriting(cmd.Flags())
	BindRate(cmd.Flags(), &o.locations.rate)
	return api.LongAdminCommand(env, cmd, o.run)
}

func (o *createOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
	place, err := o.locations.open(ctx, args[len(args)-1])
	if err != nil {
		return err
	}
	carrier := newCarrier(out.Env, client, place)
	if o.all || !strings.Contains(args[0], "/") {
		return createSet(ctx, out, carrier, place, args[:len(args)-1], o.incremental)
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
	made, err := carrier.Save(ctx, tenant, namespace, earlier)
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
func createSet(ctx context.Context, out *output.Printer, carrier *backup.Carrier, place location, tenant []string, incremental bool) (err error) {
	var made *backup.Found
	what, members, operators := "the cluster", "tenants", true
	if len(tenant) == 0 {
		made, operators, err = carrier.SaveCluster(ctx, incremental)
	} else {
		what, members = tenant[0], "namespaces"
		made, err = carrier.SaveTenant(ctx, tenant[0], incremental)
	}
	if err != nil {
		return err
	}
	if !operators {
		out.Note("the operators' credentials are left out: only an owner can back them up")
	}
	contents := fmt.Sprintf("%d %s", len(made.Members), members)
	if made.Packed != nil {
		contents = packedText(made.Manifest)
	}
	err = out.PrintResult(backupToJSON(place, made.Folder, made.Manifest, nil), "%s is in %s: %s\n", what, term.ShellQuote(place.path(made.Folder)), contents)
	if err == nil && len(made.Missing) > 0 {
		err = fmt.Errorf("the backup lacks what could not be backed up: %s", strings.Join(made.Missing, ", "))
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
		Short: "Make a namespace of another one, as it is or as its keys were",
		Long: `Makes a new namespace that has all that another one has, which is used meanwhile. With --revision or --at its keys are as they
were then, as far as the history goes back; what else there is, such as queues, is as it is now. A key whose lease has ended since is
left out.`,
		Example: "  $ flotilla backup fork acme/live acme/yesterday --at 40m",
		PreRunE: cmdline.Both(cmdline.NamespaceArg(0, &o.tenant, &o.namespace), cmdline.NamespaceArg(1, &o.toTenant, &o.toNamespace)),
	}
	cmd.Flags().Var(&o.at, "at", "have the keys as they were at this time")
	cmd.Flags().Uint64Var(&o.revision, "revision", 0, "have the keys as they were at this revision")
	cmd.MarkFlagsMutuallyExclusive("at", "revision")
	return api.LongAdminCommand(env, cmd, o.run)
}

func (o *forkOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
	if o.toTenant == o.tenant && o.toNamespace == o.namespace {
		return exit.Usagef("the fork needs a name of its own: 'backup rewind' brings a namespace back in place")
	}
	was, next, err := newCarrier(out.Env, client, location{}).Fork(ctx, o.tenant, o.namespace, o.revision, o.at.Time, o.toTenant, o.toNamespace)
	if err != nil {
		return err
	}
	return out.PrintResult(output.Object{{"tenant", o.toTenant}, {"namespace", o.toNamespace}, {"keys_revision", was}, {"revision", next}},
		"%s has the keys of %s at revision %d, and goes on at revision %d\n", args[1], args[0], was, next)
}
