// Package console implements `flotilla console`, which prints sign-in links for the web console.
package console

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/services/console"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
)

// readOnlyActions allows viewing everything in the console.
const readOnlyActions = tenancy.ActionRead | tenancy.ActionInspect | tenancy.ActionServiceResolve | tenancy.ActionConfigRead

// NewCommand returns `flotilla console`.
func NewCommand(env *term.Env) *cobra.Command {
	var readOnly bool
	cmd := &cobra.Command{
		Use: "console", Short: "Print a console sign-in link that is valid for 15 minutes",
		Long: `Prints a link to the tenant console, with a token derived from the API key. Anyone with the link has
the key's permissions for 15 minutes. Operators use 'flotilla operator console' instead.`,
		Example: "  $ xdg-open \"$(flotilla console)\"\n  $ flotilla console --read-only   # to share with someone else",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().BoolVar(&readOnly, "read-only", false, "create a read-only link")
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, cfg flotilla.Config, _ []string) (err error) {
		opts := &flotilla.TokenOptions{}
		if readOnly {
			if opts.Permissions, err = readOnlyPermissions(ctx, env, client); err != nil {
				return err
			}
		}
		token, expires, err := client.Token(ctx, opts)
		if err != nil {
			return err
		}
		return printLink(out, cfg.URLs[0], token, expires)
	})
}

// readOnlyPermissions returns the read-only subset of the client's permissions.
func readOnlyPermissions(ctx context.Context, env *term.Env, client *flotilla.Client) ([]*flotilla.Permission, error) {
	me, err := client.WhoAmI(ctx)
	if err != nil {
		return nil, err
	}
	allowed, err := tenancy.ParsePermissions(me.Permissions)
	if err != nil {
		return nil, err
	}
	part := allowed.Limited(readOnlyActions)
	if len(part) == 0 { // a token without permissions would inherit all of them
		return nil, errNoReadAccess
	}
	if !slices.ContainsFunc(part, func(p tenancy.Permission) bool { return p.Actions&tenancy.ActionInspect != 0 }) {
		term.Writeln(env.Err, "the link shows no queues, locks or schedules, because the key lacks the inspect permission")
	}
	return part.Proto(), nil
}

var errNoReadAccess = errors.New("the key has no read-only permissions: create one with --allow " + strings.ReplaceAll(readOnlyActions.String(), "|", ","))

// NewOperatorCommand returns `flotilla operator console`.
func NewOperatorCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "console", Short: "Print an operator console sign-in link that is valid for 15 minutes",
		Long: `Prints a link to the operator console, which shows the cluster map and the tenants. Anyone with the
link has the read-only access of a viewer for 15 minutes.`,
		Example: "  $ xdg-open \"$(flotilla operator console)\"",
	}
	opts := api.BindAdmin(env, cmd)
	return cmdline.Command(cmd, func(ctx context.Context, _ []string) error {
		admin, err := opts.Connect()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, api.OpsTimeout)
		defer cancel()
		made, err := admin.ExchangeToken(ctx, &adminv1.ExchangeTokenRequest{})
		if err != nil {
			return err
		}
		first, _, _ := strings.Cut(opts.URL, ",")
		return printLink(opts.Out, first, made.GetToken(), made.GetExpireTime().AsTime())
	})
}

func printLink(out *output.Printer, base, token string, expires time.Time) error {
	link := console.Link(base, token)
	return out.PrintResult(output.Object{{"url", link}, {"expire_time", expires}}, "%s\n", link)
}
