package kv

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newPutCommand(env *term.Env) *cobra.Command {
	var write flotilla.PutOptions
	cmd := &cobra.Command{
		Use:        "put KEY [VALUE]",
		SuggestFor: []string{"set"},
		Short:      "Write a key",
		Long:       "Writes a key. Without VALUE, or with \"-\", the value is read from the input.",
		Example: `  $ flotilla kv put greeting hello
  $ flotilla kv put config/app - < app.yaml
  $ flotilla kv put leader me --if-absent
  $ flotilla kv put sessions/7 eve --ttl 30m
  $ flotilla kv put workers/7 10.0.0.7:80 --lease 5577006791947779410`,
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	f.Uint64Var(&write.IfRevision, "if-revision", 0, "write only if the key's mod revision is this")
	f.BoolVar(&write.IfExists, "if-exists", false, "write only if the key exists")
	f.BoolVar(&write.IfAbsent, "if-absent", false, "write only if the key does not exist")
	f.Int64Var(&write.Lease, "lease", 0, "attach the key to this lease; 0 is none")
	f.DurationVar(&write.TTL, "ttl", 0, "remove the key after this time, in whole seconds")
	config.OnCommandLine(f, "ttl")
	f.BoolVar(&write.KeepLease, "keep-lease", false, "leave the key's lease as it is")
	f.BoolVar(&write.PrevKV, "prev-kv", false, "print the value that is replaced (with -o json)")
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
		Short:      "Add to a number",
		Long: `Adds NUMBER, by default 1, to the number that a key has as its value, and prints the sum. A key that does not exist
counts as 0 and is made. To subtract write -- before the key.`,
		Example: `  $ flotilla kv add visits
  $ flotilla kv add -- stock/7 -3`,
		PreRunE: cmdline.Arg(1, &delta, parseDelta),
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	f.BoolVar(&add.IfExists, "if-exists", false, "add only if the key exists")
	cmdline.BindFence(f, &add.Fence)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		result, err := ns.KV.Add(ctx, args[0], delta, &add)
		if err != nil {
			return err
		}
		return out.PrintResult(output.Object{{"revision", result.Revision}, {"value", result.Value}}, "%d\n", result.Value)
	})
}

func parseDelta(text string) (int64, error) {
	delta, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%q is not a whole number of 64 bits", text)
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
		Short: "Remove a key, or all keys with a prefix",
		Long: `Removes a key, or all keys with a prefix. Before that it asks on a terminal. A script has to give --yes: without it
the keys are only counted, and nothing is removed.`,
		Example: `  $ flotilla kv delete greeting
  $ flotilla kv delete --prefix tmp/ --yes`,
		Args: cobra.MaximumNArgs(1),
		PreRunE: func(cmd *cobra.Command, args []string) error {
			if (len(args) == 1) == cmd.Flags().Changed("prefix") {
				return exit.Usagef("name either a key or --prefix")
			}
			return nil
		},
	}
	o.out = output.Bind(env, cmd)
	f := cmd.Flags()
	f.StringVar(&o.prefix, "prefix", "", "remove all keys that begin with this")
	f.BoolVar(&o.yes, "yes", false, "really remove all keys with the prefix, without asking")
	f.Uint64Var(&o.write.IfRevision, "if-revision", 0, "remove the key only if its mod revision is this")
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
			if count == 0 || !o.out.Interactive() {
				return term.Fprintf(o.out.Err, "%d keys begin with %q. Nothing was removed: run it again with --yes.\n", count, o.prefix)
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
		Short:   "Drop the revisions older than one",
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
