package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
)

func TestSuggestions(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"sso gte":           "'flotilla sso get'",
		"sso het":           "'flotilla sso get'", // equally close to `set`
		"sso sett":          "'flotilla sso set'",
		"sso list":          "'flotilla sso role list', 'flotilla sso session list'",
		"origin get":        "'flotilla origin list'",
		"origin gt":         "'flotilla origin list'",
		"backup get":        "'flotilla backup list'",
		"backup delete":     "'flotilla backup prune'",
		"backup res":        "'flotilla backup restore'",
		"kv lsit":           "'flotilla kv range'",
		"kv ptu":            "'flotilla kv put'",
		"kv GET":            "'flotilla kv get'",
		"schedule describe": "'flotilla schedule get'",
		"schedule rus":      "'flotilla schedule runs'", // equally close to `run`
		"schedule set":      "'flotilla schedule put'",
		"operator show":     "'flotilla operator get'",
		"namespace remove":  "'flotilla namespace delete'",
		"issuer create":     "'flotilla issuer set'",
		"queue renew":       "'flotilla queue extend'",
		"oidc":              "'flotilla issuer'",
		"queues":            "'flotilla queue'",
		"help queues":       "'flotilla queue'",
		"help kv ptu":       "'flotilla kv put'",
		"completion bsah":   "'flotilla completion bash'",
	} {
		code, _, stderr := run(t, strings.Fields(line)...)
		require.Equal(t, exit.BadUsage, code, line)
		require.Contains(t, stderr, "did you mean "+want+"?", line)
	}
	_, _, stderr := run(t, "debug", "get")
	require.Contains(t, stderr, "run 'flotilla debug --help'")
}

// withOneTypo returns the given word, and every variant of it with one deleted, swapped, substituted or inserted character.
func withOneTypo(word string) []string {
	all := []string{word}
	for i := range len(word) + 1 {
		before, after := word[:i], word[i:]
		for letter := 'a'; letter <= 'z'; letter++ {
			all = append(all, before+string(letter)+after)
			if after != "" {
				all = append(all, before+string(letter)+after[1:])
			}
		}
		if after != "" {
			all = append(all, before+after[1:])
		}
		if len(after) > 1 {
			all = append(all, before+after[1:2]+after[:1]+after[2:])
		}
	}
	return all
}

func TestMistypedReadCommandNeverSuggestsAWriteCommand(t *testing.T) {
	t.Parallel()
	// This list deliberately does not use readVerbs, so that the test fails if a command that writes is added to readVerbs.
	reads := strings.Fields("get list range resolve status stats peek runs next history diff watch observe usage bill plan explain simulate export halts entry ready version compare verify")
	suggested := 0
	for _, parent := range allCommands(New(&Env{})) {
		if !parent.HasSubCommands() {
			continue
		}
		for _, verb := range []string{"get", "list", "ls", "show", "stats", "runs"} {
			for _, typed := range withOneTypo(verb) {
				if slices.Contains([]string{"set", "run"}, typed) { // these are writes, spelled correctly
					continue
				}
				for _, cmd := range suggestions(parent, typed) {
					suggested++
					if !cmd.HasSubCommands() && !slices.Contains(reads, cmd.Name()) {
						t.Fatalf("'%s %s' suggests '%s'", parent.CommandPath(), typed, cmd.CommandPath())
					}
				}
			}
		}
	}
	require.NotZero(t, suggested)
}
