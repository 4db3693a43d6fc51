package cli

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// lastingCommand is namespaceCommand for a command that runs until it is ended. It says when its client is interrupted.
func lastingCommand(env *Env, cmd *cobra.Command, do func(ctx context.Context, ns *flotilla.Namespace, args []string, says *interruptions) error) *cobra.Command {
	opts := &clientOptions{}
	opts.bind(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		says := &interruptions{out: env.Err}
		defer says.stop()
		opts.onStateChange = says.stateChanged
		return opts.with(func(ns *flotilla.Namespace) error { return do(cmd.Context(), ns, args, says) })
	}
	return cmd
}

// interruptions prints one line when a command is interrupted, and one when it goes on. Safe for concurrent use.
type interruptions struct {
	out io.Writer

	mu      sync.Mutex
	since   time.Time // zero while the command works
	stopped bool
}

// stateChanged is for flotilla.Config.OnStateChange.
func (i *interruptions) stateChanged(state flotilla.State) {
	if state.Connected {
		i.end()
	} else {
		i.begin(state.Since, state.Err)
	}
}

func (i *interruptions) begin(since time.Time, why error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.stopped && i.since.IsZero() {
		i.since = since
		tell(i.out, "flotilla: interrupted, and trying again:", describe(why))
	}
}

func (i *interruptions) end() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.stopped && !i.since.IsZero() {
		tellf(i.out, "flotilla: going on after %v\n", time.Since(i.since).Round(time.Second))
		i.since = time.Time{}
	}
}

// stop prints nothing from now on.
func (i *interruptions) stop() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.stopped = true
}
