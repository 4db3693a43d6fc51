package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
)

func pathOf(cmd *cobra.Command) string { return strings.TrimPrefix(cmd.CommandPath(), "flotilla ") }

func findCommand(t *testing.T, root *cobra.Command, path string) *cobra.Command {
	t.Helper()
	cmd, rest, err := root.Find(strings.Fields(path))
	require.NoError(t, err, path)
	require.Empty(t, rest, path)
	return cmd
}

func TestResourceCommandsHaveGetListAndDeleteSubcommands(t *testing.T) {
	t.Parallel()
	lacking := map[string]string{
		"audit":        "get delete",      // the log is append-only, and entries are searched, not addressed
		"backup":       "get delete",      // backups depend on each other, so only `prune` deletes them
		"cert":         "get delete",      // certificates are local files, which the cluster can only revoke
		"debug":        "get list delete", // not a resource
		"election":     "delete",          // an election ends when its candidates exit
		"etcd":         "get list delete", // not a resource
		"job":          "delete",          // `cancel` deletes the message, and the record expires
		"lock":         "delete",          // `lock delete -- COMMAND` acquires the lock named "delete"
		"master-key":   "get delete",      // a key is never shown, and only `retire` deletes it
		"operator sso": "list",            // there is one provider
		"origin":       "get",             // an origin has nothing but its name
		"placement":    "list delete",     // there is one per cluster
		"quota":        "delete",          // operators set limits
		"ratelimit":    "list",            // the names of buckets are not stored
		"sso":          "list",            // there is one provider
		"upgrade":      "list delete",     // there is one per cluster
	}
	root := New(&Env{})
	actual := make(map[string]string)
	for _, noun := range allCommands(root)[1:] {
		if !noun.HasSubCommands() {
			continue
		}
		var names []string
		for _, verb := range noun.Commands() {
			for _, name := range append([]string{verb.Name()}, verb.Aliases...) {
				require.NotContains(t, names, name, "two subcommands of %s have the same name", pathOf(noun))
				names = append(names, name)
			}
		}
		if missing := slices.DeleteFunc([]string{"get", "list", "delete"}, func(verb string) bool { return slices.Contains(names, verb) }); len(missing) > 0 {
			actual[pathOf(noun)] = strings.Join(missing, " ")
		}
	}
	require.Equal(t, lacking, actual, "add the verb, or explain above why it makes no sense")
}

func TestAliasesSelectTheSameCommand(t *testing.T) {
	t.Parallel()
	root := New(&Env{})
	for name, other := range map[string]string{
		"kv list": "kv range", "kv ls": "kv range", "service get": "service resolve", "service delete": "service deregister",
		"sso get": "sso show", "operator sso get": "operator sso show", "workgroup get": "workgroup show", "push get": "push show",
		"placement get": "placement status", "upgrade get": "upgrade status", "allowlist get": "allowlist list", "quota get": "quota list",
		"key delete": "key revoke", "key rm": "key revoke", "lease delete": "lease revoke", "sso session delete": "sso session revoke",
		"allowlist delete": "allowlist remove", "origin delete": "origin remove", "node delete": "node remove", "shard delete": "shard remove",
	} {
		require.Same(t, findCommand(t, root, other), findCommand(t, root, name), name)
	}
}

// `flotilla lock NAME` treats any word that is not a subcommand as a lock name. A new subcommand or alias would therefore break scripts
// that use a lock of that name.
func TestLockCommandGainsNoNewSubcommandsOrAliases(t *testing.T) {
	t.Parallel()
	var reserved []string
	for _, cmd := range findCommand(t, New(&Env{}), "lock").Commands() {
		reserved = append(append(reserved, cmd.Name()), cmd.Aliases...)
	}
	require.ElementsMatch(t, []string{"get", "list", "ls", "force-release"}, reserved)
}

func TestEveryCommandHasAGroup(t *testing.T) {
	t.Parallel()
	const ungroupedMax = 12
	for _, parent := range allCommands(New(&Env{})) {
		if len(parent.Groups()) == 0 && len(parent.Commands()) <= ungroupedMax {
			continue
		}
		for _, cmd := range parent.Commands() {
			require.True(t, cmd.Hidden || parent.ContainsGroup(cmd.GroupID), "add %s with cmdline.AddCommands", pathOf(cmd))
		}
	}
}

func TestEveryServerFlagBelongsToAHelpGroup(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"serve", "dev"} {
		findCommand(t, New(&Env{}), name).Flags().VisitAll(func(f *pflag.Flag) {
			require.False(t, cmdline.OwnFlags.Contains(f) || cmdline.ConnectionFlags.Contains(f), "add --%s of %s to groupFlags", f.Name, name)
		})
	}
}

func TestHelpListsEveryFlagOnce(t *testing.T) {
	t.Parallel()
	connection := []string{"api-url", "api-key", "api-token-file", "ca-file", "context", "ops-url", "operator-token-file"}
	// These commands are exempt because their purpose is to manage the connection settings.
	exempt := []string{"context set", "login", "logout", "operator login", "operator logout"}
	for _, cmd := range allCommands(New(&Env{})) {
		help := cmd.UsageString()
		require.NotContains(t, help, "[=true|false]")
		_, connectionHelp, _ := strings.Cut(help, "\nConnection flags:")
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			line := "\n      --" + f.Name + " "
			if f.Shorthand != "" {
				line = "\n  -" + f.Shorthand + ", --" + f.Name + " "
			}
			_, flags, _ := strings.Cut(help, "lags:") // skip the examples
			require.Equal(t, 1, strings.Count(flags, line), "%s --%s", pathOf(cmd), f.Name)
			if slices.Contains(connection, f.Name) && !slices.Contains(exempt, pathOf(cmd)) {
				require.Contains(t, connectionHelp, line, pathOf(cmd))
			}
		})
	}
}

func TestShellCompletionOffersCommandsAndFlags(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		typed []string
		want  string
	}{
		{[]string{"iss"}, "issuer\t"},
		{[]string{"queue", "ex"}, "extend\t"},
		{[]string{"serve", "--boots"}, "--bootstrap\t"},
	} {
		code, out, _ := run(t, append([]string{cobra.ShellCompRequestCmd}, c.typed...)...)
		require.Equal(t, exit.OK, code)
		require.Contains(t, out, c.want)
	}
}

func TestCommandLineBuildsOnlyItsNoun(t *testing.T) {
	t.Parallel()
	for _, cmd := range New(&Env{}).Commands() {
		if cmd.Hidden {
			continue
		}
		built := newRoot(&Env{}, cmd.Name()).Commands()
		require.Len(t, built, 1, cmd.Name())
		require.Equal(t, cmd.Name(), built[0].Name())
	}
}
