// Package cli is the flotilla command line. It builds the root command from the packages in internal/cmd, one for
// each noun. Commands have the form <noun> <verb>. They write results to stdout and everything else to stderr.
//
// Commands share these packages in internal: term (streams and prompts), output (tables, JSON and progress), exit
// (exit codes and error messages), cmdline (arguments and flag types), target (contexts and dev nodes), api
// (clients), pushflags (push request settings) and child (child processes).
package cli

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/buckets"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/ops/version"
)

// Env holds the streams and environment variables that commands use. Tests can replace them.
type Env struct {
	In        io.Reader
	Out, Err  io.Writer
	LookupEnv func(string) (string, bool)
	// Environ returns all variables as NAME=value. It may be nil.
	Environ func() []string
	// Terminal reports whether Out is a terminal.
	Terminal bool
	// Embedded is set if the command shares its process with others, as in tests. The command then uses
	// this system, and does not change the process's signals, loggers or garbage collector.
	Embedded *node.System
}

// System returns the environment of the current process.
func System() *Env {
	return &Env{In: os.Stdin, Out: os.Stdout, Err: os.Stderr, LookupEnv: os.LookupEnv, Environ: os.Environ, Terminal: term.IsTerminal(os.Stdout)}
}

// forCommands converts e to the form that commands use, which does not depend on the server's packages.
func (e *Env) forCommands() *term.Env {
	env := &term.Env{In: e.In, Out: e.Out, Err: e.Err, LookupEnv: e.LookupEnv, Terminal: e.Terminal}
	if e.Embedded != nil && e.Embedded.Dial != nil {
		env.Dial = func(ctx context.Context, _, address string) (net.Conn, error) {
			return e.Embedded.Dial(ctx, new(net.Dialer), address)
		}
	}
	return env
}

// Main runs a command line, and returns one of the exit codes that `flotilla --help` lists.
func Main(ctx context.Context, env *Env, args []string) int {
	first := ""
	if len(args) > 0 {
		first = args[0]
	}
	root := newRoot(env, first)
	addBuiltins(root)
	root.SetArgs(args)
	err := suggestCommand(root, args, root.ExecuteContext(buckets.WithProgress(ctx, func(line string) { term.Writeln(env.Err, line) })))
	if errors.Is(err, exit.ErrInterrupted) {
		raiseInterrupt()
	}
	if _, reported := errors.AsType[exit.StatusError](err); err != nil && !reported {
		exit.Report(env.Err, err)
	}
	return exit.Code(err)
}

// New returns the root command with all of its subcommands. env must not be modified afterwards.
func New(env *Env) *cobra.Command { return newRoot(env, "") }

// newRoot returns the root command with the subcommands that a command line needs, given its first argument.
func newRoot(env *Env, first string) *cobra.Command {
	root := &cobra.Command{
		Use:   "flotilla",
		Short: "A multi-tenant key-value coordination platform",
		Long: `Flotilla is a multi-tenant coordination service: a key-value store with watches, locks and queues.

Start a local node, and use it from another terminal:

  $ flotilla dev
  $ flotilla kv put greeting hello
  $ flotilla kv get greeting

For a tour of the features, run 'flotilla demo'.

Exit codes: 0 success, 1 failure, 2 invalid usage, 3 not found, 4 permission denied,
5 temporary failure, 6 'flotilla verify' found a violated guarantee, 7 denied by a rate limit.`,
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if err := config.Fill(settings(cmd), env.LookupEnv); err != nil {
				return exit.Usage(err)
			}
			warnUnknownVariables(env, cmd)
			return trimLists(cmd.Flags())
		},
	}
	root.SetIn(env.In)
	root.SetOut(env.Out)
	root.SetErr(env.Err)
	root.SetFlagErrorFunc(flagError)
	root.SetUsageFunc(func(cmd *cobra.Command) error { return printUsage(env, cmd) })
	addVersionFlag(env, root)
	root.CompletionOptions.HiddenDefaultCmd = true
	addCommands(root, env, first)
	for _, cmd := range allCommands(root) {
		addAliases(cmd)
		checkArgs(cmd)
		cmdline.ExtendDurations(cmd.Flags())
	}
	return root
}

// addBuiltins adds Cobra's `help` and `completion` commands, and makes them fail for an unknown command or shell. By default they
// would print some help and succeed.
func addBuiltins(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		switch cmd.Name() {
		case "help":
			cmd.Args = func(_ *cobra.Command, topic []string) error {
				found, rest, err := root.Find(topic)
				if err == nil && found.HasSubCommands() && found.Args != nil {
					err = found.Args(found, rest)
				}
				return suggestCommand(root, topic, err)
			}
		case "completion":
			cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() } // Cobra checks the arguments only of runnable commands
		}
	}
}

// settings returns a command's flags, including inherited flags.
func settings(cmd *cobra.Command) *pflag.FlagSet {
	flags := pflag.NewFlagSet(cmd.Name(), pflag.ContinueOnError)
	flags.AddFlagSet(cmd.Flags())
	flags.AddFlagSet(cmd.InheritedFlags())
	return flags
}

// trimLists allows spaces around the items of comma-separated lists.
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

// raiseInterrupt kills this process with SIGINT. After a normal exit, a shell would continue its script despite
// Ctrl-C.
func raiseInterrupt() {
	signal.Reset(syscall.SIGINT)
	if syscall.Kill(os.Getpid(), syscall.SIGINT) == nil {
		<-time.After(time.Second) // the signal may be delivered to another thread
	}
}

func newVersionCommand(env *Env) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		RunE:  func(*cobra.Command, []string) error { return printVersion(env) },
	}
}

func printVersion(env *Env) error {
	return term.Fprintln(env.Out, "flotilla", version.String(), runtime.Version())
}

// addVersionFlag adds --version by replacing the root command's help. Cobra's built-in flag uses a template, and
// executing templates makes the linker keep every exported method.
func addVersionFlag(env *Env, root *cobra.Command) {
	wanted, help := root.Flags().BoolP("version", "v", false, "print the version"), root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if *wanted {
			_ = printVersion(env) // a help function cannot return an error
			return
		}
		help(cmd, args)
	})
}
