// Package template implements `flotilla template`, which keeps files rendered from templates up to date.
package template

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/flotillakv/flotilla/internal/textfile"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clients/render"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// templateOptions holds the flags of `template`.
type templateOptions struct {
	ChangeFlags
	// all holds the flags that apply to every file.
	all          templateEntry
	list         string
	once, dryRun bool
	wait         time.Duration
	files        []render.File
}

// NewCommand returns `flotilla template`.
func NewCommand(env *term.Env) *cobra.Command {
	opts := &templateOptions{all: templateEntry{AllowEmpty: new(bool)}}
	cmd := &cobra.Command{
		Use: "template [TEMPLATE:FILE]...", Short: "Render files from keys, documents and services, and keep them updated",
		Long: `Renders each FILE from a Go template, and renders it again whenever the data it uses changes:

  {{key "motd"}}  {{(config "limits").orders_max}}  {{range service "orders"}}{{.HostPort}} {{end}}

A new file is checked, replaces the old one atomically, and triggers one reload. The old file is
kept if data is missing, or if the template, check or reload fails. SIGHUP rereads the templates.
See docs/use/templates.md for the functions.`,
		Example: `  $ flotilla template --dry-run haproxy.cfg.tmpl
  $ flotilla template haproxy.cfg.tmpl:haproxy.cfg --check 'haproxy -c -f {}' --signal USR2 --pid-file haproxy.pid
  $ flotilla template orders.tmpl:/etc/nginx/conf.d/orders.conf --reload 'nginx -t && nginx -s reload'
  $ flotilla template --templates templates.yaml --once`,
		PreRunE: func(_ *cobra.Command, args []string) error { return exit.Usage(opts.readFiles(args)) },
	}
	f := cmd.Flags()
	opts.Bind(f)
	f.StringVar(&opts.all.Check, "check", "", "shell command that validates a new file, whose path replaces {}")
	f.StringVar(&opts.all.Reload, "reload", "", "shell command to run after files change")
	f.StringVar(&opts.all.Signal, "signal", "", "signal to send after files change, such as HUP; requires --pid-file")
	f.StringVar(&opts.all.PIDFile, "pid-file", "", "file with the ID of the process that receives --signal")
	f.StringVar(&opts.all.Mode, "mode", "", "file permissions, such as 0640 (default: unchanged, or 0644 for new files)")
	f.BoolVar(opts.all.AllowEmpty, "allow-empty", false, "write a file even if its template prints nothing")
	f.StringVar(&opts.list, "templates", "", "YAML file that lists templates, each with its own file, check and reload")
	f.BoolVar(&opts.once, "once", false, "write the files, reload, and exit")
	f.DurationVar(&opts.wait, "wait", 0, "with --once: how long to retry if a file cannot be written")
	f.BoolVar(&opts.dryRun, "dry-run", false, "print the rendered files and exit, without writing or running anything")
	config.OnCommandLine(f, "check", "reload", "signal", "pid-file", "mode", "allow-empty", "templates", "once", "wait", "dry-run")
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string, _ *api.OutageLog) error {
		return opts.run(ctx, env, ns)
	})
}

// ChangeFlags holds the flags that `template` and `config run` share.
type ChangeFlags struct {
	serve                    flotilla.ServeOptions
	Quiet, DelayMax, Timeout time.Duration
}

// Bind adds the flags to f.
func (c *ChangeFlags) Bind(f *pflag.FlagSet) {
	f.DurationVar(&c.Quiet, "quiet-time", render.QuietDefault, "apply changes after this long without further changes")
	f.DurationVar(&c.DelayMax, "delay-max", render.DelayMaxDefault, "maximum delay before a change is applied, even if changes continue")
	f.DurationVar(&c.Timeout, "command-timeout", render.TimeoutDefault, "timeout for check and reload commands")
	f.StringVar(&c.serve.Subject, "subject", "", "client identity for percentage rollouts (default: the host name)")
	f.StringToStringVar(&c.serve.Labels, "label", nil, "client labels for rollouts, as name=value")
}

// ServeOptions returns the identity that rollouts use to select a version.
func (c *ChangeFlags) ServeOptions() flotilla.ServeOptions {
	host, _ := os.Hostname() // without a subject, only complete rollouts apply
	return flotilla.ServeOptions{Subject: cmp.Or(c.serve.Subject, host), Labels: c.serve.Labels}
}

// readFiles builds the file list from the arguments and --templates.
func (o *templateOptions) readFiles(args []string) error {
	entries, err := readTemplateList(o.list)
	if err != nil {
		return fmt.Errorf("--templates: %w", err)
	}
	for _, arg := range args {
		template, file, _ := strings.Cut(arg, ":")
		entries = append(entries, templateEntry{Template: template, File: file})
	}
	switch {
	case len(entries) == 0:
		return errors.New("specify TEMPLATE:FILE or --templates")
	case o.wait != 0 && !o.once:
		return errors.New("--wait requires --once; to delay changes, use --quiet-time and --delay-max")
	}
	for _, entry := range entries {
		if entry.Template == "" || entry.File == "" && !o.dryRun {
			return fmt.Errorf("%q needs both a template and a file, as in TEMPLATE:FILE", entry.Template+entry.File)
		}
		file, err := entry.file(&o.all)
		if err != nil {
			return fmt.Errorf("%s: %w", entry.Template, err)
		}
		o.files = append(o.files, file)
	}
	return render.ValidateTimes(o.Quiet, o.DelayMax, o.Timeout)
}

func (o *templateOptions) run(ctx context.Context, env *term.Env, ns *flotilla.Namespace) error {
	renderer, err := render.New(render.Config{
		Files: o.files, Serve: o.ServeOptions(), Quiet: o.Quiet, DelayMax: o.DelayMax, Timeout: o.Timeout,
		LookupEnv: env.LookupEnv, Output: env.Err, Report: func(line string) { env.Note(line) },
	}, ns)
	if err == nil && !o.dryRun {
		err = renderer.CheckPaths()
	}
	switch {
	case err != nil:
		return exit.Usage(err)
	case o.dryRun:
		err = renderer.Preview(ctx, func(f render.File, content []byte) error {
			if len(o.files) > 1 {
				term.Writef(env.Out, "==> %s <==\n", cmp.Or(f.Path, f.Template))
			}
			return output.Value(env, content)
		})
	case o.once:
		err = renderer.Once(ctx, o.wait)
	default:
		return keepRendering(ctx, renderer)
	}
	if err != nil && ctx.Err() != nil {
		return exit.ErrInterrupted
	}
	return err
}

func keepRendering(ctx context.Context, renderer *render.Renderer) error {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	ended := make(chan error, 1)
	go func() { ended <- renderer.Run(ctx) }()
	for {
		select {
		case <-hangups:
			renderer.Reread()
		case err := <-ended:
			return err
		}
	}
}

// A templateEntry is an item of --templates. Omitted fields default to the flags.
type templateEntry struct {
	Template   string `yaml:"template"`
	File       string `yaml:"file"`
	Check      string `yaml:"check"`
	Reload     string `yaml:"reload"`
	Signal     string `yaml:"signal"`
	PIDFile    string `yaml:"pid_file"`
	Mode       string `yaml:"mode"`
	AllowEmpty *bool  `yaml:"allow_empty"`
}

// unknownField matches the YAML library's error for an unknown field.
var unknownField = regexp.MustCompile(`field (\S+) not found in type \S+`)

func readTemplateList(path string) (entries []templateEntry, err error) {
	if path == "" {
		return nil, nil
	}
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	for {
		var more []templateEntry
		if err := decoder.Decode(&more); errors.Is(err, io.EOF) {
			return entries, nil
		} else if err != nil {
			return nil, fmt.Errorf("%s must be a list of items with template, file, check, reload, signal, pid_file, mode and allow_empty: %s",
				path, unknownField.ReplaceAllString(strings.Join(strings.Fields(err.Error()), " "), "$1 is unknown"))
		}
		entries = append(entries, more...)
	}
}

func (e *templateEntry) file(flags *templateEntry) (file render.File, err error) {
	reload := e
	if e.Reload == "" && e.Signal == "" && e.PIDFile == "" {
		reload = flags
	}
	file = render.File{
		Template: e.Template, Path: e.File, Check: cmp.Or(e.Check, flags.Check), AllowEmpty: *cmp.Or(e.AllowEmpty, flags.AllowEmpty),
		Reload: render.Reload{Command: reload.Reload, PIDFile: reload.PIDFile},
	}
	if text := cmp.Or(e.Mode, flags.Mode); text != "" {
		mode, err := strconv.ParseUint(strings.TrimPrefix(text, "0o"), 8, 9)
		if err != nil || mode&0o400 == 0 {
			return file, fmt.Errorf("invalid mode %q: expected permissions that let the owner read, such as 0640", text)
		}
		file.Mode = fs.FileMode(mode)
	}
	if reload.Signal != "" {
		file.Reload.Signal, err = render.ParseSignal(reload.Signal)
	}
	return file, err
}
