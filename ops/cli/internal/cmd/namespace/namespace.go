// Package namespace implements `flotilla namespace`, which manages namespaces.
package namespace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/backup"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	backupcmd "github.com/flotillakv/flotilla/ops/cli/internal/cmd/backup"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/textfile"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// NewCommand returns `flotilla namespace`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("namespace", "Create, list, move and delete a tenant's namespaces",
		newCreateCommand(env), newListCommand(env), newDeleteCommand(env),
		newMoveCommand(env), newSleepCommand(env), newWakeCommand(env))
}

func newCreateCommand(env *term.Env) *cobra.Command {
	return api.TenantCommand(env, &cobra.Command{
		Use:   "create NAME...",
		Short: "Create namespaces, all or none",
		Example: `  $ flotilla namespace create staging production
  $ flotilla namespace create staging --tenant acme        # as an operator`,
	}, func(ctx context.Context, tenant api.TenantClient, out *output.Printer, names []string) error {
		made, err := tenant.CreateNamespaces(ctx, &flotillav1.CreateNamespacesRequest{Names: names})
		if err != nil {
			return err
		}
		if out.JSON {
			return output.Protos(out.Out, made.GetNamespaces())
		}
		for _, ns := range made.GetNamespaces() {
			term.Writeln(out.Out, ns.GetName())
		}
		return nil
	})
}

func newListCommand(env *term.Env) *cobra.Command {
	return api.TenantCommand(env, &cobra.Command{
		Use:   "list",
		Short: "List a tenant's namespaces",
	}, func(ctx context.Context, tenant api.TenantClient, out *output.Printer, _ []string) error {
		list, err := api.ListNamespaces(ctx, tenant)
		if err != nil {
			return err
		}
		columns := []string{"NAME", "CREATED", "STATE"}
		if !slices.ContainsFunc(list, func(ns *flotillav1.Namespace) bool { return ns.GetAsleep() || ns.GetElsewhere() != "" }) {
			columns = columns[:2]
		}
		return output.Rows(out, list, columns, func(ns *flotillav1.Namespace) []string {
			return []string{ns.GetName(), output.Timestamp(ns.GetCreateTime()), namespaceState(ns)}[:len(columns)]
		})
	})
}

func namespaceState(ns *flotillav1.Namespace) string {
	switch {
	case ns.GetElsewhere() != "":
		return "served by " + ns.GetElsewhere()
	case ns.GetAsleep():
		return "asleep"
	default:
		return "awake"
	}
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete namespaces with all that they hold, all or none",
		Long: `Deletes namespaces with all that they hold, at once and for good: there is no
grace period as there is for a tenant. Their space is freed little by little.
On a terminal it asks first, unless --yes is given.`,
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "delete without asking")
	return api.TenantCommand(env, cmd, func(ctx context.Context, tenant api.TenantClient, out *output.Printer, names []string) error {
		what := strings.Join(names, ", ") + " with all that is in there"
		if owner := cmd.Flag("tenant").Value.String(); owner != "" {
			what += " of " + owner
		}
		if err := out.ConfirmDelete(ctx, yes, what); err != nil {
			return err
		}
		if _, err := tenant.DeleteNamespaces(ctx, &flotillav1.DeleteNamespacesRequest{Names: names}); err != nil {
			return err
		}
		for _, name := range names {
			if err := out.PrintDone(name + " is deleted"); err != nil {
				return err
			}
		}
		return nil
	})
}

func newSleepCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sleep TENANT/NAMESPACE",
		Short: "Put a namespace to sleep until its next request, as an operator",
		Long: `Puts a namespace to sleep: its history is deleted, and its leases do not
expire. The next request wakes it, and so does a watch that is still open.
Backups, moves between shards and lists do not.

Its keys stay, but it cannot be read at an earlier revision or rewound without a
backup. On a terminal the command asks first, unless --yes is given.`,
		Example: "  $ flotilla namespace sleep acme/live",
	}
	yes := cmdline.BindYes(cmd)
	return api.AdminAction(env, cmd, func(ctx context.Context, client api.AdminClient, args []string) (string, error) {
		tenant, namespace, err := cmdline.ParseNamespace(args[0])
		if err == nil {
			err = env.ConfirmDelete(ctx, *yes, "the history of "+args[0]+" (all earlier revisions; its keys stay)")
		}
		if err == nil {
			_, err = client.SleepNamespace(ctx, &adminv1.SleepNamespaceRequest{Tenant: tenant, Namespace: namespace})
		}
		return args[0] + " sleeps until its next request, and its history is deleted", err
	})
}

func newWakeCommand(env *term.Env) *cobra.Command {
	req := &adminv1.WakeNamespaceRequest{}
	return api.AdminAction(env, &cobra.Command{
		Use:     "wake TENANT/NAMESPACE",
		Short:   "Wake a namespace as a request would, as an operator",
		Example: "  $ flotilla namespace wake acme/live",
		PreRunE: cmdline.NamespaceArg(0, &req.Tenant, &req.Namespace),
	}, func(ctx context.Context, client api.AdminClient, args []string) (string, error) {
		_, err := client.WakeNamespace(ctx, req)
		return args[0] + " is awake", err
	})
}

type moveOptions struct {
	env                  *term.Env
	move                 backup.Move
	to                   otherCluster
	rate                 backup.Rate
	prepare, undo, force bool
	yes                  *bool
	admin                *api.AdminOptions
}

func newMoveCommand(env *term.Env) *cobra.Command {
	o := &moveOptions{env: env}
	cmd := &cobra.Command{
		Use:   "move TENANT/NAMESPACE --to-context NAME",
		Short: "Move a namespace to another cluster while it is used",
		Long: `Copies a namespace to another cluster while it is used, has its callers wait for
the last changes, and hands it over with its revisions, history and leases. This
cluster then deletes the data, and tells callers where the namespace is. A
tenant that the other cluster does not have is made there, with its API keys.

Run it with --prepare first, and give the callers the addresses of both
clusters: etcd's Go client then follows the move by itself.

The move stops if the other cluster still grants access that this cluster has
revoked or suspended. AWS access keys for SQS do not work in the other cluster.

If the command ends early, run it again, or with --undo. It takes an owner's
credential of each cluster.`,
		Example: `  $ flotilla namespace move acme/live --to-context west --prepare
  $ flotilla namespace move acme/live --to-context west --address https://west.example.com:2379`,
		Args:    cobra.ExactArgs(1),
		PreRunE: cmdline.NamespaceArg(0, &o.move.Tenant, &o.move.Namespace),
	}
	o.admin = api.BindAdmin(env, cmd)
	f := cmd.Flags()
	f.StringVar(&o.to.context, "to-context", "", "the other cluster: see 'flotilla context list'")
	f.StringVar(&o.to.opsURL, "to-ops-url", "", "base URL of the operators' port of the other cluster; separate several with commas")
	f.StringVar(&o.to.tokenFile, "to-operator-token-file", "", "file with an owner's credential of the other cluster")
	f.StringVar(&o.to.caFile, "to-ca-file", "", "authority in PEM that signed the other cluster's certificate (default: this machine's)")
	f.StringVar(&o.move.Address, "address", "", "where this cluster tells callers that the namespace is (default: the id of the other cluster)")
	f.BoolVar(&o.move.WithoutKeys, "without-keys", false, "go on although the other cluster has a tenant of this name that lacks API keys of this one")
	f.BoolVar(&o.move.AllowWiderAccess, "allow-wider-access", false, "continue although the other cluster grants access to the tenant that this cluster does not")
	o.yes = cmdline.BindYes(cmd)
	f.BoolVar(&o.prepare, "prepare", false, "only make the tenant there, and reserve the name")
	f.BoolVar(&o.undo, "undo", false, "serve the namespace here again, after a move that has not finished")
	f.BoolVar(&o.force, "force", false, "with --undo: do not ask the other cluster, which is lost for good; if it is not, both may serve the namespace")
	config.OnCommandLine(f, "address", "without-keys", "allow-wider-access", "prepare", "undo", "force")
	cmd.MarkFlagsMutuallyExclusive("prepare", "undo")
	cmd.MarkFlagsMutuallyExclusive("to-context", "to-ops-url")
	backupcmd.BindRate(f, &o.rate)
	return cmdline.Command(cmd, o.run)
}

func (o *moveOptions) run(ctx context.Context, args []string) (err error) {
	if o.force && !o.undo {
		return exit.Usagef("--force goes with --undo")
	}
	if !o.force {
		if o.move.To, err = o.to.connect(o.env); err != nil {
			return err
		}
	}
	client, err := o.admin.Connect()
	if err != nil {
		return err
	}
	o.move.From, o.move.Carrier = client, *backupcmd.NewTransfer(o.env, client, o.rate)
	o.move.Warn = func(warning string) error {
		o.env.Note("warning:", warning)
		if !o.prepare && !*o.yes && o.env.Declines(ctx, "Move "+args[0]+" anyway? (--yes skips this question)", false) {
			return errors.New("nothing was moved")
		}
		return nil
	}
	done := args[0] + " can move: give its callers the addresses of both clusters"
	switch {
	case o.prepare:
		err = o.move.Prepare(ctx)
	case o.undo:
		done, err = args[0]+" stays in this cluster", o.move.Undo(ctx, o.force)
	default:
		return runMove(ctx, o.admin.Out, &o.move)
	}
	if err != nil {
		return err
	}
	return o.admin.Out.PrintDone(done)
}

func runMove(ctx context.Context, out *output.Printer, move *backup.Move) error {
	moved, err := move.Run(ctx)
	if err != nil {
		return err
	}
	how := ""
	if moved.Revision != 0 {
		how = fmt.Sprintf(" at revision %d; its callers waited for %s", moved.Revision, moved.Pause.Round(time.Millisecond))
	}
	return out.PrintResult(output.Object{
		{"tenant", move.Tenant}, {"namespace", move.Namespace}, {"revision", moved.Revision}, {"pause_ms", int(moved.Pause.Milliseconds())},
	}, "%s/%s has moved%s\n", move.Tenant, move.Namespace, how)
}

// otherCluster holds the flags for the destination. It inherits nothing from the current context or the source's
// credential.
type otherCluster struct{ context, opsURL, tokenFile, caFile string }

func (o otherCluster) connect(env *term.Env) (api.AdminClient, error) {
	if o.context != "" {
		named, err := target.Lookup(o.context)
		if err != nil {
			return nil, exit.Usage(err)
		}
		o.opsURL, o.tokenFile, o.caFile = named.OpsURL, cmp.Or(o.tokenFile, named.OperatorFile), cmp.Or(o.caFile, named.CAFile)
	}
	if o.opsURL == "" || o.tokenFile == "" {
		return nil, exit.Usagef("name the other cluster: give --to-ops-url and --to-operator-token-file, or a --to-context that has both")
	}
	token, err := textfile.Read(o.tokenFile)
	if err != nil {
		return nil, exit.Usagef("read the credential of the other cluster: %w", err)
	}
	return api.NewAdminClient(o.opsURL, o.caFile, strings.TrimSpace(string(token)), env.Dial)
}
