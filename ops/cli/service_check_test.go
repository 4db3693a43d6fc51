package cli

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// TestHealthIsSaid: whatever a command prints can be stored, and what was not stored is told, once.
func TestHealthIsSaid(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var stderr bytes.Buffer
	var notes []string
	check := healthCheck{command: `yes ü | head -n 100000 | tr -d '\n'; exit 1`, every: time.Millisecond, timeout: time.Minute}
	check.run(ctx, &Env{Err: &stderr}, flotilla.Instance{Service: "orders"}, func(_ context.Context, health flotilla.Health, note string) error {
		require.Equal(t, flotilla.HealthCritical, health)
		if notes = append(notes, note); len(notes) == 3 {
			stop()
		}
		return errors.New("nobody serves there")
	})
	require.Len(t, notes, 3, "until it is stored")
	require.True(t, utf8.ValidString(notes[0]))
	require.Len(t, notes[0], 999)
	require.True(t, strings.HasPrefix(notes[0], "the check failed (exit status 1) üü"), notes[0])
	require.Equal(t, "flotilla: callers do not know that orders is critical: nobody serves there\n", stderr.String())
}

func TestCheckPassesWhileItsOutputStaysOpen(t *testing.T) {
	t.Parallel()
	// The background process exits when the pipe is closed.
	check := healthCheck{command: `while echo; do sleep 0.1; done & exit 0`, timeout: time.Minute}
	require.NoError(t, check.once(t.Context(), &flotilla.Instance{}))
}
