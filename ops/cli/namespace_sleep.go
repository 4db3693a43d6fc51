package cli

import (
	"context"

	"github.com/spf13/cobra"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

func newNamespaceSleepCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sleep TENANT/NAMESPACE",
		Short: "Put a namespace to sleep until its next request, as an operator",
		Long: `Puts a namespace to sleep: its history is deleted, and its leases do not
expire. The next request wakes it, and so does a watch that is still open.
Backups, moves between shards and lists do not.

Its keys stay, but it cannot be read at an earlier revision or rewound without a
backup. On a terminal the command asks first, unless --yes is given.`,
		Example: "  $ flotilla namespace sleep acme/live",
		Args:    args(cobra.ExactArgs(1)),
	}
	yes := bindYes(cmd)
	return adminAct(env, cmd, func(ctx context.Context, client adminClient, args []string) (string, error) {
		tenant, namespace, err := namespaceArg(args[0])
		if err == nil {
			err = sure(ctx, env, *yes, "the history of "+args[0]+" (all earlier revisions; its keys stay)")
		}
		if err == nil {
			_, err = client.SleepNamespace(ctx, &adminv1.SleepNamespaceRequest{Tenant: tenant, Namespace: namespace})
		}
		return args[0] + " sleeps until its next request, and its history is deleted", err
	})
}

func newNamespaceWakeCommand(env *Env) *cobra.Command {
	return adminAct(env, &cobra.Command{
		Use:     "wake TENANT/NAMESPACE",
		Short:   "Wake a namespace as a request would, as an operator",
		Example: "  $ flotilla namespace wake acme/live",
		Args:    args(cobra.ExactArgs(1)),
	}, func(ctx context.Context, client adminClient, args []string) (string, error) {
		tenant, namespace, err := namespaceArg(args[0])
		if err == nil {
			_, err = client.WakeNamespace(ctx, &adminv1.WakeNamespaceRequest{Tenant: tenant, Namespace: namespace})
		}
		return args[0] + " is awake", err
	})
}
