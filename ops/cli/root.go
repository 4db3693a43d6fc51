// Package cli is the command line of flotilla, in files named after the noun:
// <noun> <verb>. The answer goes to stdout and everything else to stderr.
package cli

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/buckets"
	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/node"
)

// Env is what a command sees of the world, so that a test can show it another.
type Env struct {
	In        io.Reader
	Out, Err  io.Writer
	LookupEnv func(string) (string, bool)
	// Environ are all variables, as NAME=value; nil if there is nothing to say of them.
	Environ func() []string
	// Terminal is whether Out is one, on which a table is wanted.
	Terminal bool
	// Embedded is set if the command shares its process with others, as in tests. The command then uses
	// this system, and does not change the process's signals, loggers or garbage collector.
	Embedded *node.System
}

// System is the process's own environment.
func System() *Env {
	return &Env{In: os.Stdin, Out: os.Stdout, Err: os.Stderr, LookupEnv: os.LookupEnv, Environ: os.Environ, Terminal: hasScreen(os.Stdout)}
}

// A dialFunc has the signature of net.Dialer.DialContext.
type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// dialer returns the function that connects to nodes, or nil for the real network.
func (e *Env) dialer() dialFunc {
	if e.Embedded == nil || e.Embedded.Dial == nil {
		return nil
	}
	return func(ctx context.Context, _, address string) (net.Conn, error) {
		return e.Embedded.Dial(ctx, new(net.Dialer), address)
	}
}

// Main runs a command line and returns the exit code: see exitCode.
func Main(ctx context.Context, env *Env, args []string) int {
	root := New(env)
	root.SetArgs(args)
	err := hinted(root, args, root.ExecuteContext(buckets.WithProgress(ctx, func(line string) { _ = say(env.Err, line) })))
	if errors.Is(err, errInterrupted) {
		endInterrupted()
	}
	if _, told := errors.AsType[statusError](err); err != nil && !told {
		complain(env.Err, err)
	}
	return exitCode(err)
}

// New makes the command tree.
func New(env *Env) *cobra.Command {
	root := &cobra.Command{
		Use:   "flotilla",
		Short: "A multi-tenant key-value coordination platform",
		Long: `Flotilla gives every tenant what an etcd cluster gives, as a hosted API.

Start a node on this machine, and talk to it from another terminal:

  $ flotilla dev
  $ flotilla kv put greeting hello
  $ flotilla kv get greeting

Or watch what it can do: flotilla demo

Exit codes: 0 done, 1 failed, 2 wrong usage, 3 not found, 4 not allowed,
5 try again, 6 verify has found a broken promise.`,
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if err := config.Fill(settings(cmd), env.LookupEnv); err != nil {
				return usageError{err}
			}
			warnOfVariables(env, cmd.Root())
			tellWhere(env, verbOf(cmd), cmd.Flags())
			return trimLists(cmd.Flags())
		},
	}
	root.SetIn(env.In)
	root.SetOut(env.Out)
	root.SetErr(env.Err)
	root.SetFlagErrorFunc(wrongFlag)
	addVersionFlag(env, root)
	root.CompletionOptions.HiddenDefaultCmd = true
	root.AddCommand(newDemoCommand(env), newDevCommand(env), newServeCommand(env), newKVCommand(env), newLeaseCommand(env), newLockCommand(env), newElectionCommand(env), newQueueCommand(env), newScheduleCommand(env), newServiceCommand(env), newConfigCommand(env), newTemplateCommand(env), newWorkGroupCommand(env), newNamespaceCommand(env), newKeyCommand(env),
		newTenantCommand(env), newContextCommand(env), newOperatorCommand(env), newOriginCommand(env), newAuditCommand(env), newNodeCommand(env), newShardCommand(env), newPlacementCommand(env), newUpgradeCommand(env), newBackupCommand(env), newEtcdCommand(env), newCertCommand(env), newRecoverCommand(env), newConsoleCommand(env), newVerifyCommand(env), newBenchCommand(env), newDebugCommand(env), newVersionCommand(env), newGuardCommand())
	addAliases(root)
	takeLongTimes(root)
	return root
}

// annotationChanges marks a command that changes something, though others of its name do not.
const annotationChanges = "changes"

// verbOf returns the verb that changesNothing judges a command by.
func verbOf(cmd *cobra.Command) string { return cmp.Or(cmd.Annotations[annotationChanges], cmd.Name()) }

// settings are a command's flags, those of its parents included.
func settings(cmd *cobra.Command) *pflag.FlagSet {
	flags := pflag.NewFlagSet(cmd.Name(), pflag.ContinueOnError)
	flags.AddFlagSet(cmd.Flags())
	flags.AddFlagSet(cmd.InheritedFlags())
	return flags
}

// trimLists lets lists by comma have spaces between their parts.
func trimLists(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		list, ok := f.Value.(pflag.SliceValue)
		if !ok || f.Value.Type() != "stringSlice" {
			return
		}
		parts := list.GetSlice()
		for i, part := range parts {
			parts[i] = strings.TrimSpace(part)
		}
		err = errors.Join(err, list.Replace(parts))
	})
	return err
}

// group makes a command that only holds others.
func group(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, args []string) error { return cmd.Help() },
	}
	cmd.AddCommand(commands...)
	return cmd
}

// args wraps cobra's checks, so that a wrong number of arguments is a usage
// error.
func args(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return usageError{advisedError{err, "Usage: " + cmd.UseLine()}}
		}
		return nil
	}
}
