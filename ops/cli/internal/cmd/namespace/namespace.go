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

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	backupcmd "github.com/flotillakv/flotilla/ops/cli/internal/cmd/backup"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/backup"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// NewCommand returns `flotilla namespace`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("namespace", "Create, list, move and delete a tenant's namespaces",
		newCreateCommand(env), newGetCommand(env), newListCommand(env), newDeleteCommand(env), newProtectCommand(env), newUnprotectCommand(env),
		newMoveCommand(env), newSleepCommand(env), newWakeCommand(env))
}

func newCreateCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create NAME...",
		Short: "Create namespaces atomically",
		Example: `  $ flotilla namespace create staging production
  $ flotilla namespace create staging --tenant acme        # as an operator`,
	}
	protect := cmd.Flags().Bool("protect", false, "turn on deletion protection")
	return api.TenantCommand(env, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, names []string) error {
		made, err := tenant.CreateNamespaces(ctx, &flotillav1.CreateNamespacesRequest{Names: names, DeletionProtection: *protect})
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

func newGetCommand(env *term.Env) *cobra.Command {
	return api.TenantCommand(env, &cobra.Command{
		Use:   "get NAME",
		Short: "Show a namespace's state and deletion protection",
		Example: `  $ flotilla namespace get staging
  $ flotilla namespace get staging --tenant acme        # as an operator`,
	}, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, args []string) error {
		list, err := api.ListNamespaces(ctx, tenant)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(list, func(ns *flotillav1.Namespace) bool { return ns.GetName() == args[0] })
		if i < 0 {
			return exit.NotFoundf("namespace %q not found: see 'flotilla namespace list'", args[0])
		}
		return output.Row(out, list[i], namespaceHeader(), namespaceRow)
	})
}

func newListCommand(env *term.Env) *cobra.Command {
	return api.TenantCommand(env, &cobra.Command{
		Use:   "list",
		Short: "List a tenant's namespaces",
	}, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, _ []string) error {
		list, err := api.ListNamespaces(ctx, tenant)
		if err != nil {
			return err
		}
		columns := namespaceHeader()
		if !slices.ContainsFunc(list, func(ns *flotillav1.Namespace) bool { return namespaceState(ns) != "awake" }) {
			columns = columns[:2]
		}
		return output.Rows(out, list, columns, func(ns *flotillav1.Namespace) []string {
			return namespaceRow(ns)[:len(columns)]
		})
	})
}

func namespaceHeader() []string { return []string{"NAME", "CREATED", "STATE"} }

func namespaceRow(ns *flotillav1.Namespace) []string {
	return []string{ns.GetName(), output.Timestamp(ns.GetCreateTime()), namespaceState(ns)}
}

func namespaceState(ns *flotillav1.Namespace) string {
	state := "awake"
	switch {
	case ns.GetElsewhere() != "":
		state = "served by " + ns.GetElsewhere()
	case ns.GetLost():
		state = "lost"
	case ns.GetAsleep():
		state = "asleep"
	}
	if ns.GetDeletionProtection() {
		state += ", protected"
	}
	return state
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete namespaces and all their data atomically",
		Long: `Deletes namespaces and all their data immediately and permanently. Unlike tenants, namespaces have
no grace period. Disk space is freed gradually. On a terminal, it asks first unless --yes is given.`,
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	return api.TenantCommand(env, cmd, func(ctx context.Context, tenant flotillav1connect.TenantServiceClient, out *output.Printer, names []string) error {
		what := strings.Join(names, ", ") + " with all contents"
		if owner := cmd.Flag("tenant").Value.String(); owner != "" {
			what += " from tenant " + owner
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
		Short: "Put a namespace to sleep until its next request (operators only)",
		Long: `Puts a namespace to sleep, which deletes its history and keeps its leases from expiring. The next
request or an open watch wakes it. Backups, moves between shards and namespace listings do not.

Its keys are kept, but it cannot be read at an earlier revision, or rewound without a backup. On a
terminal, the command asks first unless --yes is given.`,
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
		Short:   "Wake a sleeping namespace (operators only)",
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
		Short: "Move a live namespace to another cluster",
		Long: `Copies a live namespace to another cluster with its revisions, history and leases. Requests pause
while the last changes are copied. The source cluster then deletes the data, and returns the new
address to clients. If the tenant does not exist at the destination, it is created with its API
keys.

Run it with --prepare first, and configure clients with the addresses of both clusters. The etcd Go
client then follows the move automatically.

The move stops if the destination still grants access that the source has revoked or suspended. AWS
access keys for SQS do not work at the destination.

If the command is interrupted, run it again or use --undo. Requires an owner credential for each
cluster.`,
		Example: `  $ flotilla namespace move acme/live --to-context west --prepare
  $ flotilla namespace move acme/live --to-context west --address https://west.example.com:2379`,
		Args:    cobra.ExactArgs(1),
		PreRunE: cmdline.NamespaceArg(0, &o.move.Tenant, &o.move.Namespace),
	}
	o.admin = api.BindAdmin(env, cmd)
	f := cmd.Flags()
	f.StringVar(&o.to.context, "to-context", "", "context of the destination cluster; see 'flotilla context list'")
	f.StringVar(&o.to.opsURL, "to-ops-url", "", "comma-separated base URLs of the destination's ops ports")
	f.StringVar(&o.to.tokenFile, "to-operator-token-file", "", "file with an owner credential for the destination")
	f.StringVar(&o.to.caFile, "to-ca-file", "", "PEM file with the CA that signed the destination's certificate (default: system CAs)")
	f.StringVar(&o.move.Address, "address", "", "new address to report to clients (default: the destination's cluster ID)")
	f.BoolVar(&o.move.WithoutKeys, "without-keys", false, "continue even if the tenant exists at the destination without some of its API keys")
	f.BoolVar(&o.move.AllowWiderAccess, "allow-wider-access", false, "continue even if the destination grants access to the tenant that the source does not")
	o.yes = cmdline.BindYes(cmd)
	f.BoolVar(&o.prepare, "prepare", false, "only create the tenant at the destination, and reserve the namespace name")
	f.BoolVar(&o.undo, "undo", false, "cancel an unfinished move, and serve the namespace here again")
	f.BoolVar(&o.force, "force", false, "with --undo: do not contact a permanently lost destination; if it still exists, both clusters may serve the namespace")
	config.OnCommandLine(f, "address", "without-keys", "allow-wider-access", "prepare", "undo", "force")
	cmd.MarkFlagsMutuallyExclusive("prepare", "undo")
	cmd.MarkFlagsMutuallyExclusive("to-context", "to-ops-url")
	backupcmd.BindRate(f, &o.rate)
	return cmdline.Command(cmd, o.run)
}

func (o *moveOptions) run(ctx context.Context, args []string) (err error) {
	if o.force && !o.undo {
		return exit.Usagef("--force requires --undo")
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
	backupcmd.WarnOfPausedTargets(out.Env, &move.Carrier)
	out.Notef("back up %s/%s in the new cluster now: later backups of the old cluster do not contain it", move.Tenant, move.Namespace)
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
		return nil, exit.Usagef("specify the destination cluster with --to-ops-url and --to-operator-token-file, or with a --to-context that has both")
	}
	token, err := textfile.Read(o.tokenFile)
	if err != nil {
		return nil, exit.Usagef("read the credential for the destination cluster: %w", err)
	}
	return api.NewAdminClient(o.opsURL, o.caFile, strings.TrimSpace(string(token)), env.Dial)
}
