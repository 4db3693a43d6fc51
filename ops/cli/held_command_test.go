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

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// TestMain is the guard too, which a program runs itself as.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == guardCommand {
		os.Exit(Main(context.Background(), System(), os.Args[1:]))
	}
	// Commands would warn of these variables of the test run.
	for _, name := range []string{"FLOTILLA_PROGRAM", "FLOTILLA_SEED", "FLOTILLA_INTEGRATION", "FLOTILLA_REAL_PROCESSES", "FLOTILLA_COVERAGE"} {
		_ = os.Unsetenv(name)
	}
	os.Exit(m.Run())
}

// heldForever is a lock that nobody takes away.
type heldForever struct{}

func (heldForever) Token() uint64         { return 1 }
func (heldForever) Lost() <-chan struct{} { return nil }
func (heldForever) LostBy() time.Time     { return time.Now().Add(time.Hour) }

// TestSignalsAreNotMissed has them come whenever no command runs that could have them.
func TestSignalsAreNotMissed(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(nil)
	defer server.Close()
	var out bytes.Buffer
	env := &Env{In: strings.NewReader(""), Out: &out, Err: &out}
	opts := &holdOptions{
		client: clientOptions{apiURLs: []string{server.URL}, apiKey: "flk_test"}, ttl: time.Minute, command: []string{"sleep", "1000"},
	}
	signals := make(chan os.Signal, 1)
	returned := 0
	run := func(ctx context.Context, take, giveBack func(context.Context)) error {
		return opts.run(ctx, env, signals, "the lock", func(ctx context.Context, _ *flotilla.Namespace) (heldThing, error) {
			take(ctx)
			return heldForever{}, nil
		}, func(ctx context.Context) error {
			giveBack(ctx)
			returned++
			return nil
		})
	}
	nothing := func(context.Context) {}
	for s, want := range map[os.Signal]error{syscall.SIGTERM: errNotRun, syscall.SIGINT: errInterrupted} {
		err := run(t.Context(), func(ctx context.Context) {
			signals <- s
			<-ctx.Done()
		}, nothing)
		require.ErrorIs(t, err, want)
	}
	early, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("interrupt signal received"))
	require.ErrorIs(t, run(early, func(ctx context.Context) { <-ctx.Done() }, nothing), errInterrupted)

	opts.command = []string{"true"}
	require.ErrorIs(t, run(t.Context(), nothing, func(context.Context) { signals <- syscall.SIGINT }), errInterrupted)
	require.Equal(t, 4, returned)

	signals <- syscall.SIGTERM
	command := &heldCommand{args: []string{"sleep", "1000"}, grace: time.Minute, feedEvery: time.Minute}
	require.Equal(t, statusError(128+int(syscall.SIGTERM)), command.run(env, heldForever{}, signals))
	require.Empty(t, out.String())
}
