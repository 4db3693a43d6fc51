package cli

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/console"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
)

// looking are the actions that show all that the console has, and change nothing.
const looking = tenancy.ActionRead | tenancy.ActionInspect | tenancy.ActionServiceResolve | tenancy.ActionConfigRead

func newConsoleCommand(env *Env) *cobra.Command {
	opts, output := &clientOptions{}, new(outputFlag)
	var readOnly bool
	cmd := &cobra.Command{
		Use: "console", Short: "Print a link to the console that signs in for 15 minutes", Args: args(cobra.NoArgs),
		Long: `Prints a link to the tenant's console, with a token in the name of the API key. Whoever has the
link may do what the key does, for 15 minutes. Operators have 'flotilla operator console'.`,
		Example: "  $ xdg-open \"$(flotilla console)\"\n  $ flotilla console --read-only   # for somebody else to look",
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := opts.config()
			if err != nil {
				return err
			}
			client, err := flotilla.New(cfg)
			if err != nil {
				return err
			}
			defer client.Close()
			asked := &flotilla.TokenOptions{}
			if readOnly {
				if asked.Permissions, err = lookingPart(cmd, env, client); err != nil {
					return err
				}
			}
			token, expires, err := client.Token(cmd.Context(), asked)
			if err != nil {
				return err
			}
			return printLink(env, output, cfg.URLs[0], token, expires)
		},
	}
	opts.bindAccess(cmd.Flags())
	output.bind(cmd.Flags())
	cmd.Flags().BoolVar(&readOnly, "read-only", false, "let the link only look")
	return cmd
}

// lookingPart is what the client's credential allows of looking.
func lookingPart(cmd *cobra.Command, env *Env, client *flotilla.Client) ([]*flotilla.Permission, error) {
	me, err := client.WhoAmI(cmd.Context())
	if err != nil {
		return nil, err
	}
	allowed, err := tenancy.ParsePermissions(me.Permissions)
	if err != nil {
		return nil, err
	}
	part := allowed.Limited(looking)
	if len(part) == 0 { // a token that names none would allow all
		return nil, errNothingToSee
	}
	if !slices.ContainsFunc(part, func(p tenancy.Permission) bool { return p.Actions&tenancy.ActionInspect != 0 }) {
		_ = say(env.Err, "the link shows no queues, locks or schedules: the key does not have the permission inspect")
	}
	return part.Proto(), nil
}

var errNothingToSee = errors.New("the key may look at nothing without also changing it: make one with --allow " + strings.ReplaceAll(looking.String(), "|", ","))

func newOperatorConsoleCommand(env *Env) *cobra.Command {
	opts := &adminOptions{}
	cmd := &cobra.Command{
		Use: "console", Short: "Print a link to the operators' console that signs in for 15 minutes", Args: args(cobra.NoArgs),
		Long:    "Prints a link to the map of the cluster and to its tenants. Whoever has the link may see what a\nviewer may, for 15 minutes, and change nothing.",
		Example: "  $ xdg-open \"$(flotilla operator console)\"",
		RunE: func(cmd *cobra.Command, _ []string) error {
			admin, err := opts.connect(cmd, env)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), operatorTimeout)
			defer cancel()
			made, err := admin.ExchangeToken(ctx, &adminv1.ExchangeTokenRequest{})
			if err != nil {
				return err
			}
			first, _, _ := strings.Cut(opts.opsURL, ",")
			return printLink(env, &opts.output, first, made.GetToken(), made.GetExpireTime().AsTime())
		},
	}
	opts.bind(cmd.Flags())
	return cmd
}

func printLink(env *Env, output *outputFlag, base, token string, expires time.Time) error {
	link := console.Link(base, token)
	return printAnswer(env, output.json(), object{{"url", link}, {"expire_time", expires}}, "%s\n", link)
}
