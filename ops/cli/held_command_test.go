package cli

import (
	"bytes"
	"context"
	"errors"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/child"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/lock"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// TestMain lets the test binary act as the supervisor of child commands.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == child.SupervisorCommand {
		os.Exit(Main(context.Background(), System(), os.Args[1:]))
	}
	// Unset the environment variables of the test suite, because CLI commands would warn about them.
	for _, name := range []string{"FLOTILLA_PROGRAM", "FLOTILLA_SEED", "FLOTILLA_INTEGRATION", "FLOTILLA_REAL_PROCESSES", "FLOTILLA_COVERAGE"} {
		_ = os.Unsetenv(name)
	}
	os.Exit(m.Run())
}

// heldForever is a lock that is never lost.
type heldForever struct{}

func (heldForever) Token() uint64         { return 1 }
func (heldForever) Lost() <-chan struct{} { return nil }
func (heldForever) LostBy() time.Time     { return time.Now().Add(time.Hour) }

// A signal is handled even if it arrives while the lock is being acquired or released, when no child process is running.
func TestSignalsAreNotMissed(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(nil)
	defer server.Close()
	var out bytes.Buffer
	env := &term.Env{In: strings.NewReader(""), Out: &out, Err: &out}
	opts, cmd := &lock.HoldOptions{Command: []string{"sleep", "1000"}}, &cobra.Command{}
	opts.Bind(env, cmd)
	require.NoError(t, cmd.ParseFlags([]string{"--api-url", server.URL, "--api-key", "flk_test", "--ttl", "1m"}))
	signals := make(chan os.Signal, 1)
	returned := 0
	run := func(ctx context.Context, take, giveBack func(context.Context)) error {
		return opts.Run(ctx, env, signals, "the lock", func(ctx context.Context, _ *flotilla.Namespace) (child.Claim, error) {
			take(ctx)
			return heldForever{}, nil
		}, func(ctx context.Context) error {
			giveBack(ctx)
			returned++
			return nil
		})
	}
	nothing := func(context.Context) {}
	for s, want := range map[os.Signal]error{syscall.SIGTERM: exit.ErrNotRun, syscall.SIGINT: exit.ErrInterrupted} {
		err := run(t.Context(), func(ctx context.Context) {
			signals <- s
			<-ctx.Done()
		}, nothing)
		require.ErrorIs(t, err, want)
	}
	early, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("interrupt signal received"))
	require.ErrorIs(t, run(early, func(ctx context.Context) { <-ctx.Done() }, nothing), exit.ErrInterrupted)

	opts.Command = []string{"true"}
	require.ErrorIs(t, run(t.Context(), nothing, func(context.Context) { signals <- syscall.SIGINT }), exit.ErrInterrupted)
	require.Equal(t, 4, returned)

	signals <- syscall.SIGTERM
	command := &child.HeldCommand{Args: []string{"sleep", "1000"}, Grace: time.Minute, RenewEvery: time.Minute}
	require.Equal(t, exit.StatusError(128+int(syscall.SIGTERM)), command.Run(env, heldForever{}, signals))
	require.Empty(t, out.String())
}
