package e2e

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

func TestConsumerCommandFinishesWhenItsStderrGoesToATerminalOrAClosedPipe(t *testing.T) {
	t.Parallel()
	// The output exceeds the pipe buffer, so the command finishes only if `queue consume` keeps reading its stderr.
	const consume = `flotilla queue consume jobs -- sh -c 'seq 60000 >&2; echo finished'`
	for name, script := range map[string]string{
		"the terminal stops background output": `stty tostop; ` + consume + ` | cat`,
		"the reader has exited":                `exec 5>&1; ` + consume + ` 2>&1 >&5 | grep -qx 1`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			home := process.Shared(t).Home
			require.Zero(t, home.Run(t, "queue", "send", "jobs", "1").Code)
			s, ended := runScript(t, home, script)
			s.waitFor(t, "finished")
			s.press(t, ctrlC)
			waitEnd(t, ended)
		})
	}
}
