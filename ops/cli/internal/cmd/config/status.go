package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newStatusCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status NAME", Short: "Show which versions the clients of a document use, and their errors",
		Long: `Counts the clients that watch a document by the version that they use, and lists the errors of
clients that rejected a version. Clients that send no reports, such as older SDKs and curl, are
counted as unknown.`,
		Example: "  $ flotilla config status limits\n  $ flotilla config status limits -o json",
	}
	out := output.Bind(env, cmd)
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		status, err := readStatus(ctx, ns.Configs, args[0])
		switch {
		case err != nil:
			return err
		case status.Version == 0 && len(status.Versions) == 0 && status.Unknown == 0:
			return exit.NotFoundf("configuration document %q not found", args[0])
		case out.JSON:
			return out.PrintJSON(statusJSON(args[0], status))
		default:
			return printStatus(out, status)
		}
	})
}

// readStatus is Configs.Status with a clear error for an old server.
func readStatus(ctx context.Context, configs *flotilla.Configs, name string) (*flotilla.ConfigStatus, error) {
	status, err := configs.Status(ctx, name)
	if code, _ := exit.APICode(err); code == connect.CodeUnimplemented {
		return nil, errors.New("the server does not keep the reports of clients: it must run version 0.6.0 or later, or the URL is wrong")
	}
	return status, err
}

func statusJSON(name string, s *flotilla.ConfigStatus) output.Object {
	versions, rejections := []output.Object{}, []output.Object{}
	for _, v := range s.Versions {
		versions = append(versions, output.Object{{"version", v.Version}, {"watchers", v.Watchers}})
	}
	for _, r := range s.Rejections {
		rejections = append(rejections, output.Object{
			{"version", r.Version}, {"error", r.Error}, {"watchers", r.Watchers}, {"exited", r.Exited}, {"subjects?", r.Subjects},
		})
	}
	var rollout output.Object
	if s.Rollout != nil {
		rollout = output.Object{{"version", s.Rollout.Version}, {"percent", percentOf(s.Rollout)}, {"labels?", s.Rollout.Labels}}
	}
	return output.Object{
		{"name", name},
		{"version", s.Version},
		{"rollout?", rollout},
		{"targeted", s.Targeted()},
		{"confirmed", s.Confirmed},
		{"rejected", s.Rejected},
		{"pending", s.Pending},
		{"lost", s.Lost},
		{"unknown", s.Unknown},
		{"unknown_targeted", s.UnknownTargeted},
		{"pending_subjects?", s.PendingSubjects},
		{"lost_subjects?", s.LostSubjects},
		{"versions", versions},
		{"rejections", rejections},
		{"missing_nodes?", s.MissingNodes},
	}
}

func printStatus(out *output.Printer, s *flotilla.ConfigStatus) error {
	var rows [][]string
	for _, v := range s.Versions {
		version := "none"
		if v.Version != 0 {
			version = output.Int(v.Version)
		}
		rows = append(rows, []string{version, output.Int(v.Watchers)})
	}
	if s.Unknown > 0 {
		rows = append(rows, []string{"unknown", output.Int(s.Unknown)})
	}
	lines := []string{progressOf(s)}
	if s.Rollout != nil {
		lines = append(lines, "rollout: "+rolloutText(s.Rollout))
	}
	for _, line := range slices.Concat(lines, problemsOf(s, 0)) {
		if err := out.Println(line); err != nil {
			return err
		}
	}
	if len(rows) == 0 {
		return nil
	}
	if err := out.Println(); err != nil {
		return err
	}
	return out.PrintTable([]string{"VERSION", "CLIENTS"}, rows)
}

// progressOf summarizes the targeted clients in one line.
func progressOf(s *flotilla.ConfigStatus) string {
	if s.Version == 0 {
		return "no version is served"
	}
	parts := []string{fmt.Sprintf("version %d: %d of %s confirmed", s.Version, s.Confirmed, clients(s.Targeted()))}
	for _, part := range []struct {
		count int
		state string
	}{{s.Rejected, "rejected"}, {s.Pending, "pending"}, {s.Lost, "lost"}} {
		if part.count > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", part.count, part.state))
		}
	}
	text := strings.Join(parts, ", ")
	if s.UnknownTargeted > 0 {
		text += fmt.Sprintf("; %d more unknown", s.UnknownTargeted)
	}
	return text
}

// problemsOf returns a line for each error, and for the clients and nodes that are silent. Unless version is 0, it omits the errors of
// other versions.
func problemsOf(s *flotilla.ConfigStatus, version uint64) (lines []string) {
	for _, r := range s.Rejections {
		if version != 0 && r.Version != version {
			continue
		}
		exited := ""
		if r.Exited > 0 {
			exited = fmt.Sprintf(", and %d exited", r.Exited)
		}
		lines = append(lines, fmt.Sprintf("%s rejected version %d%s: %s", clients(r.Watchers, r.Subjects...), r.Version, exited,
			term.EscapeLine(cmp.Or(r.Error, "(the error is not listed)"))))
	}
	if s.Lost > 0 {
		lines = append(lines, clients(s.Lost, s.LostSubjects...)+" stopped responding after a change, and may have crashed")
	}
	if s.Pending > 0 {
		lines = append(lines, fmt.Sprintf("%s did not report on version %d yet", clients(s.Pending, s.PendingSubjects...), s.Version))
	}
	for _, node := range slices.Sorted(maps.Keys(s.MissingNodes)) {
		lines = append(lines, fmt.Sprintf("the counts are incomplete: node %s %s", term.Quote(node), term.EscapeLine(s.MissingNodes[node])))
	}
	return lines
}

// clients formats a number of clients, with the subjects of some of them.
func clients(count int, subjects ...string) string {
	text := fmt.Sprintf("%d clients", count)
	if count == 1 {
		text = "1 client"
	}
	if len(subjects) == 0 {
		return text
	}
	var quoted []string
	for _, subject := range subjects {
		quoted = append(quoted, term.Quote(subject))
	}
	if len(subjects) < count {
		quoted = append(quoted, "...")
	}
	return fmt.Sprintf("%s (%s)", text, strings.Join(quoted, ", "))
}
