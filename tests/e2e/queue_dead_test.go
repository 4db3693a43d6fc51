package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// TestAnExitStatusMakesADeadLetter: that which the flag names, and no other.
func TestAnExitStatusMakesADeadLetter(t *testing.T) {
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
	require.EqualValues(t, 1, info.DeadLettered, "the other one comes again")
}
