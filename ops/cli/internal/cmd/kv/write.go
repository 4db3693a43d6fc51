package kv

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newPutCommand(env *term.Env) *cobra.Command {
	var write flotilla.PutOptions
	cmd := &cobra.Command{
		Use:        "put KEY [VALUE]",
		SuggestFor: []string{"set"},
		Short:      "Write a key",
		Long:       `Writes a key. If VALUE is omitted or "-", it is read from stdin.`,
		Example: `  $ flotilla kv put greeting hello
  $ flotilla kv put config/app - < app.yaml
  $ flotilla kv put leader me --if-absent
  $ flotilla kv put sessions/7 eve --ttl 30m
  $ flotilla kv put workers/7 10.0.0.7:80 --lease 5577006791947779410`,
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	f.Uint64Var(&write.IfRevision, "if-revision", 0, "write only if the key has this mod revision")
	f.BoolVar(&write.IfExists, "if-exists", false, "write only if the key exists")
	f.BoolVar(&write.IfAbsent, "if-absent", false, "write only if the key does not exist")
	f.Int64Var(&write.Lease, "lease", 0, "attach the key to this lease; 0 means no lease")
	f.DurationVar(&write.TTL, "ttl", 0, "delete the key after this duration, in whole seconds")
	config.OnCommandLine(f, "ttl")
	f.BoolVar(&write.KeepLease, "keep-lease", false, "keep the key's current lease, or its TTL and deadline")
	f.BoolVar(&write.PrevKV, "prev-kv", false, "print the previous value (with -o json)")
	cmdline.BindFence(f, &write.Fence)
	cmd.MarkFlagsMutuallyExclusive("if-revision", "if-exists", "if-absent")
	cmd.MarkFlagsMutuallyExclusive("lease", "keep-lease", "ttl")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		value, err := env.ArgOrInput(args, 1, "value")
		if err != nil {
			return err
		}
		result, err := ns.KV.Put(ctx, args[0], value, &write)
		if err != nil {
			return err
		}
		return out.PrintResult(output.Object{{"revision", result.Revision}, {"prev_kv?", keyJSON(result.PrevKV)}}, "revision %d\n", result.Revision)
	})
}

func newAddCommand(env *term.Env) *cobra.Command {
	var add flotilla.AddOptions
	delta := int64(1)
	cmd := &cobra.Command{
		Use:        "add KEY [NUMBER]",
		SuggestFor: []string{"incr", "increment", "count"},
		Short:      "Increment or decrement a counter",
		Long: `Adds NUMBER (default 1) to a key's value, and prints the result. A missing key is created and starts
at 0. To pass a negative number, put -- before the key.`,
		Example: `  $ flotilla kv add visits
  $ flotilla kv add requests/eve --ttl 1m
  $ flotilla kv add -- stock/7 -3`,
		PreRunE: cmdline.Arg(1, &delta, parseInteger),
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	f.BoolVar(&add.IfExists, "if-exists", false, "add only if the key exists")
	f.DurationVar(&add.TTL, "ttl", 0, "if the key is created, delete it after this duration, in whole seconds")
	config.OnCommandLine(f, "ttl")
	cmdline.BindFence(f, &add.Fence)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		result, err := ns.KV.Add(ctx, args[0], delta, &add)
		if err != nil {
			return err
		}
		return out.PrintResult(output.Object{{"revision", result.Revision}, {"value", result.Value}}, "%d\n", result.Value)
	})
}

func parseInteger(text string) (int64, error) {
	delta, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%q is not a 64-bit integer", text)
	}
	return delta, nil
}

type deleteOptions struct {
	out    *output.Printer
	write  flotilla.DeleteOptions
	prefix string
	yes    bool
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	o := &deleteOptions{}
	cmd := &cobra.Command{
		Use:   "delete KEY | --prefix PREFIX --yes",
		Short: "Delete a key, or all keys with a prefix",
		Long: `Deletes a key, or all keys with a prefix. On a terminal, --prefix asks for confirmation. In a
script, it requires --yes, and otherwise counts the keys and exits with 2.`,
		Example: `  $ flotilla kv delete greeting
  $ flotilla kv delete --prefix tmp/ --yes`,
		Args: cobra.MaximumNArgs(1),
		PreRunE: func(cmd *cobra.Command, args []string) error {
			if (len(args) == 1) == cmd.Flags().Changed("prefix") {
				return exit.Usagef("specify either a key or --prefix")
			}
			return nil
		},
	}
	o.out = output.Bind(env, cmd)
	f := cmd.Flags()
	f.StringVar(&o.prefix, "prefix", "", "delete all keys with this prefix")
	f.BoolVar(&o.yes, "yes", false, "delete all keys with the prefix without confirmation")
	f.Uint64Var(&o.write.IfRevision, "if-revision", 0, "delete only if the key has this mod revision")
	cmdline.BindFence(f, &o.write.Fence)
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *deleteOptions) run(ctx context.Context, ns *flotilla.Namespace, args []string) error {
	var result *flotilla.DeleteResult
	var err error
	if len(args) == 1 {
		result, err = ns.KV.Delete(ctx, args[0], &o.write)
	} else {
		if !o.yes {
			count, err := ns.KV.Count(ctx, flotilla.Prefix(o.prefix), nil)
			if err != nil {
				return err
			}
			if !o.out.Interactive() {
				return exit.Usagef("%d keys begin with %q. Nothing was removed: run it again with --yes", count, o.prefix)
			}
			if count == 0 {
				return term.Fprintf(o.out.Err, "No key begins with %q.\n", o.prefix)
			}
			if err := o.out.ConfirmDelete(ctx, false, fmt.Sprintf("the %d keys that begin with %q", count, o.prefix)); err != nil {
				return err
			}
		}
		result, err = ns.KV.DeleteRange(ctx, flotilla.Prefix(o.prefix), &o.write)
	}
	if err != nil {
		return err
	}
	return o.out.PrintResult(output.Object{{"revision", result.Revision}, {"deleted", result.Deleted}},
		"%d removed, revision %d\n", result.Deleted, result.Revision)
}

func newCompactCommand(env *term.Env) *cobra.Command {
	var revision uint64
	cmd := &cobra.Command{
		Use:     "compact REVISION",
		Short:   "Discard the history before a revision",
		Example: "  $ flotilla kv compact 1200",
		PreRunE: cmdline.Arg(0, &revision, cmdline.Number(64, "%q is not a revision")),
	}
	yes := cmdline.BindYes(cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		if err := env.ConfirmDelete(ctx, *yes, fmt.Sprint("the history before revision ", revision)); err != nil {
			return err
		}
		if err := ns.KV.Compact(ctx, revision); err != nil {
			return err
		}
		return env.Printf("compacted: revisions before %d cannot be read any more\n", revision)
	})
}
