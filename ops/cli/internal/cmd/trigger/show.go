package trigger

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List triggers and their lag", Example: "  $ flotilla trigger list"}
	out, prefix := output.Bind(env, cmd), cmdline.BindPrefix(cmd, "triggers")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"NAME", "PREFIX", "QUEUE", "STATE", "LAG", "SENT"}
		return output.List(out, ns.Triggers.List(ctx, *prefix), header, func(t *flotilla.Trigger) (any, []string) {
			if t.Version == 0 { // the credential may not read it
				return output.Object{{"name", t.Name}}, []string{t.Name, "-", "-", "-", "-", "-"}
			}
			return triggerJSON(t), []string{t.Name, prefixOf(t), t.Settings.Queue, stateOf(t), t.Lag.String(), output.Int(t.Sent)}
		})
	})
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "get NAME", Aliases: []string{"show"}, Short: "Show a trigger's settings and lag", Example: "  $ flotilla trigger get index"}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		t, err := ns.Triggers.Get(ctx, args[0])
		if err != nil {
			return err
		}
		return out.PrintEither(triggerJSON(t), []string{"state", stateOf(t)}, [][]string{
			{"prefix", prefixOf(t)},
			{"queue", t.Settings.Queue},
			{"kinds", cmp.Or(strings.Join(kindsOf(t), ", "), "all")},
			{"include values", strconv.FormatBool(t.Settings.IncludeValues)},
			{"lag", t.Lag.String()},
			{"unread revisions", output.Int(t.LagRevisions)},
			{"backlog", fmt.Sprintf("%d changes, %d of %d bytes", t.BacklogChanges, t.BacklogBytes, t.BacklogBytesMax)},
			{"sent", output.Int(t.Sent)},
			{"gaps", output.Int(t.Gaps)},
			{"set by", t.SetBy},
		})
	})
}

func triggerJSON(t *flotilla.Trigger) output.Object {
	return output.Object{
		{"name", t.Name},
		{"prefix", []byte(t.Settings.Prefix)},
		{"queue", t.Settings.Queue},
		{"kinds?", kindsOf(t)},
		{"include_values", t.Settings.IncludeValues},
		{"state", enumName(t.State, "TRIGGER_STATE_")},
		{"pause_reason?", pauseReasonOf(t)},
		{"lag", t.Lag},
		{"lag_revisions", t.LagRevisions},
		{"backlog_changes", t.BacklogChanges},
		{"backlog_bytes", t.BacklogBytes},
		{"backlog_bytes_max", t.BacklogBytesMax},
		{"sent", t.Sent},
		{"gaps", t.Gaps},
		{"set_by", t.SetBy},
		{"updated_at?", t.UpdatedAt},
	}
}

func prefixOf(t *flotilla.Trigger) string { return cmp.Or(t.Settings.Prefix, "(all keys)") }

func kindsOf(t *flotilla.Trigger) (words []string) {
	for _, kind := range t.Settings.Kinds {
		words = append(words, string(kind))
	}
	return words
}

func stateOf(t *flotilla.Trigger) string {
	if t.State == flotilla.TriggerPaused {
		return "paused (" + pauseReasonOf(t) + ")"
	}
	if t.State == flotilla.TriggerOverflowed {
		return "overflowed (changes were lost)"
	}
	return enumName(t.State, "TRIGGER_STATE_")
}

func pauseReasonOf(t *flotilla.Trigger) string {
	if t.PauseReason == 0 {
		return ""
	}
	return enumName(t.PauseReason, "TRIGGER_PAUSE_REASON_")
}

func enumName(value fmt.Stringer, prefix string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(value.String(), prefix)), "_", "-")
}
