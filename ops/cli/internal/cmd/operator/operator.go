// Package operator implements `flotilla operator`, which manages operator credentials.
package operator

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/console"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/login"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/sso"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// NewCommand returns `flotilla operator`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("operator", "Manage operator credentials",
		newCreateCommand(env), newGetCommand(env), newListCommand(env), newDeleteCommand(env), newRecoverCommand(env), console.NewOperatorCommand(env),
		login.NewCommand(env, true), login.NewLogoutCommand(env, true), sso.NewCommand(env, true))
}

func newCreateCommand(env *term.Env) *cobra.Command {
	var role, description string
	var expires time.Duration
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create an operator credential, and print it once",
		Long: `Creates an operator credential. A viewer can see tenants, limits, usage and the audit log. An
operator can also create, limit, suspend and resume tenants, and manage their API keys. An owner can
also delete tenants, remove nodes and manage operators.`,
		Example: "  $ flotilla operator create eve --role viewer --expires 720h",
	}
	f := cmd.Flags()
	f.StringVar(&role, "role", "viewer", "viewer, operator or owner")
	f.StringVar(&description, "description", "", "description of the credential")
	f.DurationVar(&expires, "expires", 0, "time until it expires; 0 means never")
	return api.AdminCommand(env, cmd, func(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
		number, ok := adminv1.OperatorRole_value["OPERATOR_ROLE_"+strings.ToUpper(role)]
		if !ok || number == 0 {
			return exit.Usagef("invalid --role %q: expected viewer, operator or owner", role)
		}
		expire, err := cmdline.Expiry(expires)
		if err != nil {
			return err
		}
		operator := &adminv1.Operator{Name: args[0], Role: adminv1.OperatorRole(number), Description: description, ExpireTime: expire}
		made, err := client.CreateOperator(ctx, &adminv1.CreateOperatorRequest{Operator: operator})
		if err != nil {
			return err
		}
		return out.PrintSecret(made, made.GetSecret())
	})
}

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List operators"}
	return api.AdminCommand(env, cmd, func(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
		response, err := client.ListOperators(ctx, &adminv1.ListOperatorsRequest{})
		if err != nil {
			return err
		}
		return output.Rows(out, response.GetOperators(), operatorHeader(), operatorRow)
	})
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "get NAME", Short: "Show an operator's role and expiry", Example: "  $ flotilla operator get eve"}
	return api.AdminCommand(env, cmd, func(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
		response, err := client.ListOperators(ctx, &adminv1.ListOperatorsRequest{})
		if err != nil {
			return err
		}
		i := slices.IndexFunc(response.GetOperators(), func(o *adminv1.Operator) bool { return o.GetName() == args[0] })
		if i < 0 {
			return exit.NotFoundf("operator %q not found: see 'flotilla operator list'", args[0])
		}
		return output.Row(out, response.GetOperators()[i], operatorHeader(), operatorRow)
	})
}

func operatorHeader() []string { return []string{"NAME", "ROLE", "CREATED", "EXPIRES", "DESCRIPTION"} }

func operatorRow(o *adminv1.Operator) []string {
	return []string{
		o.GetName(), strings.ToLower(strings.TrimPrefix(o.GetRole().String(), "OPERATOR_ROLE_")),
		output.Timestamp(o.GetCreateTime()), output.Timestamp(o.GetExpireTime()), term.Quote(o.GetDescription()),
	}
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "delete NAME", Short: "Delete an operator credential; normally takes effect within two seconds"}
	return api.AdminAction(env, cmd, func(ctx context.Context, client api.AdminClient, args []string) (string, error) {
		_, err := client.DeleteOperator(ctx, &adminv1.DeleteOperatorRequest{Name: args[0]})
		return args[0] + " is deleted", err
	})
}

func newRecoverCommand(env *term.Env) *cobra.Command {
	var dataDir string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Get a new owner credential through a node's data directory",
		Long: `Prints a new owner credential, for when all others are lost. It needs no credential:
run it on the machine of a node, as a user who can write to the data directory.

If the node is running, the command waits until the credential is active. That requires
a quorum. After 30 seconds, the command exits with 5, and the node keeps trying. A stopped
node activates the credential when it starts.

A credential that is not active yet is replaced if you run the command again. Other
credentials stay valid, and the audit log records the new one.`,
		Example: "  $ sudo flotilla operator recover --data-dir /var/lib/flotilla",
		RunE: func(cmd *cobra.Command, _ []string) error {
			key, secret, err := auth.GenerateOperatorKey("recovered-"+strings.ToLower(rand.Text()[:8]), rand.Reader)
			if err != nil {
				return err
			}
			hash := key.Hash()
			if err := datadir.RequestOwner(dataDir, datadir.NewOwner{Name: key.Name(), SecretHash: hash[:]}); err != nil {
				return err
			}
			// The credential is printed first, because it can still become active after the wait has failed.
			term.Writeln(env.Err, "Save this credential. It is shown only once:")
			if err := env.Println(secret); err != nil {
				return err
			}
			if datadir.CheckFree(dataDir) == nil {
				env.Note("the node is stopped, and activates the credential when it starts")
				return nil
			}
			return awaitOwner(cmd.Context(), env, dataDir, key.Name())
		},
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", target.DataDirDefault, "the node's data directory")
	return cmd
}

const (
	// activationTimeout allows for a leader election and several attempts by the node.
	activationTimeout = 30 * time.Second
	activationPoll    = 100 * time.Millisecond
)

// awaitOwner waits until the node has removed the request, which it does after it has created the credential.
func awaitOwner(ctx context.Context, env *term.Env, dataDir, name string) error {
	env.Note("waiting for the node to activate the credential")
	for began := time.Now(); time.Since(began) < activationTimeout; {
		pending, found, err := datadir.PendingOwner(dataDir)
		switch {
		case err != nil || !found:
			return err
		case pending.Name != name:
			return errors.New("another 'flotilla operator recover' has replaced the request: use the credential that it printed")
		case !pacing.Sleep(ctx, activationPoll):
			return exit.ErrInterrupted
		}
	}
	env.Note("the credential is not active yet, and the node keeps trying: check that the cluster has a quorum, and see the node's log")
	return exit.StatusError(exit.TryAgain)
}
