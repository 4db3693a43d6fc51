// Package console implements `flotilla console`, which prints sign-in links for the web console.
package console

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/console"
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
		Use: "console", Short: "Print a link to the console that signs in for 15 minutes",
		Long: `Prints a link to the tenant's console, with a token in the name of the API key. Whoever has the
link may do what the key does, for 15 minutes. Operators have 'flotilla operator console'.`,
		Example: "  $ xdg-open \"$(flotilla console)\"\n  $ flotilla console --read-only   # for somebody else to look",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().BoolVar(&readOnly, "read-only", false, "let the link only look")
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
		term.Writeln(env.Err, "the link shows no queues, locks or schedules: the key does not have the permission inspect")
	}
	return part.Proto(), nil
}

var errNoReadAccess = errors.New("the key may look at nothing without also changing it: make one with --allow " + strings.ReplaceAll(readOnlyActions.String(), "|", ","))

// NewOperatorCommand returns `flotilla operator console`.
func NewOperatorCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "console", Short: "Print a link to the operators' console that signs in for 15 minutes",
		Long:    "Prints a link to the map of the cluster and to its tenants. Whoever has the link may see what a\nviewer may, for 15 minutes, and change nothing.",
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
