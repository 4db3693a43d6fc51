// Package contexts implements `flotilla context`, which manages named connection settings.
package contexts

import (
	"cmp"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/tenancy"
)

// NewCommand returns `flotilla context`.
func NewCommand(env *term.Env) *cobra.Command {
	cmd := cmdline.Group("context", "Select the cluster that commands connect to",
		newGetCommand(env), newListCommand(env), newUseCommand(env), newSetCommand(), newDeleteCommand())
	cmd.Long = `Commands use the current context unless flags or environment variables select a node. The initial
context, "dev", selects the dev node started in this directory or a parent, or else the most recent
one.`
	return cmd
}

func newSetCommand() *cobra.Command {
	named := &target.Context{}
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Create or change a context",
		Long: `Saves a cluster's addresses and credentials. --api-key is stored in a file that only you can read.

An existing context keeps the settings that you omit, and an empty value clears a setting. --api-key
and --api-token-file replace each other.`,
		Example: `  $ flotilla context set production --api-url https://kv.example.com --api-token-file ~/production.key
  $ flotilla context use production`,
		RunE: func(cmd *cobra.Command, args []string) error { return runSet(args[0], cmd.Flags(), named) },
	}
	f := cmd.Flags()
	f.StringSliceVar(&named.APIURLs, "api-url", nil, "comma-separated base URLs of the API")
	f.StringVar(&named.APIKey, "api-key", "", "API key")
	f.StringVar(&named.TokenFile, "api-token-file", "", "file with an API key or token, read on each use")
	f.StringVar(&named.CAFile, "ca-file", "", "PEM file with the CA that signed the server's certificate (default: system CAs)")
	f.StringVarP(&named.Namespace, "namespace", "n", "", "default namespace")
	f.StringVar(&named.OpsURL, "ops-url", "", "base URL of a node's ops port")
	f.StringVar(&named.OperatorTokenFile, "operator-token-file", "", "file with an operator credential")
	f.VisitAll(func(f *pflag.Flag) { config.OnCommandLine(cmd.Flags(), f.Name) }) // the environment may refer to a different cluster
	return cmd
}

func runSet(name string, f *pflag.FlagSet, named *target.Context) error {
	if err := tenancy.ValidateName("context", name); err != nil || name == target.DevContext {
		return exit.Usagef("invalid context name %q: use lowercase letters, digits and hyphens; %q is reserved", name, target.DevContext)
	}
	for _, file := range []*string{&named.TokenFile, &named.CAFile, &named.OperatorTokenFile} {
		if *file == "" {
			continue
		}
		absolute, err := filepath.Abs(*file)
		if err != nil {
			return err
		}
		*file = absolute
	}
	return target.UpdateContexts(func(known *target.Contexts) error {
		c := cmp.Or(known.Named[name], &target.Context{})
		if named.APIKey != "" || named.TokenFile != "" { // a context has one credential, which may have been a sign-in
			c.APIKey, c.TokenFile, c.Tenant = "", "", ""
		}
		cmdline.CopyIfGiven(f, "api-url", &c.APIURLs, named.APIURLs)
		cmdline.CopyIfGiven(f, "api-key", &c.APIKey, named.APIKey)
		cmdline.CopyIfGiven(f, "api-token-file", &c.TokenFile, named.TokenFile)
		cmdline.CopyIfGiven(f, "ca-file", &c.CAFile, named.CAFile)
		cmdline.CopyIfGiven(f, "namespace", &c.Namespace, named.Namespace)
		cmdline.CopyIfGiven(f, "ops-url", &c.OpsURL, named.OpsURL)
		cmdline.CopyIfGiven(f, "operator-token-file", &c.OperatorTokenFile, named.OperatorTokenFile)
		if len(c.APIURLs) == 0 && c.OpsURL == "" {
			return exit.Usagef("--api-url or --ops-url is required")
		}
		known.Named[name] = c
		return nil
	})
}

func newUseCommand(env *term.Env) *cobra.Command {
	return &cobra.Command{
		Use: "use NAME", Short: "Set the current context",
		Example: "  $ flotilla context use production\n  $ flotilla context use dev        # switch back to dev nodes",
		RunE: func(_ *cobra.Command, args []string) error {
			return target.UpdateContexts(func(known *target.Contexts) error {
				if known.Current = ""; args[0] == target.DevContext {
					return nil
				}
				if known.Named[args[0]] == nil {
					return exit.Usagef("context %q not found: create it with `flotilla context set`", args[0])
				}
				known.Current = args[0]
				if _, set := env.LookupEnv("FLOTILLA_API_URL"); set {
					env.Note("FLOTILLA_API_URL is set and overrides the context: unset it")
				}
				return nil
			})
		},
	}
}

func newDeleteCommand() *cobra.Command {
	return &cobra.Command{
		Use: "delete NAME", Short: "Delete a context",
		RunE: func(_ *cobra.Command, args []string) error {
			return target.UpdateContexts(func(known *target.Contexts) error {
				if known.Named[args[0]] == nil {
					return exit.Usagef("context %q not found", args[0])
				}
				if delete(known.Named, args[0]); known.Current == args[0] {
					known.Current = ""
				}
				return errors.Join(target.RemoveSession(args[0], false), target.RemoveSession(args[0], true))
			})
		},
	}
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "get [NAME]", Short: "Show a context's settings, but not its API key",
		Long:    "Shows a context's addresses and where its credentials come from. NAME defaults to the current context.",
		Example: "  $ flotilla context get\n  $ flotilla context get production -o json",
	}
	out := output.Bind(env, cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		known, err := target.ReadContexts()
		if err != nil {
			return err
		}
		current := cmp.Or(known.Current, target.DevContext)
		name := current
		if len(args) > 0 {
			name = args[0]
		}
		named := known.Named[name]
		if name == target.DevContext {
			to, err := target.Lookup(name)
			if err != nil && !errors.Is(err, target.ErrNone) {
				return err
			}
			named = &target.Context{
				APIURLs: to.URLs(), APIKey: to.APIKey, CAFile: to.CAFile, Namespace: to.Namespace, OpsURL: to.OpsURL, OperatorTokenFile: to.OperatorFile, Tenant: to.Tenant,
			}
		}
		if named == nil {
			return exit.NotFoundf("context %q not found: see 'flotilla context list'", name)
		}
		return printContext(out, name, name == current, named)
	}
	return cmd
}

func printContext(out *output.Printer, name string, current bool, c *target.Context) error {
	apiKey := ""
	if c.APIKey != "" {
		apiKey = "stored (not shown)"
	}
	rows := slices.DeleteFunc([][]string{
		{"name", name},
		{"current", strconv.FormatBool(current)},
		{"API URLs", strings.Join(c.APIURLs, ",")},
		{"API key", apiKey},
		{"API token file", c.TokenFile},
		{"CA file", c.CAFile},
		{"tenant", c.Tenant},
		{"namespace", c.Namespace},
		{"ops URL", c.OpsURL},
		{"operator token file", c.OperatorTokenFile},
	}, func(row []string) bool { return row[1] == "" })
	return out.PrintEither(output.Object{
		{"name", name},
		{"current", current},
		{"api_urls?", c.APIURLs},
		{"has_api_key", c.APIKey != ""},
		{"api_token_file?", c.TokenFile},
		{"ca_file?", c.CAFile},
		{"tenant?", c.Tenant},
		{"namespace?", c.Namespace},
		{"ops_url?", c.OpsURL},
		{"operator_token_file?", c.OperatorTokenFile},
	}, []string{"SETTING", "VALUE"}, rows)
}

func newListCommand(env *term.Env) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List contexts; * marks the current one",
		RunE: func(*cobra.Command, []string) error {
			known, err := target.ReadContexts()
			if err != nil {
				return err
			}
			mark := func(name string) string {
				if name == known.Current {
					return "*"
				}
				return ""
			}
			node := "none has started"
			if to, err := target.Lookup(target.DevContext); err == nil {
				node = strings.Join(to.URLs(), ",")
			}
			rows := [][]string{{mark(""), target.DevContext, node, ""}}
			for _, name := range slices.Sorted(maps.Keys(known.Named)) {
				named := known.Named[name]
				rows = append(rows, []string{mark(name), name, strings.Join(append(slices.Clone(named.APIURLs), named.OpsURL), " "), named.Namespace})
			}
			return output.Table(env.Out, []string{"", "NAME", "ENDPOINT", "NAMESPACE"}, rows)
		},
	}
}
