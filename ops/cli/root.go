// Package cli is the flotilla command line. It builds the root command from the packages in internal/cmd, one for
// each noun. Commands have the form <noun> <verb>. They write results to stdout and everything else to stderr.
//
// Commands share these packages in internal: term (streams and prompts), output (tables, JSON and progress), exit
// (exit codes and error messages), cmdline (arguments and flag types), target (contexts and dev nodes), api
// (clients) and child (child processes).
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

	"github.com/flotillakv/flotilla/ops/buckets"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/ops/version"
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

// Main runs a command line and returns the exit code: see exitCode.
func Main(ctx context.Context, env *Env, args []string) int {
	root := New(env)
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
				return exit.Usage(err)
			}
			warnUnknownVariables(env, cmd.Root())
			return trimLists(cmd.Flags())
		},
	}
	root.SetIn(env.In)
	root.SetOut(env.Out)
	root.SetErr(env.Err)
	root.SetFlagErrorFunc(flagError)
	addVersionFlag(env, root)
	root.CompletionOptions.HiddenDefaultCmd = true
	root.AddCommand(commands(env)...)
	for _, cmd := range allCommands(root) {
		addAliases(cmd)
		checkArgs(cmd)
		cmdline.ExtendDurations(cmd.Flags())
	}
	return root
}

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

// raiseInterrupt ends this process as Ctrl-C does one that does nothing about it. A shell goes
// by that: after an exit status it would go on with its script.
func raiseInterrupt() {
	signal.Reset(syscall.SIGINT)
	if syscall.Kill(os.Getpid(), syscall.SIGINT) == nil {
		<-time.After(time.Second) // it takes effect at once, but perhaps on another thread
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

// addVersionFlag has --version print what the command does, in place of the help that the root answers with. Cobra's own flag
// takes a template for that, and in a program that runs templates the linker keeps every exported method.
func addVersionFlag(env *Env, root *cobra.Command) {
	wanted, help := root.Flags().BoolP("version", "v", false, "version for flotilla"), root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if *wanted {
			_ = printVersion(env) // as with the help, nobody is left to tell
			return
		}
		help(cmd, args)
	})
}
