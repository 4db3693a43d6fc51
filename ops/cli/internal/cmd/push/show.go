package push

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List push targets and their health", Example: "  $ flotilla push list"}
	out, prefix := output.Bind(env, cmd), cmdline.BindPrefix(cmd, "queues")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"QUEUE", "STATE", "RUNNING", "SUCCEEDED", "FAILED", "URL"}
		return output.List(out, ns.PushTargets.List(ctx, *prefix), header, func(t *flotilla.PushTarget) (any, []string) {
			return targetJSON(t), []string{t.Queue, stateOf(t), output.Int(t.Running), output.Int(t.Succeeded), output.Int(t.Failed), t.Settings.URL}
		})
	})
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "get QUEUE", Aliases: []string{"show"}, Short: "Show a push target's settings, health and recent attempts", Example: "  $ flotilla push get mails",
	}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		t, err := ns.PushTargets.Get(ctx, args[0])
		if err != nil {
			return err
		}
		attempts, rows := []output.Object{}, [][]string{}
		for _, a := range t.Attempts {
			attempts, rows = append(attempts, attemptJSON(&a)), append(rows, []string{
				output.Time(a.StartedAt), output.Int(a.MessageID), output.Int(a.Attempt), a.Duration.Round(time.Millisecond).String(), outcomeOf(&a), responseOf(&a),
			})
		}
		if out.JSON {
			return out.PrintJSON(append(targetJSON(t), output.Member{"attempts", attempts}))
		}
		if err := out.PrintTable([]string{"state", stateOf(t)}, targetRows(t)); err != nil || len(rows) == 0 {
			return err
		}
		return cmp.Or(out.Println(), out.PrintTable([]string{"STARTED", "MESSAGE", "ATTEMPT", "DURATION", "OUTCOME", "RESPONSE"}, rows))
	})
}

func targetRows(t *flotilla.PushTarget) [][]string {
	s := &t.Settings
	rows := [][]string{
		{"url", s.URL},
		{"timeout", s.Timeout.String()},
		{"concurrency", output.Int(s.Concurrency)},
		{"retries", fmt.Sprintf("for %v, with a backoff of %v to %v", s.RetryPeriod, s.BackoffMin, s.BackoffMax)},
		{"requests", fmt.Sprintf("%d running, %d succeeded, %d failed", t.Running, t.Succeeded, t.Failed)},
		{"set by", t.SetBy},
	}
	for _, name := range slices.Sorted(maps.Keys(s.Headers)) {
		rows = append(rows, []string{"header", name + ": " + s.Headers[name]})
	}
	for _, name := range t.SecretHeaderNames {
		rows = append(rows, []string{"secret header", name})
	}
	if !t.NextAttemptAt.IsZero() {
		rows = append(rows, []string{"next attempt", output.Time(t.NextAttemptAt)})
	}
	if !t.PreviousSecretExpiresAt.IsZero() {
		rows = append(rows, []string{"previous secret", "in use until " + output.Time(t.PreviousSecretExpiresAt)})
	}
	return rows
}

func targetJSON(t *flotilla.PushTarget) output.Object {
	return output.Object{
		{"queue", t.Queue},
		{"url", t.Settings.URL},
		{"state", enumName(t.State, "PUSH_STATE_")},
		{"pause_reason?", pauseReasonOf(t)},
		{"headers?", t.Settings.Headers},
		{"secret_header_names?", t.SecretHeaderNames},
		{"timeout", t.Settings.Timeout},
		{"concurrency", t.Settings.Concurrency},
		{"retry_period", t.Settings.RetryPeriod},
		{"backoff_min", t.Settings.BackoffMin},
		{"backoff_max", t.Settings.BackoffMax},
		{"running", t.Running},
		{"succeeded", t.Succeeded},
		{"failed", t.Failed},
		{"set_by", t.SetBy},
		{"updated_at?", t.UpdatedAt},
		{"last_success_at?", t.LastSuccessAt},
		{"last_failure_at?", t.LastFailureAt},
		{"next_attempt_at?", t.NextAttemptAt},
		{"previous_secret_expires_at?", t.PreviousSecretExpiresAt},
	}
}

func attemptJSON(a *flotilla.PushAttempt) output.Object {
	return output.Object{
		{"message_id?", a.MessageID},
		{"attempt", a.Attempt},
		{"started_at", a.StartedAt},
		{"duration", a.Duration},
		{"outcome", outcomeOf(a)},
		{"status?", a.Status},
		{"error?", a.Error},
	}
}

func stateOf(t *flotilla.PushTarget) string {
	if t.State == flotilla.PushPaused {
		return "paused (" + pauseReasonOf(t) + ")"
	}
	return enumName(t.State, "PUSH_STATE_")
}

func pauseReasonOf(t *flotilla.PushTarget) string {
	if t.State != flotilla.PushPaused {
		return ""
	}
	return enumName(t.PauseReason, "PUSH_PAUSE_REASON_")
}

func outcomeOf(a *flotilla.PushAttempt) string { return enumName(a.Outcome, "PUSH_OUTCOME_") }

func responseOf(a *flotilla.PushAttempt) string { return cmp.Or(a.Error, "HTTP "+output.Int(a.Status)) }

// enumName converts a value such as PUSH_OUTCOME_NO_RESPONSE to "no-response".
func enumName(value fmt.Stringer, prefix string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(value.String(), prefix)), "_", "-")
}
