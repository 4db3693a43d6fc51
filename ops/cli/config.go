package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/textfile"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/config/document"
)

func newConfigCommand(env *Env) *cobra.Command {
	return group("config", "Publish configuration documents, and roll them out",
		newConfigPublishCommand(env), newConfigEditCommand(env), newConfigGetCommand(env), newConfigListCommand(env), newConfigHistoryCommand(env),
		newConfigDiffCommand(env), newConfigRollbackCommand(env), newConfigRolloutCommand(env), newConfigWatchCommand(env), newConfigRunCommand(env), newConfigDeleteCommand(env))
}

// shownVersion is a version as commands print it in JSON.
func shownVersion(v *flotilla.ConfigVersion) object {
	return object{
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

// printVersion prints a version as it was published, or in JSON with what is known of it.
func printVersion(env *Env, asJSON bool, v *flotilla.ConfigVersion) error {
	if asJSON {
		return printJSON(env.Out, shownVersion(v))
	}
	return printValue(env, v.Body)
}

// typeOfFile is the content type that the name of a file says, "" if it says none.
func typeOfFile(name string) string {
	switch strings.ToLower(filepath.Ext(name)) {
	case ".json":
		return "json"
	case ".yaml", ".yml":
		return "yaml"
	case ".toml":
		return "toml"
	case "":
		return ""
	default:
		return "text/plain"
	}
}

// extensionOf is the end of a file's name by which editors know a content type.
func extensionOf(contentType string) string {
	for _, kind := range []string{"json", "yaml", "toml"} {
		if strings.HasSuffix(strings.Split(contentType, ";")[0], kind) {
			return "." + kind
		}
	}
	return ".txt"
}

func newConfigPublishCommand(env *Env) *cobra.Command {
	client, publish := &clientOptions{}, &flotilla.PublishOptions{}
	var expect uint64
	var schemaFile string
	var noSchema bool
	rollout := rolloutFlags{}
	cmd := &cobra.Command{
		Use: "publish NAME FILE", Short: "Publish a new version of a document", Args: args(cobra.ExactArgs(2)),
		Long: `Publishes a file as a new version of a document, and prints the version's number. With "-" it is
read from the input. What it is goes by the end of the file's name, or --type; else it is JSON.

With --replaces-rollout the new version keeps the percentage and the labels of that rollout. --percent
and --label each change their part, and --promote serves the version to everybody.`,
		Example: `  $ flotilla config publish limits limits.yaml --comment 'more for the sale'
  $ flotilla config publish limits limits.yaml --schema limits.schema.json
  $ flotilla config publish limits limits.yaml --percent 10`,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			body, err := readBody(env, args[1])
			if err != nil {
				return err
			}
			if publish.ContentType == "" {
				publish.ContentType = typeOfFile(args[1])
			}
			if cmd.Flags().Changed("expect") {
				publish.Expected = &expect
			}
			if schemaFile != "" {
				schema, err := textfile.Read(schemaFile)
				if err != nil {
					return usageError{fmt.Errorf("--schema: %w", err)}
				}
				if len(bytes.TrimSpace(schema)) == 0 {
					return usageError{fmt.Errorf("--schema: %s is empty: --no-schema forgets the document's schema", schemaFile)}
				}
				publish.Schema = new(string(schema))
			}
			if noSchema {
				publish.Schema = new("")
			}
			return client.with(func(ns *flotilla.Namespace) error {
				if publish.Rollout, err = rollout.replacing(cmd, ns.Configs, args[0], publish.ReplacesRollout); err != nil {
					return err
				}
				if err = (publication{env, ns.Configs, args[0], *publish}).publish(cmd.Context(), body); err == nil {
					warnAbout(env, publish.ContentType, body)
				}
				return err
			})
		},
	}
	f := cmd.Flags()
	client.bind(f)
	f.StringVar(&publish.ContentType, "type", "", "what it is: json, yaml, toml, or a content type such as text/plain")
	f.StringVarP(&publish.Comment, "comment", "m", "", "why, for those who read the history")
	f.Uint64Var(&expect, "expect", 0, "only if this is the newest version; 0 is a document that does not exist")
	f.StringVar(&schemaFile, "schema", "", "file with a JSON Schema that this version and all later ones must satisfy")
	f.BoolVar(&noSchema, "no-schema", false, "forget the document's schema")
	bindReplacing(f, publish)
	rollout.bind(f)
	cmd.MarkFlagsMutuallyExclusive("schema", "no-schema")
	cmd.MarkFlagsMutuallyExclusive("promote", "percent")
	cmd.MarkFlagsMutuallyExclusive("promote", "label")
	return cmd
}

func bindReplacing(f *pflag.FlagSet, publish *flotilla.PublishOptions) {
	f.Uint64Var(&publish.ReplacesRollout, "replaces-rollout", 0, "the version that is being rolled out; the new one replaces it, for the same callers")
	f.BoolVar(&publish.Promote, "promote", false, "with --replaces-rollout: serve the new version to everybody, and end the rollout")
	config.OnCommandLine(f, "promote")
}

// warnAbout prints the warnings about a document.
func warnAbout(env *Env, contentType string, body []byte) {
	contentType, _ = document.TypeOf(contentType) // the server rejects an invalid one
	for _, warning := range document.Warnings(contentType, body) {
		tell(env.Err, "flotilla: warning:", warning)
	}
}

// readBody reads a file as it is, or the input if it is called "-".
func readBody(env *Env, file string) ([]byte, error) {
	if file == "-" {
		return readInput(env, "document")
	}
	body, err := readFile(file)
	if err != nil {
		return nil, usageError{err}
	}
	return body, nil
}

// rolloutFlags say whom a rollout reaches.
type rolloutFlags struct {
	percent float64
	labels  map[string]string
}

func (r *rolloutFlags) bind(f *pflag.FlagSet) {
	f.Float64Var(&r.percent, "percent", 100, "serve it to this percentage of those who ask")
	f.StringToStringVar(&r.labels, "label", nil, "serve it to those with this label, as name=value")
	config.OnCommandLine(f, "label")
}

func (*rolloutFlags) given(cmd *cobra.Command) bool {
	return cmd.Flags().Changed("percent") || cmd.Flags().Changed("label")
}

// over returns a rollout with the changes that the flags make.
func (r *rolloutFlags) over(cmd *cobra.Command, rollout flotilla.Rollout) *flotilla.Rollout {
	if cmd.Flags().Changed("percent") {
		rollout.Percent = &r.percent
	}
	if cmd.Flags().Changed("label") {
		rollout.Labels = r.labels
	}
	return &rollout
}

// replacing returns the rollout of a new version, or nil without flags. If only one flag is given, the other part of the audience comes
// from the rollout that the version replaces.
func (r *rolloutFlags) replacing(cmd *cobra.Command, configs *flotilla.Configs, name string, replaced uint64) (rollout *flotilla.Rollout, err error) {
	var present flotilla.Rollout
	if replaced != 0 && cmd.Flags().Changed("percent") != cmd.Flags().Changed("label") {
		_, info, err := configs.Get(cmd.Context(), name, 0)
		if info == nil {
			return nil, fmt.Errorf("read the rollout, to keep the rest of its audience: %w", err)
		}
		if info.Rollout != nil {
			present = *info.Rollout
		}
	}
	if r.given(cmd) {
		rollout = r.over(cmd, present)
	}
	return rollout, nil
}

// percentOf is whom a rollout reaches of those with its labels.
func percentOf(r *flotilla.Rollout) float64 {
	if r.Percent == nil {
		return 100
	}
	return *r.Percent
}

func rolloutText(r *flotilla.Rollout) string {
	if r == nil {
		return "-"
	}
	text := fmt.Sprintf("version %d to %g %%", r.Version, percentOf(r))
	if len(r.Labels) > 0 {
		text += " of " + printable(fmt.Append(nil, r.Labels))
	}
	return text
}

func newConfigGetCommand(env *Env) *cobra.Command {
	var version uint64
	cmd := &cobra.Command{
		Use: "get NAME", Short: "Print a document", Args: args(cobra.ExactArgs(1)),
		Long:    "Prints a document as it was published. In JSON it is told with what is known of the version.",
		Example: "  $ flotilla config get limits\n  $ flotilla config get limits --version 3 -o json",
	}
	output := bindOutput(cmd)
	cmd.Flags().Uint64Var(&version, "version", 0, "which version; 0 is the one that is served")
	config.OnCommandLine(cmd.Flags(), "version")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		found, _, err := ns.Configs.Get(ctx, args[0], version)
		if err != nil {
			return err
		}
		return printVersion(env, output.json(), found)
	})
}

func newConfigListCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List configuration documents", Example: "  $ flotilla config list", Args: args(cobra.NoArgs),
	}
	output, prefix := bindOutput(cmd), bindPrefix(cmd, "documents")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"NAME", "SERVED", "NEWEST", "ROLLOUT"}
		return printList(env, output.json(), ns.Configs.List(ctx, *prefix), header, func(info *flotilla.ConfigInfo) (any, []string) {
			shown := map[string]any{"name": info.Name, "newest": formatUint(info.Newest), "current": formatUint(info.Current)}
			if info.Rollout != nil {
				shown["rollout"] = map[string]any{"version": formatUint(info.Rollout.Version), "percent": percentOf(info.Rollout), "labels": info.Rollout.Labels}
			}
			return shown, []string{printable([]byte(info.Name)), formatUint(info.Current), formatUint(info.Newest), rolloutText(info.Rollout)}
		})
	})
}

func newConfigHistoryCommand(env *Env) *cobra.Command {
	var count int
	cmd := &cobra.Command{
		Use: "history NAME", Short: "List the versions of a document, the newest first", Args: args(cobra.ExactArgs(1)),
		Example: "  $ flotilla config history limits",
	}
	output := bindOutput(cmd)
	cmd.Flags().IntVar(&count, "count", 20, "how many; 0 is all")
	config.OnCommandLine(cmd.Flags(), "count")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		var rows [][]string
		for v, err := range ns.Configs.History(ctx, args[0]) {
			if err != nil {
				return err
			}
			if output.json() {
				if err := printJSON(env.Out, shownVersion(v)); err != nil {
					return err
				}
			}
			comment := printable([]byte(v.Comment))
			if v.RollbackTo != 0 {
				comment = strings.TrimSpace(fmt.Sprintf("back to %d. %s", v.RollbackTo, comment))
			}
			if v.Aborted {
				comment = strings.TrimSpace("rollout aborted. " + comment)
			}
			rows = append(rows, []string{formatUint(v.Version), timeText(timestamppb.New(v.PublishTime)), v.Author, comment})
			if len(rows) == count {
				break
			}
		}
		if len(rows) == 0 {
			return notFound("there is no configuration document %q", args[0])
		}
		if output.json() {
			return nil
		}
		return printTable(env.Out, []string{"VERSION", "PUBLISHED", "BY", "COMMENT"}, rows)
	})
}

// versionArgs reads versions as arguments.
func versionArgs(args []string) (versions []uint64, err error) {
	for _, arg := range args {
		version, err := strconv.ParseUint(arg, 10, 64)
		if err != nil || version == 0 {
			return nil, usageError{fmt.Errorf("%q is no version: take a number of `flotilla config history`", arg)}
		}
		versions = append(versions, version)
	}
	return versions, nil
}

func newConfigDiffCommand(env *Env) *cobra.Command {
	var versions []uint64
	return namespaceCommand(&cobra.Command{
		Use: "diff NAME [FROM [TO]]", Short: "Print what has changed between two versions", Args: args(cobra.RangeArgs(1, 3)),
		Long:    "Prints what has changed from one version to another; by default in the newest one.",
		Example: "  $ flotilla config diff limits\n  $ flotilla config diff limits 3 7",
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			versions, err = versionArgs(args[1:])
			return err
		},
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		versions = append(versions, 0, 0)
		diff, err := ns.Configs.Diff(ctx, args[0], versions[0], versions[1])
		if err == nil {
			err = printDiff(env, withPlainTitle(diff, args[0]))
		}
		return err
	})
}

// printDiff prints changes for people who judge them. What commands a terminal is escaped in files, too: it could hide
// lines from those who read them there.
func printDiff(env *Env, diff string) error {
	_, err := env.Out.Write(forTerminal([]byte(diff)))
	return err
}

// withPlainTitle has the two lines above the changes of a document be two, whatever its name is.
func withPlainTitle(diff, name string) string {
	shown := plain(name)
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

func newConfigRollbackCommand(env *Env) *cobra.Command {
	publish := &flotilla.PublishOptions{}
	var versions []uint64
	var expect uint64
	cmd := &cobra.Command{
		Use: "rollback NAME [VERSION]", Short: "Publish an earlier version again", Args: args(cobra.RangeArgs(1, 2)),
		Long:    "Publishes an earlier version again, as a new one, and prints its number. By default it is the one\nthat was served before the present one. If that comes of a rollback itself, it is the one before the version that it\nrepeats: a second rollback goes further back, and not to what the first one has replaced.",
		Example: "  $ flotilla config rollback limits 3 --comment 'too many'",
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			versions, err = versionArgs(args[1:])
			return err
		},
	}
	cmd.Flags().StringVarP(&publish.Comment, "comment", "m", "", "why, for those who read the history")
	cmd.Flags().Uint64Var(&expect, "expect", 0, "only if this is the newest version")
	config.OnCommandLine(cmd.Flags(), "expect")
	bindReplacing(cmd.Flags(), publish)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if len(versions) == 0 {
			_, info, err := ns.Configs.Get(ctx, args[0], 0)
			if err != nil {
				return err
			}
			former, err := formerVersion(ctx, ns.Configs, args[0], info)
			if err != nil {
				return err
			}
			versions, publish.Expected = []uint64{former}, &info.Newest
		}
		if cmd.Flags().Changed("expect") {
			publish.Expected = &expect
		}
		return publication{env, ns.Configs, args[0], *publish}.rollback(ctx, versions[0])
	})
}

// formerVersion is the version to go back to. A rollback's is the one before what it repeats: what it has replaced was bad.
func formerVersion(ctx context.Context, c *flotilla.Configs, name string, info *flotilla.ConfigInfo) (uint64, error) {
	repeated := info.Current
history:
	for v, err := range c.History(ctx, name) { // the newest first
		switch {
		case err != nil:
			return 0, err
		case v.Version == repeated && v.RollbackTo != 0:
			repeated = v.RollbackTo
		case v.Version == info.Current && info.Former != 0:
			return info.Former, nil
		case v.Version == info.Current:
			break history
		case v.Version < repeated && !v.Aborted:
			return v.Version, nil
		}
	}
	return 0, errors.New("no other version was served before: name one of `flotilla config history`")
}

func newConfigRolloutCommand(env *Env) *cobra.Command {
	rollout := rolloutFlags{}
	var promote, abort bool
	cmd := &cobra.Command{
		Use: "rollout NAME", Short: "Show a rollout, change whom it reaches, or end it", Args: args(cobra.ExactArgs(1)),
		Long: `Changes who is served the version that is being rolled out; a higher percentage only adds to them.
--promote serves it to everybody, --abort to nobody. Without a flag the rollout is shown.`,
		Example: "  $ flotilla config rollout limits --percent 50\n  $ flotilla config rollout limits --promote",
	}
	f := cmd.Flags()
	rollout.bind(f)
	f.BoolVar(&promote, "promote", false, "serve the version to everybody")
	f.BoolVar(&abort, "abort", false, "serve it to nobody any more")
	cmd.MarkFlagsMutuallyExclusive("promote", "abort", "percent")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		_, info, err := ns.Configs.Get(ctx, args[0], 0)
		if info == nil || info.Newest == 0 {
			return err
		}
		if info.Rollout == nil {
			return notFound("no version of %q is being rolled out", args[0])
		}
		version := info.Rollout.Version
		switch {
		case promote:
			return ns.Configs.Promote(ctx, args[0], version)
		case abort:
			return ns.Configs.Abort(ctx, args[0], version)
		case rollout.given(cmd):
			return ns.Configs.SetRollout(ctx, args[0], *rollout.over(cmd, *info.Rollout))
		}
		return say(env.Out, rolloutText(info.Rollout))
	})
}

func newConfigWatchCommand(env *Env) *cobra.Command {
	serve := &flotilla.ServeOptions{}
	var count int
	cmd := &cobra.Command{
		Use: "watch NAME", Short: "Print a document, and each version that is served from then on", Args: args(cobra.ExactArgs(1)),
		Example: "  $ flotilla config watch limits -o json",
	}
	output := bindOutput(cmd)
	f := cmd.Flags()
	f.StringVar(&serve.Subject, "subject", "", "as whom to ask, which rollouts by percentage go by")
	f.StringToStringVar(&serve.Labels, "label", nil, "with which labels, as name=value")
	f.IntVar(&count, "count", 0, "end after so many versions; 0 is never")
	return lastingCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, _ *interruptions) error {
		return follow(ctx, ns.Configs.Observe(ctx, args[:1], serve), uint64(count), func(served map[string]*flotilla.ConfigVersion) error {
			version := served[args[0]]
			if version == nil {
				tellf(env.Err, "flotilla: there is no configuration document %q\n", args[0])
				return nil
			}
			return printVersion(env, output.json(), version)
		})
	})
}

func newConfigDeleteCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "delete NAME", Short: "Remove a document with all its versions", Args: args(cobra.ExactArgs(1)),
		Long:    "Removes a document with all its versions. On a terminal it asks first, unless --yes is given.",
		Example: "  $ flotilla config delete limits",
	}
	yes := bindYes(cmd)
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if err := sure(ctx, env, *yes, fmt.Sprintf("the document %q with all its versions", args[0])); err != nil {
			return err
		}
		deleted, err := ns.Configs.Delete(ctx, args[0])
		if err == nil && !deleted {
			err = notFound("there is no configuration document %q", args[0])
		}
		return err
	})
}
