// Package job implements `flotilla job`, which follows, retries and cancels the messages of queues that track jobs.
package job

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/jobview"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const stateNames = "delayed, ready, running, done, dead, canceled or expired"

// NewCommand returns `flotilla job`.
func NewCommand(env *term.Env) *cobra.Command {
	cmd := cmdline.Group("job", "Inspect, wait for, retry and cancel jobs",
		newListCommand(env), newGetCommand(env), newWaitCommand(env), newRetryCommand(env), newCancelCommand(env))
	cmd.Long = `A job is a message in a queue that tracks jobs. To turn tracking on, run
'flotilla queue set QUEUE --job-retention 1d'.

JOB is the ID that 'queue send' prints, or the handle that it prints with -o json. A lookup requires
the queue-receive permission for an ID, and queue-send for a handle.`
	return cmd
}

func newListCommand(env *term.Env) *cobra.Command {
	states := []flotilla.JobState{
		flotilla.JobRunning, flotilla.JobReady, flotilla.JobDelayed, flotilla.JobDead, flotilla.JobDone, flotilla.JobCanceled, flotilla.JobExpired,
	}
	cmd := &cobra.Command{
		Use:     "list QUEUE",
		Short:   "List a queue's jobs by state",
		Example: "  $ flotilla job list reports\n  $ flotilla job list reports --state dead --limit 0",
	}
	out, f := output.Bind(env, cmd), cmd.Flags()
	state := f.String("state", "", "list only this state: "+stateNames)
	limit := f.Uint("limit", 100, "maximum number of jobs per state; 0 means all")
	config.OnCommandLine(f, "state", "limit")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		states = slices.DeleteFunc(states, func(s flotilla.JobState) bool { return *state != "" && s.String() != *state })
		if len(states) == 0 {
			return exit.Usagef("invalid --state %q: expected %s", *state, stateNames)
		}
		return nil
	}
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		q, empty := ns.Queue(args[0]), true
		header := []string{"ID", "STATE", "ATTEMPTS", "SENT", "FINISHED", "KIND", "GROUP", "ARGUMENTS", "DETAIL"}
		err := output.List(out, jobsIn(ctx, env, q, states, *limit), header, func(job *flotilla.JobInfo) (any, []string) {
			empty = false
			kind, group, arguments := jobview.Summary(job)
			return jobview.JSON(job), []string{
				output.Int(job.ID), job.State.String(), output.Int(job.Attempts), output.Time(job.SentAt), cmp.Or(jobview.Time(job.FinishedAt), "-"),
				cmp.Or(kind, "-"), cmp.Or(group, "-"), cmp.Or(shorten(arguments, 40, 0), "-"), detail(job),
			}
		})
		if err == nil && empty {
			if info, err := q.Info(ctx); err == nil && info.Settings.JobRetention == 0 {
				env.Note("this queue does not track jobs: see --job-retention of 'flotilla queue set'")
			}
		}
		return err
	})
}

// jobsIn yields up to limit jobs of each state, and reports on stderr if there are more.
func jobsIn(ctx context.Context, env *term.Env, q *flotilla.Queue, states []flotilla.JobState, limit uint) iter.Seq2[*flotilla.JobInfo, error] {
	return func(yield func(*flotilla.JobInfo, error) bool) {
		for _, state := range states {
			var count uint
			for job, err := range q.Jobs(ctx, state) {
				if count++; limit > 0 && count > limit && err == nil {
					env.Notef("more jobs are %s: raise --limit to list them", state)
					break
				}
				if !yield(job, err) {
					return
				}
			}
		}
	}
}

// detail summarizes a job's progress, reason or last error.
func detail(job *flotilla.JobInfo) string {
	text := jobview.Reason(job)
	if job.State == flotilla.JobRunning {
		text = string(job.Progress)
	} else if n := len(job.Failures); n > 0 && text == "" && job.State != flotilla.JobDone {
		text = job.Failures[n-1].Error
	}
	return shorten(text, 30, 50) // a traceback names its cause at the end
}

// shorten returns text on one line, with at most head letters from its beginning and tail letters from its end.
func shorten(text string, head, tail int) string {
	letters := []rune(strings.Join(strings.Fields(text), " "))
	if len(letters) > head+tail {
		return string(letters[:head]) + "…" + string(letters[len(letters)-tail:])
	}
	return string(letters)
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "get QUEUE JOB",
		Short:   "Show a job's state, arguments, progress, result and failed attempts",
		Example: "  $ flotilla job get reports 17",
	}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		job, err := ns.Queue(args[0]).Job(ctx, parseRef(args[1]))
		if err != nil {
			return err
		}
		return jobview.Print(out, job)
	})
}

func newWaitCommand(env *term.Env) *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "wait QUEUE JOB",
		Short: "Wait for a job, and print its result",
		Long: `Waits until a job has finished, and prints its result. It exits with 1 if the job is dead, canceled
or expired, with 3 if it is unknown, and with 5 after --timeout.`,
		Example: "  $ flotilla job wait reports 17 --timeout 1h",
	}
	out := output.Bind(env, cmd)
	jobview.BindTimeout(cmd.Flags(), &timeout)
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, _ *api.OutageLog) error {
		return jobview.Wait(ctx, out, ns.Queue(args[0]), parseRef(args[1]), timeout)
	})
}

func newRetryCommand(env *term.Env) *cobra.Command {
	return api.NamespaceCommand(env, &cobra.Command{
		Use:     "retry QUEUE JOB...",
		Short:   "Run dead or delayed jobs now",
		Example: "  $ flotilla job retry reports 17",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return forEach(ctx, args[1:], ns.Queue(args[0]).RetryJob)
	})
}

func newCancelCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cancel QUEUE JOB...",
		Short: "Cancel jobs, even if they are running",
		Long: `Cancels jobs, and deletes their messages. A running handler is stopped at its next heartbeat. On a
terminal, it asks first unless --yes is given.`,
		Example:    "  $ flotilla job cancel reports 17",
		SuggestFor: []string{"delete", "stop", "kill"},
	}
	yes := cmdline.BindYes(cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if err := env.ConfirmDelete(ctx, *yes, fmt.Sprintf("the message of job %s in the queue %q", strings.Join(args[1:], ", "), args[0])); err != nil {
			return err
		}
		return forEach(ctx, args[1:], ns.Queue(args[0]).CancelJob)
	})
}

// forEach calls do for every job, even after a failure, and joins the errors.
func forEach(ctx context.Context, jobs []string, do func(context.Context, flotilla.JobRef) error) (err error) {
	for _, job := range jobs {
		if failed := do(ctx, parseRef(job)); failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", job, failed))
		}
	}
	return err
}

func parseRef(text string) flotilla.JobRef {
	if id, err := strconv.ParseUint(text, 10, 64); err == nil {
		return flotilla.JobID(id)
	}
	return flotilla.JobHandle(text)
}
