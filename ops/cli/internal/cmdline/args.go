// Package cmdline provides the argument parsers and flag types that several commands use.
package cmdline

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
)

// Group returns a command that only contains subcommands.
func Group(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, args []string) error { return cmd.Help() },
	}
	cmd.AddCommand(commands...)
	return cmd
}

// A Hook is a PreRunE function. It parses or checks the command line before the command connects.
type Hook = func(cmd *cobra.Command, args []string) error

// Arg returns a hook that parses argument i into value. If the argument is absent, value keeps its default.
func Arg[T any](i int, value *T, parse func(string) (T, error)) Hook {
	return func(_ *cobra.Command, args []string) (err error) {
		if i < len(args) {
			*value, err = parse(args[i])
		}
		return exit.Usage(err)
	}
}

// NamespaceArg returns a hook that parses argument i as TENANT/NAMESPACE.
func NamespaceArg(i int, tenant, namespace *string) Hook {
	return func(_ *cobra.Command, args []string) (err error) {
		*tenant, *namespace, err = ParseNamespace(args[i])
		return err
	}
}

// Both returns a hook that runs two hooks, and returns the first error.
func Both(first, second Hook) Hook {
	return func(cmd *cobra.Command, args []string) error { return cmp.Or(first(cmd, args), second(cmd, args)) }
}

// Number returns a parser for unsigned numbers that fit in the given bits. invalid is the format of the error
// message, with a %q for the input.
func Number(bits int, invalid string) func(string) (uint64, error) {
	return func(text string) (uint64, error) {
		n, err := strconv.ParseUint(text, 10, bits)
		if err != nil {
			return 0, exit.Usagef(invalid, text)
		}
		return n, nil
	}
}

// ParseShard parses a shard number.
func ParseShard(text string) (uint64, error) {
	return Number(64, "invalid shard number %q: see `flotilla placement status`")(text)
}

// UsageError returns a usage error that shows the command's usage line.
func UsageError(cmd *cobra.Command, err error) error {
	return exit.Usage(exit.WithHint(err, "Usage: "+cmd.UseLine()))
}

// Command sets the action of cmd. It is for commands that need no client, or that connect by themselves.
func Command(cmd *cobra.Command, run func(ctx context.Context, args []string) error) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd.Context(), args) }
	return cmd
}

// ParseNamespace parses TENANT/NAMESPACE.
func ParseNamespace(text string) (tenant, namespace string, err error) {
	tenant, namespace, both := strings.Cut(text, "/")
	if !both || tenant == "" || namespace == "" {
		return "", "", exit.Usagef("invalid namespace %q: expected TENANT/NAMESPACE", text)
	}
	return tenant, namespace, nil
}

// ArgsFromUse derives the number of arguments from a usage line such as "put KEY [VALUE]" or "ack QUEUE RECEIPT...".
// If the line contains flags or "--", any number is accepted, and the command must check its arguments itself.
func ArgsFromUse(use string) cobra.PositionalArgs {
	most := strings.Count(use, " ")
	least := most - strings.Count(use, " [")
	switch {
	case strings.Contains(use, "--"):
		return cobra.ArbitraryArgs
	case strings.Contains(use, "..."):
		return cobra.MinimumNArgs(least)
	case most == 0:
		return cobra.NoArgs
	case least == most:
		return cobra.ExactArgs(most)
	case least == 0:
		return cobra.MaximumNArgs(most)
	}
	return cobra.RangeArgs(least, most)
}
