package clients

import (
	"context"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// A countingDriver completes one more operation in each slice than in the one before.
type countingDriver struct{ sides []string }

func (d *countingDriver) run(_ context.Context, s slice) (outcome, error) {
	d.sides = append(d.sides, s.Side)
	return outcome{Operations: len(d.sides), Seconds: 0.5}, nil
}

func (*countingDriver) close() {}

func TestSidesAlternateAndTheWarmUpIsNotCounted(t *testing.T) {
	t.Parallel()
	d := &countingDriver{}
	r, err := measureCase(t.Context(), d, benchCase{peer: "other"}, &harness.Options{Rounds: 2, Slice: time.Second})
	require.NoError(t, err)
	require.Equal(t, []string{sideFlotilla, sidePeer, sideFlotilla, sidePeer, sideFlotilla, sidePeer}, d.sides)
	require.Equal(t, map[string][]float64{sideFlotilla: {6, 10}, sidePeer: {8, 12}}, r.Rates)
	require.Equal(t, []string{"6", "other", "8", "0.75"}, table([]result{r}).Rows[1][1:])
}

func TestFailureOfADriverFailsTheRun(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]string{
		`read slice; echo '{"error": "wrong value"}'`:          "wrong value",
		`read slice; echo '{"operations": 0, "seconds": 1.0}'`: "no operation was completed",
		`exit 1`: "did not respond",
	} {
		d, err := startDriver(exec.CommandContext(t.Context(), "sh", "-c", script))
		require.NoError(t, err)
		_, err = d.run(t.Context(), slice{})
		d.close()
		require.ErrorContains(t, err, want)
	}
}
