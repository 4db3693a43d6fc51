package cli

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
)

// addAliases adds the short forms of `list` and `delete` that users know from shells. Other synonyms are only
// suggested, because every alias of a `lock` subcommand takes a name away from locks.
func addAliases(cmd *cobra.Command) {
	is := func(verb string) bool { return cmd.Name() == verb || cmd.HasAlias(verb) }
	switch {
	case is("list"):
		cmd.Aliases = append(cmd.Aliases, "ls")
	case is("delete"):
		cmd.Aliases = append(cmd.Aliases, "del", "rm")
		cmd.SuggestFor = append(cmd.SuggestFor, "remove", "destroy", "drop")
	}
	if is("get") {
		cmd.SuggestFor = append(cmd.SuggestFor, getSynonyms()...)
	}
}

// checkArgs makes a command check its arguments, and show its usage line if they are wrong. Unless the command sets
// Args, the check follows from Use.
func checkArgs(cmd *cobra.Command) {
	if cmd.HasSubCommands() { // suggestCommand handles unknown subcommands
		return
	}
	check := cmd.Args
	if check == nil {
		check = cmdline.ArgsFromUse(cmd.Use)
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		err := check(cmd, args)
		if err == nil || exit.IsUsage(err) {
			return err
		}
		return cmdline.UsageError(cmd, err)
	}
}

// allCommands returns cmd and all of its descendants.
func allCommands(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, below := range cmd.Commands() {
		all = append(all, allCommands(below)...)
	}
	return all
}

// ignoredVariables matches variables that are not settings. Kubernetes sets some for a service named flotilla, `lock`
// and `queue consume` pass some to their commands, and tests use one.
var ignoredVariables = regexp.MustCompile(`_(SERVICE|PORT)(_|$)|^FLOTILLA_(FENCING_TOKEN|MESSAGE_.*|FAULTS)$`)

// warnUnknownVariables warns about FLOTILLA_ variables that no command reads, which are probably misspelled.
func warnUnknownVariables(env *Env, running *cobra.Command) {
	if env.Environ == nil {
		return
	}
	unknown := make(map[string]bool)
	for _, variable := range env.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "FLOTILLA_") && !ignoredVariables.MatchString(name) {
			unknown[name] = true
		}
	}
	// A shell often has the connection settings of both tenants and operators, and most commands have only one kind.
	for _, name := range []string{target.APIKeyVariable, api.OperatorTokenVariable, config.EnvName("api-url"), config.EnvName("ops-url"), config.EnvName("namespace"), config.EnvName("tenant")} {
		delete(unknown, name)
	}
	forget := func(f *pflag.Flag) { delete(unknown, config.EnvName(f.Name)) }
	if running.Flags().VisitAll(forget); len(unknown) == 0 {
		return // without building the other commands
	}
	for _, cmd := range allCommands(New(env)) {
		cmd.Flags().VisitAll(forget)
	}
	for _, name := range slices.Sorted(maps.Keys(unknown)) {
		term.Writef(env.Err, "flotilla: ignoring unknown setting %s\n", name)
	}
}

// suggestFlag returns the flag that resembles a misspelled one, or "" if there is none.
func suggestFlag(cmd *cobra.Command, typed string) string {
	names := &cobra.Command{SuggestionsMinimumDistance: 2} // cobra suggests only commands, not flags
	settings(cmd).VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names.AddCommand(&cobra.Command{Use: f.Name, Run: func(*cobra.Command, []string) {}})
		}
	})
	for _, name := range names.SuggestionsFor(typed) {
		return name
	}
	return ""
}

// flagError suggests a similar flag, or explains how to pass an argument that looks like a flag.
func flagError(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok && unknown.GetSpecifiedShortnames() == "" {
		if meant := suggestFlag(cmd, unknown.GetSpecifiedName()); meant != "" {
			return exit.Usagef("%w: did you mean --%s?", err, meant)
		}
	}
	takesArguments := strings.Contains(cmd.Use, " ")
	if takesArguments && (strings.HasPrefix(err.Error(), "unknown shorthand flag") || strings.HasPrefix(err.Error(), "unknown flag")) {
		err = fmt.Errorf("%w: if this is an argument, put -- before it, as in '%s -- %s'", err, cmd.CommandPath(), strings.SplitN(cmd.Use, " ", 2)[1])
	}
	return exit.Usage(err)
}
