// Package contexts implements `flotilla context`, which manages named connection settings.
package contexts

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/tenancy"
)

// NewCommand returns `flotilla context`.
func NewCommand(env *term.Env) *cobra.Command {
	cmd := cmdline.Group("context", "Choose what commands talk to",
		newListCommand(env), newUseCommand(env), newSetCommand(), newDeleteCommand())
	cmd.Long = `Commands talk to the node that their flags or the environment name, else to the context in use. That is "dev" at
first: the dev node that was started in this directory or above it, else the one that started last.`
	return cmd
}

func newSetCommand() *cobra.Command {
	named := &target.Context{}
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Name what commands can talk to",
		Long: "Names a cluster and a credential. A key that is given here is kept in a file that only this account can read.",
		Example: `  $ flotilla context set production --api-url https://kv.example.com --api-token-file ~/production.key
  $ flotilla context use production`,
		RunE: func(_ *cobra.Command, args []string) error { return runSet(args[0], named) },
	}
	f := cmd.Flags()
	f.StringSliceVar(&named.APIURLs, "api-url", nil, "base URLs of the API of one or more nodes, by comma")
	f.StringVar(&named.APIKey, "api-key", "", "API key")
	f.StringVar(&named.TokenFile, "api-token-file", "", "file with the API key or a token, which is read each time")
	f.StringVar(&named.CAFile, "ca-file", "", "authority in PEM that the certificate is of (default: this machine's)")
	f.StringVarP(&named.Namespace, "namespace", "n", "", "namespace, where a command names none")
	f.StringVar(&named.OpsURL, "ops-url", "", "base URL of the operators' port of a node")
	f.StringVar(&named.OperatorTokenFile, "operator-token-file", "", "file with an operator's credential")
	f.VisitAll(func(f *pflag.Flag) { config.OnCommandLine(cmd.Flags(), f.Name) }) // the environment may refer to a different cluster
	return cmd
}

func runSet(name string, named *target.Context) error {
	if err := tenancy.ValidateName("context", name); err != nil || name == target.DevContext {
		return exit.Usagef("%q cannot name a context: take small letters, digits and hyphens, and not %q", name, target.DevContext)
	}
	if len(named.APIURLs) == 0 && named.OpsURL == "" {
		return exit.Usagef("give --api-url, or --ops-url")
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
		known.Named[name] = named
		return nil
	})
}

func newUseCommand(env *term.Env) *cobra.Command {
	return &cobra.Command{
		Use: "use NAME", Short: "Have commands talk to a context from now on",
		Example: "  $ flotilla context use production\n  $ flotilla context use dev        # dev nodes again",
		RunE: func(_ *cobra.Command, args []string) error {
			return target.UpdateContexts(func(known *target.Contexts) error {
				if known.Current = ""; args[0] == target.DevContext {
					return nil
				}
				if known.Named[args[0]] == nil {
					return exit.Usagef("there is no context %q: name it with `flotilla context set` first", args[0])
				}
				known.Current = args[0]
				if _, set := env.LookupEnv("FLOTILLA_API_URL"); set {
					env.Note("FLOTILLA_API_URL is set, and goes before the context: unset it")
				}
				return nil
			})
		},
	}
}

func newDeleteCommand() *cobra.Command {
	return &cobra.Command{
		Use: "delete NAME", Short: "Forget a context",
		RunE: func(_ *cobra.Command, args []string) error {
			return target.UpdateContexts(func(known *target.Contexts) error {
				if known.Named[args[0]] == nil {
					return exit.Usagef("there is no context %q", args[0])
				}
				if delete(known.Named, args[0]); known.Current == args[0] {
					known.Current = ""
				}
				return nil
			})
		},
	}
}

func newListCommand(env *term.Env) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List what commands can talk to; * is in use",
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
			return output.Table(env.Out, []string{"", "NAME", "TALKS TO", "NAMESPACE"}, rows)
		},
	}
}
