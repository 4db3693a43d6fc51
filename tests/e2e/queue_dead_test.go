package e2e

import (
	"context"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// Only the exit status in --dead-letter-status sends a message to the dead-letter queue. Other failures are retried.
func TestCommandCanDeadLetterAMessageWithItsExitStatus(t *testing.T) {
	t.Parallel()
	dev := process.Shared(t)
	for _, wrong := range []string{"-1", "126"} {
		require.Equal(t, usage, dev.Home.Run(t, "queue", "consume", "jobs", "--dead-letter-status", wrong, "--", "true").Code)
	}
	ns := dev.Client(t).Namespace("default")
	for _, status := range []string{"1", "65"} {
		_, err := ns.Queue("jobs").Send(t.Context(), []byte(status), nil)
		require.NoError(t, err)
	}
	worker := dev.Home.Launch(t, "queue", "consume", "jobs", "--dead-letter-status", "65", "--", "sh", "-c", "exit $(cat)")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	dead, err := ns.Queue("jobs/dead").Receive(ctx, nil)
	require.NoError(t, err)
	require.Zero(t, worker.End(t))
	require.Equal(t, "65", string(dead[0].Body))
	require.Equal(t, 1, dead[0].DeadDeliveries)
	require.Contains(t, dead[0].Reason, "exit status 65")
	info, err := ns.Queue("jobs").Info(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 1, info.DeadLettered, "the other message is retried")
}

func TestDeadLetterReasonIncludesTheEndOfTheCommandsStderr(t *testing.T) {
	t.Parallel()
	for flag, want := range map[string]string{
		"--store-stderr":  `^the command ended with exit status 3:\n…[\d\n]{900,}\n30000\nno such mailbox$`,
		"--concurrency=1": `^the command ended with exit status 3$`, // by default
		"--hide-stderr":   `^the command ended with exit status 3$`,
	} {
		dev := process.Shared(t)
		require.Zero(t, dev.Home.Run(t, "queue", "set", "jobs", "--deliveries-max", "1", "--dead-letter-queue", "dead").Code)
		require.Zero(t, dev.Home.Run(t, "queue", "send", "jobs", "1").Code)
		// The script starts a background process that outlives it. That process must not delay the nack, and must still be able to write
		// to stderr afterwards.
		const script = `echo $PPID > guard; (while kill -0 $PPID 2> /dev/null; do sleep 0.05; done; echo late >&2; mv guard survived) &
			seq 30000 >&2; echo no such mailbox >&2; echo on stdout; exit 3`
		worker := dev.Home.Launch(t, "queue", "consume", "jobs", flag, "--", "sh", "-c", script)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		dead, err := dev.Client(t).Namespace("default").Queue("dead").Receive(ctx, nil)
		cancel()
		require.NoError(t, err)
		require.Regexp(t, want, dead[0].Reason)
		pidIn(t, filepath.Join(dev.Home.Dir, "survived"))
		require.Zero(t, worker.End(t))
	}
}

func TestChildCommandCanStillWriteToStderrAfterTheConsumerCLIIsKilled(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	require.Zero(t, home.Run(t, "queue", "send", "jobs", "1").Code)
	home.Begin(t, "", "queue", "consume", "jobs", "--", "sh", "-c",
		"trap 'echo cleaning up >&2 && cp pid copy && mv copy cleaned; exit' TERM; sleep 1000 & echo $$ > pid.new; mv pid.new pid; while :; do wait; done")
	require.NoError(t, syscall.Kill(parentOf(t, parentOf(t, pidIn(t, filepath.Join(home.Dir, "pid")))), syscall.SIGKILL))
	pidIn(t, filepath.Join(home.Dir, "cleaned"))
}
