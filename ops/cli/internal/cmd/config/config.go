// Package config implements `flotilla config`, which manages configuration documents and rollouts.
package config

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla config`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("config", "Publish and roll out configuration documents",
		newPublishCommand(env), newEditCommand(env), newGetCommand(env), newListCommand(env), newHistoryCommand(env),
		newDiffCommand(env), newRollbackCommand(env), newRolloutCommand(env), newStatusCommand(env), newWatchCommand(env), newRunCommand(env),
		newDeleteCommand(env))
}

// versionJSON returns the JSON output for a version.
func versionJSON(v *flotilla.ConfigVersion) output.Object {
	return output.Object{
		{"name", v.Name},
		{"version", v.Version},
		{"content_type", v.ContentType},
		{"comment?", v.Comment},
		{"author", v.Author},
		{"publish_time", v.PublishTime},
		{"rollback_to?", v.RollbackTo},
		{"aborted?", v.Aborted},
		{"body?", v.Body},
	}
}

// printVersion prints a version's body. The JSON output includes its metadata.
func printVersion(out *output.Printer, v *flotilla.ConfigVersion) error {
	if out.JSON {
		return out.PrintJSON(versionJSON(v))
	}
	return output.Value(out.Env, v.Body)
}

// extensionOf returns the file extension that editors expect for a content type.
func extensionOf(contentType string) string {
	for _, kind := range []string{"json", "yaml", "toml"} {
		if strings.HasSuffix(strings.Split(contentType, ";")[0], kind) {
			return "." + kind
		}
	}
	return ".txt"
}

func newGetCommand(env *term.Env) *cobra.Command {
	var version uint64
	cmd := &cobra.Command{
		Use: "get NAME", Short: "Print a document",
		Long:    "Prints a document exactly as it was published. -o json includes the version's metadata.",
		Example: "  $ flotilla config get limits\n  $ flotilla config get limits --version 3 -o json",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().Uint64Var(&version, "version", 0, "version to print; 0 means the version being served")
	config.OnCommandLine(cmd.Flags(), "version")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		found, _, err := ns.Configs.Get(ctx, args[0], version)
		if err != nil {
			return err
		}
		return printVersion(out, found)
	})
}

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List configuration documents", Example: "  $ flotilla config list",
	}
	out, prefix := output.Bind(env, cmd), cmdline.BindPrefix(cmd, "documents")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"NAME", "SERVED", "NEWEST", "ROLLOUT"}
		return output.List(out, ns.Configs.List(ctx, *prefix), header, func(info *flotilla.ConfigInfo) (any, []string) {
			shown := map[string]any{"name": info.Name, "newest": output.Int(info.Newest), "current": output.Int(info.Current)}
			if info.Rollout != nil {
				shown["rollout"] = map[string]any{"version": output.Int(info.Rollout.Version), "percent": percentOf(info.Rollout), "labels": info.Rollout.Labels}
			}
			return shown, []string{term.Quote(info.Name), output.Int(info.Current), output.Int(info.Newest), rolloutText(info.Rollout)}
		})
	})
}

type historyOptions struct {
	out   *output.Printer
	count int
}

func newHistoryCommand(env *term.Env) *cobra.Command {
	o := &historyOptions{}
	cmd := &cobra.Command{
		Use: "history NAME", Short: "List the versions of a document, newest first",
		Example: "  $ flotilla config history limits",
	}
	o.out = output.Bind(env, cmd)
	cmd.Flags().IntVar(&o.count, "count", 20, "maximum number of versions; 0 lists all")
	config.OnCommandLine(cmd.Flags(), "count")
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *historyOptions) run(ctx context.Context, ns *flotilla.Namespace, args []string) error {
	var rows [][]string
	for v, err := range ns.Configs.History(ctx, args[0]) {
		if err != nil {
			return err
		}
		if o.out.JSON {
			if err := o.out.PrintJSON(versionJSON(v)); err != nil {
				return err
			}
		}
		comment := term.Quote(v.Comment)
		if v.RollbackTo != 0 {
			comment = strings.TrimSpace(fmt.Sprintf("back to %d. %s", v.RollbackTo, comment))
		}
		if v.Aborted {
			comment = strings.TrimSpace("rollout aborted. " + comment)
		}
		rows = append(rows, []string{output.Int(v.Version), output.Time(v.PublishTime), v.Author, comment})
		if len(rows) == o.count {
			break
		}
	}
	if len(rows) == 0 {
		return exit.NotFoundf("configuration document %q not found", args[0])
	}
	if o.out.JSON {
		return nil
	}
	return o.out.PrintTable([]string{"VERSION", "PUBLISHED", "BY", "COMMENT"}, rows)
}

func parseVersion(arg string) (uint64, error) {
	version, err := strconv.ParseUint(arg, 10, 64)
	if err != nil || version == 0 {
		return 0, fmt.Errorf("invalid version %q: see `flotilla config history`", arg)
	}
	return version, nil
}

func newDiffCommand(env *term.Env) *cobra.Command {
	var from, to uint64
	return api.NamespaceCommand(env, &cobra.Command{
		Use: "diff NAME [FROM [TO]]", Short: "Show the changes between two versions",
		Long:    "Shows the changes between two versions. By default, it shows the changes in the latest version.",
		Example: "  $ flotilla config diff limits\n  $ flotilla config diff limits 3 7",
		PreRunE: cmdline.Both(cmdline.Arg(1, &from, parseVersion), cmdline.Arg(2, &to, parseVersion)),
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		diff, err := ns.Configs.Diff(ctx, args[0], from, to)
		if err == nil {
			err = printDiff(env, withPlainTitle(diff, args[0]))
		}
		return err
	})
}

// printDiff escapes control characters even if stdout is not a terminal, because they could hide lines from a
// reviewer.
func printDiff(env *term.Env, diff string) error {
	_, err := env.Out.Write(term.Escape([]byte(diff)))
	return err
}

// withPlainTitle escapes the document name in the diff header, so that the header is always two lines.
func withPlainTitle(diff, name string) string {
	shown := term.EscapeLine(name)
	if shown == name {
		return diff
	}
	quoted := regexp.QuoteMeta(name)
	title := regexp.MustCompile(`(?s)^.*?--- ` + quoted + `( version \d+)\n\+\+\+ ` + quoted + `( version \d+\n)`)
	versions := title.FindStringSubmatch(diff)
	if versions == nil {
		return diff
	}
	return "--- " + shown + versions[1] + "\n+++ " + shown + versions[2] + diff[len(versions[0]):]
}

func newWatchCommand(env *term.Env) *cobra.Command {
	serve := &flotilla.ServeOptions{Reporter: new(flotilla.ConfigReporter)}
	var count int
	cmd := &cobra.Command{
		Use: "watch NAME", Short: "Print a document whenever the served version changes",
		Example: "  $ flotilla config watch limits -o json",
	}
	out := output.Bind(env, cmd)
	f := cmd.Flags()
	f.StringVar(&serve.Subject, "subject", "", "client identity for percentage rollouts")
	f.StringToStringVar(&serve.Labels, "label", nil, "client labels for rollouts, as name=value")
	f.IntVar(&count, "count", 0, "exit after this many versions; 0 means no limit")
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, _ *api.OutageLog) error {
		return output.Follow(ctx, ns.Configs.Observe(ctx, args[:1], serve), uint64(count), func(served map[string]*flotilla.ConfigVersion) error {
			version := served[args[0]]
			if version == nil {
				env.Notef("configuration document %q not found", args[0])
				serve.Reporter.Confirm(args[0], 0)
				return nil
			}
			if err := printVersion(out, version); err != nil {
				return err
			}
			serve.Reporter.Confirm(args[0], version.Version)
			return nil
		})
	})
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	return api.DeleteCommand(env, &cobra.Command{
		Use: "delete NAME", Short: "Delete a document and all its versions",
		Long:    "Deletes a document and all its versions. On a terminal, it asks first unless --yes is given.",
		Example: "  $ flotilla config delete limits",
	}, "the document %q with all its versions", func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		deleted, err := ns.Configs.Delete(ctx, args[0])
		if err == nil && !deleted {
			err = exit.NotFoundf("configuration document %q not found", args[0])
		}
		return err
	})
}
