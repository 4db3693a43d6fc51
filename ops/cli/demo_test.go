package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/demo"
)

func TestTheDemoShowsRealCommands(t *testing.T) {
	t.Parallel()
	word := regexp.MustCompile(`'[^']*'|\S+`)
	for _, scene := range demo.Scenes() {
		require.NotEmpty(t, scene.Commands, scene.Title)
		for _, line := range scene.Commands {
			words := word.FindAllString(line, -1)
			for i := range words {
				words[i] = strings.Trim(words[i], "'")
			}
			require.Equal(t, "flotilla", words[0])
			cmd, rest, err := New(&Env{}).Find(words[1:])
			require.NoError(t, err, line)
			require.NoError(t, cmd.ParseFlags(rest), line)
			require.NoError(t, cmd.ValidateArgs(cmd.Flags().Args()), line)
			require.NoError(t, cmd.ValidateRequiredFlags(), line)
			require.NoError(t, cmd.ValidateFlagGroups(), line)
			require.True(t, !cmd.HasSubCommands() || cmd.ArgsLenAtDash() > 0, "%s only prints help", line)
		}
	}
}
