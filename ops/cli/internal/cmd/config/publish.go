package config

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/procedures/config/document"
)

type publishOptions struct {
	flotilla.PublishOptions
	env        *term.Env
	rollout    rolloutFlags
	wait       waitFlags
	expect     uint64
	schemaFile string
	noSchema   bool
	body       []byte
}

func newPublishCommand(env *term.Env) *cobra.Command {
	o := &publishOptions{env: env}
	cmd := &cobra.Command{
		Use: "publish NAME FILE", Short: "Publish a new version of a document",
		Long: `Publishes FILE as a new version of a document, and prints the version number. Use "-" to read stdin.
The content type comes from --type or the file extension, and defaults to JSON.

With --replaces-rollout, the new version keeps that rollout's percentage and labels. --percent and
--label override them individually, and --promote serves the version to all clients.` + waitHelp,
		Example: `  $ flotilla config publish limits limits.yaml --comment 'raise limits for the sale'
  $ flotilla config publish limits limits.yaml --schema limits.schema.json
  $ flotilla config publish limits limits.yaml --percent 10 --wait --abort-at 5`,
		PreRunE: o.parse,
	}
	f := cmd.Flags()
	f.StringVar(&o.ContentType, "type", "", "document type: json, yaml, toml, or a content type such as text/plain")
	f.StringVarP(&o.Comment, "comment", "m", "", "comment to record in the history")
	f.Uint64Var(&o.expect, "expect", 0, "publish only if this is the latest version; 0 requires that the document does not exist")
	f.StringVar(&o.schemaFile, "schema", "", "file with a JSON Schema that this version and all later ones must satisfy")
	f.BoolVar(&o.noSchema, "no-schema", false, "remove the document's schema")
	bindReplacing(f, &o.PublishOptions)
	o.rollout.bind(f)
	o.wait.bind(f)
	cmd.MarkFlagsMutuallyExclusive("schema", "no-schema")
	cmd.MarkFlagsMutuallyExclusive("promote", "percent")
	cmd.MarkFlagsMutuallyExclusive("promote", "label", "no-labels")
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *publishOptions) parse(cmd *cobra.Command, args []string) (err error) {
	if o.body, err = o.env.ReadFile(args[1], "document"); err != nil {
		return exit.Usage(err)
	}
	o.ContentType = cmp.Or(o.ContentType, typeOfFile(args[1]))
	if cmd.Flags().Changed("expect") {
		o.Expected = &o.expect
	}
	if o.schemaFile != "" {
		schema, err := textfile.Read(o.schemaFile)
		if err != nil {
			return exit.Usagef("--schema: %w", err)
		}
		if len(bytes.TrimSpace(schema)) == 0 {
			return exit.Usagef("--schema: %s is empty: use --no-schema to remove the document's schema", o.schemaFile)
		}
		o.Schema = new(string(schema))
	}
	if o.noSchema {
		o.Schema = new("")
	}
	return nil
}

func (o *publishOptions) run(ctx context.Context, ns *flotilla.Namespace, args []string) (err error) {
	if o.Rollout, err = o.rollout.replacing(ctx, ns.Configs, args[0], o.ReplacesRollout); err != nil {
		return err
	}
	if err := o.wait.prepare(ctx, ns.Configs, args[0], rollsOut(&o.PublishOptions)); err != nil {
		return err
	}
	version, err := ns.Configs.Publish(ctx, args[0], o.body, &o.PublishOptions)
	if err != nil {
		return err
	}
	err = printPublished(o.env, version, &o.PublishOptions)
	if warnAbout(o.env, o.ContentType, o.body); err != nil {
		return err
	}
	return o.wait.await(ctx, o.env, ns.Configs, args[0], version)
}

// rollsOut reports whether a new version will be in a rollout.
func rollsOut(opts *flotilla.PublishOptions) bool {
	return opts.Rollout != nil || opts.ReplacesRollout != 0 && !opts.Promote
}

func bindReplacing(f *pflag.FlagSet, publish *flotilla.PublishOptions) {
	f.Uint64Var(&publish.ReplacesRollout, "replaces-rollout", 0, "replace this version in its ongoing rollout, for the same clients")
	f.BoolVar(&publish.Promote, "promote", false, "with --replaces-rollout: serve the new version to all clients, and end the rollout")
	config.OnCommandLine(f, "promote")
}

// warnAbout prints the warnings about a document.
func warnAbout(env *term.Env, contentType string, body []byte) {
	contentType, _ = document.TypeOf(contentType) // the server rejects an invalid type
	for _, warning := range document.Warnings(contentType, body) {
		env.Note("warning:", warning)
	}
}

// typeOfFile returns the content type for a file's extension, or "" if it has no extension.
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

type rollbackOptions struct {
	env             *term.Env
	publish         flotilla.PublishOptions
	version, expect uint64
	flags           *pflag.FlagSet
	wait            waitFlags
}

func newRollbackCommand(env *term.Env) *cobra.Command {
	o := &rollbackOptions{env: env}
	cmd := &cobra.Command{
		Use: "rollback NAME [VERSION]", Short: "Roll back to an earlier version",
		Long: `Republishes an earlier version as a new version, and prints its number. The default is the
previously served version. If the current version is itself a rollback, the default is the version
before the one it restored. A second rollback therefore goes further back instead of undoing the
first.` + waitHelp,
		Example: "  $ flotilla config rollback limits 3 --comment 'too many'",
		PreRunE: cmdline.Arg(1, &o.version, parseVersion),
	}
	cmd.Flags().StringVarP(&o.publish.Comment, "comment", "m", "", "comment to record in the history")
	cmd.Flags().Uint64Var(&o.expect, "expect", 0, "roll back only if this is the latest version")
	config.OnCommandLine(cmd.Flags(), "expect")
	bindReplacing(cmd.Flags(), &o.publish)
	o.flags = cmd.Flags()
	o.wait.bind(o.flags)
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *rollbackOptions) run(ctx context.Context, ns *flotilla.Namespace, args []string) error {
	if err := o.wait.prepare(ctx, ns.Configs, args[0], rollsOut(&o.publish)); err != nil {
		return err
	}
	if o.version == 0 {
		_, info, err := ns.Configs.Get(ctx, args[0], 0)
		if err != nil {
			return err
		}
		if o.version, err = formerVersion(ctx, ns.Configs, args[0], info); err != nil {
			return err
		}
		o.publish.Expected = &info.Newest
	}
	if o.flags.Changed("expect") {
		o.publish.Expected = &o.expect
	}
	version, err := ns.Configs.Rollback(ctx, args[0], o.version, &o.publish)
	if err != nil {
		return err
	}
	if err := printPublished(o.env, version, &o.publish); err != nil {
		return err
	}
	return o.wait.await(ctx, o.env, ns.Configs, args[0], version)
}

// formerVersion returns the default target of a rollback. It skips versions that earlier rollbacks replaced.
func formerVersion(ctx context.Context, c *flotilla.Configs, name string, info *flotilla.ConfigInfo) (uint64, error) {
	repeated := info.Current
history:
	for v, err := range c.History(ctx, name) { // newest first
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
	return 0, errors.New("no other version was served before: specify a version from `flotilla config history`")
}

func newEditCommand(env *term.Env) *cobra.Command {
	e := &configEdit{env: env, opts: &flotilla.PublishOptions{}}
	cmd := &cobra.Command{
		Use: "edit NAME", Short: "Edit and publish a document",
		Long: `Opens the document in $VISUAL or $EDITOR, shows the changes, and publishes them after confirmation.
It fails if another version was published in the meantime. Unpublished changes are kept in a file,
whose name is printed. Use --replaces-rollout to edit a version that is being rolled out. The new
version is served to the same clients.`,
		Example: "  $ flotilla config edit limits --comment 'raise limits for the sale'",
	}
	f := cmd.Flags()
	f.StringVarP(&e.opts.Comment, "comment", "m", "", "comment to record in the history")
	f.StringVar(&e.opts.ContentType, "type", "", "type of a new document (default yaml)")
	f.Uint64Var(&e.opts.ReplacesRollout, "replaces-rollout", 0, "edit this version, which is being rolled out")
	f.BoolVarP(&e.yes, "yes", "y", false, "skip the confirmation prompt")
	config.OnCommandLine(f, "yes")
	return api.NamespaceCommand(env, cmd, e.run)
}

// configEdit holds the state of `config edit`.
type configEdit struct {
	env     *term.Env
	configs *flotilla.Configs
	name    string
	opts    *flotilla.PublishOptions
	yes     bool
}

func (e *configEdit) run(ctx context.Context, ns *flotilla.Namespace, args []string) error {
	e.configs, e.name = ns.Configs, args[0]
	if editorOf(e.env) == "" && !e.env.CanPrompt() {
		return exit.Usagef("cannot open an editor without a terminal: use 'flotilla config publish', or set EDITOR to a non-interactive program")
	}
	present, info, err := e.configs.Get(ctx, e.name, e.opts.ReplacesRollout)
	if err != nil && !errors.Is(err, flotilla.ErrConfigNotFound) {
		return err
	}
	var before []byte
	e.opts.Expected = new(uint64(0))
	if info != nil {
		e.opts.Expected = &info.Newest
		if r := info.Rollout; r != nil && r.Version != e.opts.ReplacesRollout {
			return fmt.Errorf("version %d is being rolled out: end the rollout with `flotilla config rollout`, or edit that version with --replaces-rollout %d", r.Version, r.Version)
		}
	}
	from := e.name
	if e.opts.ContentType = cmp.Or(e.opts.ContentType, "yaml"); present != nil {
		before, e.opts.ContentType = present.Body, present.ContentType
		from = fmt.Sprintf("%s version %d", e.name, present.Version)
	}
	file, err := os.CreateTemp("", "flotilla-config-*"+extensionOf(e.opts.ContentType))
	if err != nil {
		return err
	}
	_, err = file.Write(before)
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	for {
		if err := openEditor(ctx, e.env, file.Name()); err != nil {
			return err
		}
		after, err := os.ReadFile(file.Name())
		if err != nil {
			return err
		}
		if bytes.Equal(before, after) {
			e.env.Note("nothing was changed")
			return os.Remove(file.Name())
		}
		if err := printDiff(e.env, document.Diff(term.EscapeLine(from), before, term.EscapeLine(e.name), after)); err != nil {
			return err
		}
		warnAbout(e.env, e.opts.ContentType, after)
		if !e.yes && !e.env.Confirm(ctx, "Publish it?", true) {
			return fmt.Errorf("nothing was published; the document is in %s", file.Name())
		}
		version, err := e.configs.Publish(ctx, e.name, after, e.opts)
		if err == nil {
			e.env.Notef("published version %d", version)
			return os.Remove(file.Name())
		}
		if e.env.Note(exit.Describe(err)); !errors.Is(err, flotilla.ErrInvalid) || !e.env.CanPrompt() || !e.env.Confirm(ctx, "Edit it again?", true) {
			e.env.Note("the document is in", file.Name())
			return err
		}
	}
}

// editorOf returns the user's editor, or "" if none is set.
func editorOf(env *term.Env) string {
	visual, _ := env.LookupEnv("VISUAL")
	editor, _ := env.LookupEnv("EDITOR")
	return cmp.Or(visual, editor)
}

// openEditor runs the editor, and waits for it to exit.
func openEditor(ctx context.Context, env *term.Env, file string) error {
	command := exec.CommandContext(ctx, "sh", "-c", cmp.Or(editorOf(env), "vi")+` "$1"`, "sh", file) //nolint:gosec // the user chooses the command
	command.Stdin, command.Stdout, command.Stderr = env.In, env.Out, env.Err
	if err := command.Run(); err != nil {
		return fmt.Errorf("the editor failed, so nothing was published; the document is in %s: %w", file, err)
	}
	return nil
}
