// Package jobview prints jobs and their results for `flotilla job` and `flotilla queue`.
package jobview

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// BindTimeout adds --timeout to a command that waits for a job.
func BindTimeout(f *pflag.FlagSet, timeout *time.Duration) {
	f.DurationVar(timeout, "timeout", 5*time.Minute, "how long to wait for the job, which is not canceled after that")
	config.OnCommandLine(f, "timeout")
}

// Wait waits for a job and prints its result. With -o json, it prints the finished job, even if that has failed.
func Wait(ctx context.Context, out *output.Printer, q *flotilla.Queue, ref flotilla.JobRef, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	job, err := q.WaitJob(ctx, ref)
	if failed, ok := errors.AsType[*flotilla.JobError](err); ok && out.JSON {
		if err := Print(out, failed.Job); err != nil {
			return err
		}
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return &flotilla.Error{Code: connect.CodeDeadlineExceeded, Message: fmt.Sprintf("timed out after %v while waiting for the job, which was not canceled", timeout)}
	case err != nil:
		return err
	case out.JSON:
		return Print(out, job)
	case job.Reason != "":
		out.Note(job.Reason)
	}
	return output.Value(out.Env, job.Result)
}

// Print prints a job with its failed attempts.
func Print(out *output.Printer, job *flotilla.JobInfo) error {
	kind, group, arguments := Summary(job)
	rows := [][]string{
		{"id", output.Int(job.ID)},
		{"state", job.State.String()},
		{"queue", job.Queue},
		{"message in", job.CurrentQueue},
		{"kind", kind},
		{"group", group},
		{"arguments", arguments},
		{"sent", Time(job.SentAt)},
		{"due", Time(job.DueAt)},
		{"started", Time(job.StartedAt)},
		{"finished", Time(job.FinishedAt)},
		{"attempts", output.Int(job.Attempts)},
		{"progress", string(job.Progress)},
		{"result", string(job.Result)},
		{"reason", Reason(job)},
	}
	rows = slices.DeleteFunc(rows, func(row []string) bool { return row[1] == "" })
	if err := out.PrintEither(JSON(job), []string{"FIELD", "VALUE"}, rows); err != nil || out.JSON || len(job.Failures) == 0 {
		return err
	}
	if err := out.Println(); err != nil {
		return err
	}
	failures := make([][]string, len(job.Failures))
	for i, f := range job.Failures {
		failures[i] = []string{output.Int(f.Attempt), Time(f.StartedAt), Time(f.FailedAt), f.Error}
	}
	return out.PrintTable([]string{"ATTEMPT", "STARTED", "FAILED", "ERROR"}, failures)
}

// JSON returns a job as -o json prints it.
func JSON(job *flotilla.JobInfo) output.Object {
	failures := make([]output.Object, len(job.Failures))
	for i, f := range job.Failures {
		failures[i] = output.Object{{"attempt", f.Attempt}, {"started_at?", f.StartedAt}, {"failed_at?", f.FailedAt}, {"error", f.Error}}
	}
	var summary output.Object
	if s := job.Summary; s != nil {
		summary = output.Object{{"kind?", s.Kind}, {"group?", s.Group}, {"arguments?", s.Arguments}, {"arguments_size", s.ArgumentsSize}}
	}
	return output.Object{
		{"id", job.ID},
		{"state", job.State.String()},
		{"queue", job.Queue},
		{"current_queue?", job.CurrentQueue},
		{"summary?", summary},
		{"sent_at", job.SentAt},
		{"due_at?", job.DueAt},
		{"started_at?", job.StartedAt},
		{"finished_at?", job.FinishedAt},
		{"attempts", job.Attempts},
		{"failures?", failures},
		{"progress?", job.Progress},
		{"result?", job.Result},
		{"reason?", job.Reason},
		{"replaced_by?", job.ReplacedBy},
	}
}

// Summary returns a job's kind, its group and the start of its arguments. All are empty if the caller may not read messages.
func Summary(job *flotilla.JobInfo) (kind, group, arguments string) {
	s := job.Summary
	if s == nil {
		return "", "", ""
	}
	if arguments = string(s.Arguments); s.ArgumentsSize > len(s.Arguments) {
		arguments += fmt.Sprintf("… (%d bytes)", s.ArgumentsSize)
	}
	return s.Kind, s.Group, arguments
}

// Reason returns why a job was canceled or has no result, or "".
func Reason(job *flotilla.JobInfo) string {
	if job.ReplacedBy != 0 {
		return "replaced by job " + output.Int(job.ReplacedBy)
	}
	return job.Reason
}

// Time is like output.Time, but returns "" for the zero time.
func Time(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return output.Time(t)
}
