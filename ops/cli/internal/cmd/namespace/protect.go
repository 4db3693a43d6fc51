package namespace

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

func newProtectCommand(env *term.Env) *cobra.Command {
	return protectionCommand(env, true, "is protected from deletion", &cobra.Command{
		Use:   "protect NAME",
		Short: "Turn on deletion protection for a namespace",
		Long: `A protected namespace cannot be deleted, rewound or replaced by a restore, and its tenant cannot be
deleted. Its keys, queues and other contents can still be changed and deleted.`,
	})
}

func newUnprotectCommand(env *term.Env) *cobra.Command {
	return protectionCommand(env, false, "is not protected from deletion", &cobra.Command{Use: "unprotect NAME", Short: "Turn off deletion protection for a namespace"})
}

func protectionCommand(env *term.Env, on bool, done string, cmd *cobra.Command) *cobra.Command {
	return api.SettingsCommand(env, cmd, func(ctx context.Context, settings flotillav1connect.SettingsServiceClient, out *output.Printer, args []string) error {
		response, err := settings.UpdateNamespace(ctx, &flotillav1.UpdateNamespaceRequest{Name: args[0], DeletionProtection: &on})
		if err != nil {
			return err
		}
		return out.PrintResult(response.GetNamespace(), "%s %s\n", args[0], done)
	})
}
