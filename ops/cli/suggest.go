package cli

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/hbollon/go-edlib"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
)

// getSynonyms returns the words that other tools use for `get`.
func getSynonyms() []string {
	return []string{"show", "describe", "view", "info", "inspect", "read", "cat", "print", "fetch"}
}

// readVerbs returns the words that ask for information: the names of commands that change nothing, and their
// synonyms. A command with any other name is assumed to make changes.
func readVerbs() []string {
	return append([]string{
		"get", "list", "ls", "bill", "compare", "diff", "entry", "explain", "export", "find", "halts", "history", "logs", "next", "observe", "operations",
		"peek", "plan", "range", "ready", "resolve", "runs", "search", "simulate", "stats", "status", "tail", "ttl", "usage", "verify", "version", "watch",
	}, getSynonyms()...)
}

// suggestCommand adds suggestions to an "unknown command" error.
func suggestCommand(root *cobra.Command, args []string, err error) error {
	if err == nil || !strings.HasPrefix(err.Error(), "unknown command") {
		return err
	}
	first, _, _ := strings.Cut(err.Error(), "\n") // drop cobra's own suggestions
	found, _, findErr := root.Find(args)
	if findErr != nil {
		found = root
	}
	if !found.HasSubCommands() {
		return err // an extra argument, for which the error already shows the usage
	}
	quoted, quoteErr := strconv.QuotedPrefix(strings.TrimPrefix(first, "unknown command "))
	typed, unquoteErr := strconv.Unquote(quoted) // in args, flag values may precede it
	if quoteErr != nil || unquoteErr != nil {
		return exit.Usage(errors.New(first))
	}
	var meant []string
	for _, cmd := range suggestions(found, typed) {
		meant = append(meant, "'"+cmd.CommandPath()+"'")
	}
	const shownMax = 3
	switch {
	case len(meant) == 0:
		return exit.Usagef("%s: run '%s --help' for a list of commands", first, found.CommandPath())
	case len(meant) > shownMax:
		meant = append(meant[:shownMax], "or another command")
	}
	return exit.Usagef("%s: did you mean %s?", first, strings.Join(meant, ", "))
}

// suggestions returns the commands below parent that the user may have meant by an unknown word, best first. If the
// word is a read verb, or resembles one at least as much as any other command, none of them makes changes.
func suggestions(parent *cobra.Command, typed string) []*cobra.Command {
	typed = strings.ToLower(typed)
	verb := slices.MinFunc(readVerbs(), func(a, b string) int { return cmp.Compare(editDistance(typed, a), editDistance(typed, b)) })
	if named := commandsNamed(parent, typed); len(named) > 0 && typed != verb {
		return named
	}
	similar, distance := similarCommands(parent, typed)
	toVerb := editDistance(typed, verb)
	if toVerb > min(distance, typosMax(typed)) {
		if slices.ContainsFunc(similar, isRead) {
			return slices.DeleteFunc(similar, makesChanges)
		}
		return similar
	}
	// The user wants to read something.
	if similar = slices.DeleteFunc(similar, makesChanges); len(similar) > 0 && distance == toVerb {
		return similar
	}
	for _, name := range []string{verb, "get", "list"} {
		if named := slices.DeleteFunc(commandsNamed(parent, name), makesChanges); len(named) > 0 {
			return named
		}
	}
	return nil
}

// commandsNamed returns the commands below parent that have a name as their own, as an alias, or in SuggestFor. Only
// the matches closest to parent are returned.
func commandsNamed(parent *cobra.Command, name string) (named []*cobra.Command) {
	for level := parent.Commands(); len(level) > 0 && len(named) == 0; {
		var below []*cobra.Command
		for _, cmd := range level {
			if !cmd.IsAvailableCommand() {
				continue
			}
			below = append(below, cmd.Commands()...)
			if cmd.Name() == name || cmd.HasAlias(name) || slices.Contains(cmd.SuggestFor, name) {
				named = append(named, cmd)
			}
		}
		level = below
	}
	slices.SortStableFunc(named, func(a, b *cobra.Command) int { // kv commands are the most likely match
		return cmp.Compare(strings.Index(b.CommandPath(), " kv "), strings.Index(a.CommandPath(), " kv "))
	})
	return named
}

// similarCommands returns the subcommands whose name or alias is closest to typed, and their distance from it. An
// abbreviation counts as one typo.
func similarCommands(parent *cobra.Command, typed string) (similar []*cobra.Command, best int) {
	best = math.MaxInt
	for _, cmd := range parent.Commands() {
		distance := math.MaxInt
		for _, name := range append([]string{cmd.Name()}, cmd.Aliases...) {
			distance = min(distance, editDistance(typed, name))
			if typed != "" && strings.HasPrefix(name, typed) {
				distance = min(distance, 1)
			}
		}
		switch {
		case !cmd.IsAvailableCommand() || distance > min(best, typosMax(typed)):
		case distance < best:
			similar, best = []*cobra.Command{cmd}, distance
		default:
			similar = append(similar, cmd)
		}
	}
	return similar, best
}

// typosMax returns how many typos a word may have. Two edits would turn a short word into an unrelated one.
func typosMax(word string) int {
	if len(word) <= 4 {
		return 1
	}
	return 2
}

func isRead(cmd *cobra.Command) bool {
	return slices.Contains(readVerbs(), cmd.Name()) && cmd.Annotations[target.AnnotationChanges] == ""
}

// makesChanges reports whether running cmd may change something. A command with subcommands only prints its help.
func makesChanges(cmd *cobra.Command) bool { return !cmd.HasSubCommands() && !isRead(cmd) }

// editDistance counts the insertions, deletions, substitutions and swaps of adjacent characters that turn a into b.
func editDistance(a, b string) int { return edlib.OSADamerauLevenshteinDistance(a, b) }
