package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/config/document"
)

// readFile reads a file as it is.
func readFile(path string) ([]byte, error) { return os.ReadFile(path) }

func newConfigEditCommand(env *Env) *cobra.Command {
	publish := &flotilla.PublishOptions{}
	var yes bool
	cmd := &cobra.Command{
		Use: "edit NAME", Short: "Edit a document, and publish it", Args: args(cobra.ExactArgs(1)),
		Long: `Opens the document in $VISUAL or $EDITOR, prints what was changed, asks, and publishes it. It is not
published if somebody else has published a version meanwhile. What is not published stays in a
file, whose name is printed. A version that is being rolled out is edited with --replaces-rollout: the
new one reaches the same callers.`,
		Example: "  $ flotilla config edit limits --comment 'more for the sale'",
	}
	f := cmd.Flags()
	f.StringVarP(&publish.Comment, "comment", "m", "", "why, for those who read the history")
	f.StringVar(&publish.ContentType, "type", "", "what a new document is (yaml)")
	f.Uint64Var(&publish.ReplacesRollout, "replaces-rollout", 0, "edit this version, which is being rolled out")
	f.BoolVarP(&yes, "yes", "y", false, "publish without asking")
	config.OnCommandLine(f, "yes")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		e := &configEdit{env: env, configs: ns.Configs, name: args[0], opts: publish, yes: yes, questions: newQuestions(env)}
		return e.run(ctx)
	})
}

// A configEdit is one call of `flotilla config edit`.
type configEdit struct {
	env     *Env
	configs *flotilla.Configs
	name    string
	opts    *flotilla.PublishOptions
	yes     bool

	questions *questions
}

func (e *configEdit) run(ctx context.Context) error {
	if editorOf(e.env) == "" && !isTerminal(e.env) {
		return usageError{errors.New("there is no terminal for an editor: publish a file with 'flotilla config publish', or name a program in EDITOR that edits by itself")}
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
			return fmt.Errorf("version %d is being rolled out: end that first with `flotilla config rollout`, or edit that version with --replaces-rollout %d", r.Version, r.Version)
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
		after, err := readFile(file.Name())
		if err != nil {
			return err
		}
		if bytes.Equal(before, after) {
			tell(e.env.Err, "flotilla: nothing was changed")
			return os.Remove(file.Name())
		}
		if err := printDiff(e.env, document.Diff(plain(from), before, plain(e.name), after)); err != nil {
			return err
		}
		warnAbout(e.env, e.opts.ContentType, after)
		if !e.yes && !e.questions.yes(ctx, "Publish it?", true) {
			tell(e.env.Err, "flotilla: nothing was published; the document is in", file.Name())
			return nil
		}
		version, err := e.publish(ctx, after)
		if err == nil {
			tellf(e.env.Err, "flotilla: published version %d\n", version)
			return os.Remove(file.Name())
		}
		if tell(e.env.Err, "flotilla:", describe(err)); !errors.Is(err, flotilla.ErrInvalid) || !isTerminal(e.env) || !e.questions.yes(ctx, "Edit it again?", true) {
			tell(e.env.Err, "flotilla: the document is in", file.Name())
			return err
		}
	}
}

// publish names the audience of a rollout explicitly, because older servers do not keep it. It reads the audience again, because it may
// have changed while the editor was open.
func (e *configEdit) publish(ctx context.Context, body []byte) (uint64, error) {
	if e.opts.ReplacesRollout != 0 {
		_, info, err := e.configs.Get(ctx, e.name, 0)
		if info == nil {
			return 0, err
		}
		e.opts.Rollout = info.Rollout
	}
	return e.configs.Publish(ctx, e.name, body, e.opts)
}

// editorOf is the editor that the person has chosen, "" if none.
func editorOf(env *Env) string {
	visual, _ := env.LookupEnv("VISUAL")
	editor, _ := env.LookupEnv("EDITOR")
	return cmp.Or(visual, editor)
}

// openEditor returns once the person's editor has ended.
func openEditor(ctx context.Context, env *Env, file string) error {
	command := exec.CommandContext(ctx, "sh", "-c", cmp.Or(editorOf(env), "vi")+` "$1"`, "sh", file) //nolint:gosec // it is what the user wants
	command.Stdin, command.Stdout, command.Stderr = env.In, env.Out, env.Err
	if err := command.Run(); err != nil {
		return fmt.Errorf("the editor has failed, and nothing was published; the document is in %s: %w", file, err)
	}
	return nil
}
