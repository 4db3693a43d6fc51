package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/grpclog"

	"github.com/flotillakv/flotilla/ops/demo"
	"github.com/flotillakv/flotilla/ops/node"
)

func newDemoCommand(env *Env) *cobra.Command {
	return &cobra.Command{
		Use:   "demo",
		Short: "Watch a cluster of three nodes at work, and lose one of them",
		Long: `Starts three nodes in this process, prints links to their console, and draws
six scenes as they happen: configuration, registration and discovery, election,
scheduling, a queue and a lock. While the queue is worked it kills the node that
leads, and counts what was lost or done twice.

On a terminal Enter goes on, and the cluster stays up at the end until you press
it once more. Without a terminal the demo goes on by itself.

It uses free ports and a temporary directory, reads no settings or contexts, and
leaves nothing behind. For a node that keeps its data, see 'flotilla dev'.`,
		Example: `  $ flotilla demo
  $ flotilla demo </dev/null   # plays without waiting for Enter`,
		Args: args(cobra.NoArgs),
		// No setting applies to the demo, so there is none to read or to warn of.
		PersistentPreRunE: func(*cobra.Command, []string) error { return nil },
		RunE:              func(cmd *cobra.Command, _ []string) error { return runDemo(cmd.Context(), env) },
	}
}

// runDemo turns every way to end the demo into a return, so that its directory is removed.
func runDemo(ctx context.Context, env *Env) error {
	signal.Ignore(syscall.SIGPIPE)
	caught := catchSignals(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP) // a second one must not cut the removal short
	defer signal.Stop(caught)
	// The end of ctx does not say which signal it was.
	playing, stop := context.WithCancel(ctx)
	defer stop()
	signaled := make(chan os.Signal, 1)
	go func() {
		defer close(signaled)
		select {
		case s := <-caught:
			signaled <- s
			stop()
		case <-playing.Done():
		}
	}()

	dir, err := os.MkdirTemp("", "flotilla-demo-")
	if err != nil {
		return fmt.Errorf("the demo needs a temporary directory, which TMPDIR can name: %w", err)
	}
	err = playDemo(playing, env, dir)
	if left := os.RemoveAll(dir); left != nil {
		return errors.Join(err, fmt.Errorf("remove the demo's directory: %w", left))
	}
	stop()
	by := <-signaled
	if by == nil && len(caught) > 0 {
		by = <-caught
	}
	switch number, isSignal := by.(syscall.Signal); {
	case number == syscall.SIGINT:
		return errInterrupted
	case isSignal:
		return statusError(128 + int(number))
	case errors.Is(err, syscall.EPIPE):
		return statusError(128 + int(syscall.SIGPIPE))
	case err == nil:
		tell(env.Err, "flotilla: the demo has stopped its nodes and removed their data")
	}
	return err
}

// playDemo plays the demo on nodes that keep their data in dir.
func playDemo(ctx context.Context, env *Env, dir string) error {
	// Neither the screen nor the user's collector of traces is to get anything from these nodes.
	log.SetOutput(io.Discard)
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	if err := os.Setenv("OTEL_SDK_DISABLED", "true"); err != nil {
		return err
	}
	cfg := demo.Config{Node: node.Config{DataDir: dir, DataShards: devShards, Log: slog.New(slog.DiscardHandler)}, Out: env.Out}
	defer tuneRuntime(env, &cfg.Node, demo.Nodes)()
	if term, _ := env.LookupEnv("TERM"); env.Terminal && term != "dumb" {
		noColor, _ := env.LookupEnv("NO_COLOR")
		cfg.Size, cfg.Color = func() (int, int) { return screenSize(env.Out) }, noColor == ""
	}
	if env.Terminal && isTerminal(env) {
		cfg.Keys = env.In
	}
	return demo.Run(ctx, cfg)
}

// screenSize returns the size of a terminal, or the usual one if it does not say.
func screenSize(out io.Writer) (columns, rows int) {
	columns, rows = demo.Columns, demo.Rows
	file, ok := out.(*os.File)
	if !ok {
		return columns, rows
	}
	if conn, err := file.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) { // the usual size will do if it fails
			if size, err := unix.IoctlGetWinsize(int(fd), unix.TIOCGWINSZ); err == nil && size.Col > 0 && size.Row > 0 {
				columns, rows = int(size.Col), int(size.Row)
			}
		})
	}
	return columns, rows
}
