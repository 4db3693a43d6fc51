// Package origin implements `flotilla origin`, which manages a tenant's allowed browser origins.
package origin

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla origin`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("origin", "Manage allowed browser origins (CORS)", newListCommand(env), newAddCommand(env), newRemoveCommand(env), newSetCommand(env))
}

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the tenant's allowed origins",
	}
	out := output.Bind(env, cmd)
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, _ flotilla.Config, _ []string) error {
		origins, version, err := client.OriginsWithVersion(ctx)
		if err != nil {
			return err
		}
		return printOrigins(out, origins, output.Object{{"version?", version}})
	})
}

func newAddCommand(env *term.Env) *cobra.Command {
	return editCommand(env, &cobra.Command{Use: "add ORIGIN...", Short: "Allow more origins"}, func(current []string, origin string) ([]string, error) {
		if slices.Contains(current, origin) {
			return current, nil
		}
		return append(current, origin), nil
	})
}

func newRemoveCommand(env *term.Env) *cobra.Command {
	return editCommand(env, &cobra.Command{Use: "remove ORIGIN...", Aliases: []string{"delete"}, Short: "Remove allowed origins"}, func(current []string, origin string) ([]string, error) {
		if !slices.Contains(current, origin) {
			return nil, exit.NotFoundf("%s is not in the list, so nothing was removed: see 'flotilla origin list'", origin)
		}
		return slices.DeleteFunc(current, func(other string) bool { return other == origin }), nil
	})
}

// editCommand completes cmd as a command that applies edit for each argument, and keeps concurrent changes.
func editCommand(env *term.Env, cmd *cobra.Command, edit func(current []string, origin string) ([]string, error)) *cobra.Command {
	out := output.Bind(env, cmd)
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, _ flotilla.Config, args []string) error {
		origins, err := client.UpdateOrigins(ctx, func(origins []string) ([]string, error) {
			for _, text := range args {
				origin, err := intercept.ParseOrigin(text)
				if err != nil {
					return nil, exit.Usage(err)
				}
				if origins, err = edit(origins, origin); err != nil {
					return nil, err
				}
			}
			return origins, nil
		})
		if err != nil {
			return err
		}
		return printOrigins(out, origins, nil)
	})
}

func newSetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set [ORIGIN...]",
		Short: "Replace the tenant's allowed origins",
		Long: `Replaces the list of origins whose pages may call the API with the tenant's credentials. Without
ORIGIN, it clears the list. The list applies to dev nodes and to nodes with --allow-origins tenants.`,
		Example: `  $ flotilla origin set https://app.example.com 'https://*.example.org'`,
	}
	out := output.Bind(env, cmd)
	var version *uint64
	cmdline.BindIfVersion(cmd, &version, "'origin list -o json'")
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, _ flotilla.Config, args []string) (err error) {
		var origins []string
		if version == nil {
			origins, err = client.SetOrigins(ctx, args...)
		} else {
			origins, err = client.SetOriginsIfVersion(ctx, *version, args...)
		}
		if err != nil {
			return err
		}
		return printOrigins(out, origins, nil)
	})
}

// printOrigins prints one origin per line, or a JSON object that also has the given fields.
func printOrigins(out *output.Printer, origins []string, fields output.Object) error {
	if out.JSON {
		return out.PrintJSON(append(output.Object{{"origins", append([]string{}, origins...)}}, fields...))
	}
	for _, origin := range origins {
		if err := out.Println(origin); err != nil {
			return err
		}
	}
	return nil
}
