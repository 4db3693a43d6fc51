// Package demo implements `flotilla demo`, which runs the demo on a temporary cluster.
package demo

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
	"google.golang.org/grpc/grpclog"

	"github.com/flotillakv/flotilla/ops/cli/internal/child"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/serve"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/demo"
	"github.com/flotillakv/flotilla/ops/node"
)

// NewCommand returns `flotilla demo`.
func NewCommand(env *term.Env, embedded *node.System) *cobra.Command {
	return &cobra.Command{
		Use:   "demo",
		Short: "Watch a three-node cluster work and survive a node failure",
		Long: `Starts three nodes in this process, prints console links, and shows six live scenes: configuration,
service discovery, leader election, scheduling, a queue and a lock. During the queue scene, it kills
the leader and counts lost and duplicated work.

On a terminal, press Enter to continue. After the last scene, the cluster keeps running until you
press Enter again. Without a terminal, the demo advances automatically.

The demo uses free ports and a temporary directory, ignores settings and contexts, and cleans up
afterwards. For a node that keeps its data, see 'flotilla dev'.`,
		Example: `  $ flotilla demo
  $ flotilla demo </dev/null   # plays without waiting for Enter`,
		// The demo has no settings, so skip reading and checking them.
		PersistentPreRunE: func(*cobra.Command, []string) error { return nil },
		RunE:              func(cmd *cobra.Command, _ []string) error { return runDemo(cmd.Context(), env, embedded) },
	}
}

// runDemo returns normally on every signal, so that the temporary directory is always removed.
func runDemo(ctx context.Context, env *term.Env, embedded *node.System) error {
	signal.Ignore(syscall.SIGPIPE)
	caught := child.CatchSignals(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP) // a second signal must not interrupt the cleanup
	defer signal.Stop(caught)
	// ctx does not report which signal canceled it.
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
		return fmt.Errorf("create a temporary directory (set TMPDIR to change its location): %w", err)
	}
	err = playDemo(playing, env, embedded, dir)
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
		return exit.ErrInterrupted
	case isSignal:
		return exit.StatusError(128 + int(number))
	case errors.Is(err, syscall.EPIPE):
		return exit.StatusError(128 + int(syscall.SIGPIPE))
	case err == nil:
		env.Note("the demo has stopped its nodes and removed their data")
	}
	return err
}

// playDemo plays the demo on nodes that keep their data in dir.
func playDemo(ctx context.Context, env *term.Env, embedded *node.System, dir string) error {
	// These nodes must not write to the screen or send traces to the user's collector.
	log.SetOutput(io.Discard)
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	if err := os.Setenv("OTEL_SDK_DISABLED", "true"); err != nil {
		return err
	}
	cfg := demo.Config{Node: node.Config{DataDir: dir, DataShards: serve.DevShards, Log: slog.New(slog.DiscardHandler)}, Out: env.Out}
	defer serve.TuneRuntime(env, embedded, &cfg.Node, demo.Nodes)()
	if kind, _ := env.LookupEnv("TERM"); env.Terminal && kind != "dumb" {
		noColor, _ := env.LookupEnv("NO_COLOR")
		cfg.Size, cfg.Color = func() (int, int) { return term.Size(env.Out, demo.Columns, demo.Rows) }, noColor == ""
	}
	if env.Terminal && env.CanPrompt() {
		cfg.Keys = env.In
	}
	return demo.Run(ctx, cfg)
}
