package config

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	waitTimeoutDefault = 5 * time.Minute
	// The pause between two polls is a tenth of the time waited so far, within these bounds.
	pollPauseMin, pollPauseMax = 25 * time.Millisecond, 500 * time.Millisecond
	// absenceMax is how long all targeted clients or a node may be absent before the wait fails. They may be reconnecting.
	absenceMax = 3 * time.Second
	abortFlag  = "abort-at"
)

// waitHelp ends the help of the commands that have waitFlags.
const waitHelp = `

--wait returns once all connected clients that are served the version have confirmed it. It fails if
a client rejects it, if no client confirms it, if a node does not respond, or after --timeout.
Clients that send no reports are not waited for. It requires the config-read permission.`

// waitFlags make a command wait until the clients use a version.
type waitFlags struct {
	flags   *pflag.FlagSet
	wait    bool
	timeout time.Duration
	abortAt float64
}

func (w *waitFlags) bind(f *pflag.FlagSet) {
	w.flags = f
	f.BoolVar(&w.wait, "wait", false, "wait until the connected clients use the version")
	f.DurationVar(&w.timeout, "timeout", waitTimeoutDefault, "with --wait: fail after this long")
	f.Float64Var(&w.abortAt, abortFlag, 0, "with --wait: abort the rollout once this percentage of its clients has rejected the version; 0 aborts at the first")
	config.OnCommandLine(f, "wait", "timeout", abortFlag)
}

// prepare fails if the command could not wait, so that it changes nothing. rollsOut says that the version will be in a rollout.
func (w *waitFlags) prepare(ctx context.Context, configs *flotilla.Configs, name string, rollsOut bool) error {
	switch {
	case !w.wait && (w.aborts() || w.flags.Changed("timeout")):
		return exit.Usagef("--timeout and --%s require --wait", abortFlag)
	case !w.wait:
		return nil
	case w.timeout <= 0:
		return exit.Usagef("--timeout must be positive")
	case !(w.abortAt >= 0 && w.abortAt <= 100): // also rejects NaN
		return exit.Usagef("--%s must be 0 to 100", abortFlag)
	case w.aborts() && !rollsOut:
		return exit.Usagef("--%s requires a rollout: to reach all clients with one, publish with --percent 100, and promote it afterward", abortFlag)
	}
	_, err := readStatus(ctx, configs, name)
	return err
}

func (w *waitFlags) aborts() bool { return w.flags.Changed(abortFlag) }

// await polls the status until the clients have confirmed a version or the wait has failed. It does nothing without --wait.
func (w *waitFlags) await(ctx context.Context, env *term.Env, configs *flotilla.Configs, name string, version uint64) error {
	if !w.wait {
		return nil
	}
	progress, began := output.ProgressLine{Env: env}, time.Now()
	present := began // when the counts were last complete, and had a targeted client
	for {
		status, err := readStatus(ctx, configs, name)
		if progress.Clear(); ctx.Err() != nil {
			return exit.ErrInterrupted
		} else if err != nil {
			return fmt.Errorf("version %d is served, but its clients are unknown: %w", version, err)
		}
		if status.Targeted() > 0 && len(status.MissingNodes) == 0 {
			present = time.Now()
		}
		waited := time.Since(began)
		done, err := w.judge(status, version, waited >= w.timeout, time.Since(present) >= absenceMax)
		if errors.Is(err, errAbort) {
			err = abort(ctx, configs, name, status)
		}
		switch {
		case err != nil && status.Version == version:
			return exit.WithHint(err, strings.Join(append([]string{progressOf(status)}, problemsOf(status, version)...), "\n"))
		case err != nil:
			return err
		case done:
			env.Note(progressOf(status))
			return nil
		}
		progress.Update(progressOf(status))
		pacing.Sleep(ctx, min(max(waited/10, pollPauseMin), pollPauseMax)) // the next poll notices an interruption
	}
}

var errAbort = errors.New("the rollout must be aborted")

// judge decides whether the wait is over. absent says that a node or all targeted clients have been absent for too long.
func (w *waitFlags) judge(s *flotilla.ConfigStatus, version uint64, timedOut, absent bool) (done bool, err error) {
	failed := s.Rejected + s.Lost
	switch {
	case s.Version != version:
		return true, fmt.Errorf("version %d was replaced or aborted before its clients confirmed it", version)
	case failed > 0 && w.aborts() && s.Rollout != nil && float64(failed)*100 >= w.abortAt*float64(s.Targeted()):
		return true, errAbort
	case s.Pending > 0 && w.aborts() && !timedOut: // more rejections may follow
		return false, nil
	case failed > 0:
		return true, fmt.Errorf("version %d failed on %s, and is still served", version, clients(failed))
	case len(s.MissingNodes) > 0 && (absent || timedOut):
		return true, fmt.Errorf("version %d is served, but the clients of some nodes are unknown", version)
	case s.Targeted() == 0 && (absent || timedOut):
		return true, fmt.Errorf("version %d is served, but no client confirmed it: no connected client that sends reports is targeted", version)
	case s.Pending == 0 && s.Confirmed > 0 && len(s.MissingNodes) == 0:
		return true, nil
	case timedOut:
		return true, fmt.Errorf("version %d is served, but not all clients confirmed it within %v", version, w.timeout)
	default:
		return false, nil
	}
}

// abort ends a rollout that has failed, and returns the command's error.
func abort(ctx context.Context, configs *flotilla.Configs, name string, s *flotilla.ConfigStatus) error {
	failure := fmt.Sprintf("version %d failed on %s", s.Version, clients(s.Rejected+s.Lost))
	if err := configs.Abort(ctx, name, s.Version); err != nil {
		return fmt.Errorf("%s, and its rollout could not be aborted: %w", failure, err)
	}
	return fmt.Errorf("%s, so its rollout was aborted", failure)
}
