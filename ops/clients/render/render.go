package render

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// These are the default timings for the CLI commands that apply changes.
const (
	QuietDefault    = time.Second
	DelayMaxDefault = 10 * time.Second
	TimeoutDefault  = 30 * time.Second
)

// filesMax is the maximum number of files that a Renderer manages.
const filesMax = 100

// A File is the destination of a template.
type File struct {
	// Template is the source path, and Path the destination.
	Template, Path string
	// Check is an optional shell command that validates the new file. Placeholder is replaced by the file's path.
	Check string
	// Reload runs after each change, once for all files that have the same Reload.
	Reload Reload
	// Mode sets the permissions. It defaults to the existing mode, or 0644 less the umask.
	Mode fs.FileMode
	// AllowEmpty accepts an output that is empty or white space.
	AllowEmpty bool
}

// Config configures a Renderer.
type Config struct {
	Files []File
	// Serve identifies this client to the server. During a rollout, the server uses this identity to decide which version of a
	// document the client gets.
	Serve flotilla.ServeOptions
	// Quiet is how long the data must stay unchanged before files are written. DelayMax is the longest time for which further
	// changes can postpone the write.
	Quiet, DelayMax time.Duration
	// Timeout limits each check and reload. It defaults to TimeoutDefault.
	Timeout time.Duration
	// LookupEnv supplies environment variables to templates. By default there are none.
	LookupEnv func(string) (string, bool)
	// Output receives the output of reload commands. It may be nil.
	Output io.Writer
	// Report receives a line for each write, reload and new problem. It may be nil.
	Report func(line string)
}

// WithDefaults fills in unset fields.
func (c Config) WithDefaults() Config {
	c.Timeout = cmp.Or(c.Timeout, TimeoutDefault)
	if c.LookupEnv == nil {
		c.LookupEnv = func(string) (string, bool) { return "", false }
	}
	if c.Report == nil {
		c.Report = func(string) {}
	}
	return c
}

// Validate reports all invalid settings. It does not access files.
func (c Config) Validate() error {
	errs := []error{ValidateTimes(c.Quiet, c.DelayMax, c.Timeout)}
	if len(c.Files) == 0 || len(c.Files) > filesMax {
		errs = append(errs, fmt.Errorf("specify 1 to %d templates", filesMax))
	}
	for _, f := range c.Files {
		if f.Check != "" && !strings.Contains(f.Check, Placeholder) {
			errs = append(errs, fmt.Errorf("%s: the check has no {} for the new file, so it would check the old one; "+
				"to check the installed files, use the reload command, as in 'nginx -t && nginx -s reload'", f.Path))
		}
		if (f.Reload.Signal == 0) != (f.Reload.PIDFile == "") || f.Reload.Signal != 0 && f.Reload.Command != "" {
			errs = append(errs, fmt.Errorf("%s: a reload is either a command, or a signal together with a pid file", f.Path))
		}
	}
	return errors.Join(errs...)
}

// ValidateTimes checks the Timer settings and the command timeout.
func ValidateTimes(quiet, delayMax, timeout time.Duration) error {
	switch {
	case quiet < 0 || timeout <= 0:
		return errors.New("--quiet-time cannot be negative, and --command-timeout must be positive")
	case delayMax < quiet:
		return fmt.Errorf("--delay-max (%v) cannot be shorter than --quiet-time (%v)", delayMax, quiet)
	default:
		return nil
	}
}

// A Renderer writes files from templates. It supports a single call of Run, Once or Preview.
type Renderer struct {
	cfg      Config
	source   *source
	files    []*file
	updaters []*updater
}

// New parses the templates, and reports all errors.
func New(cfg Config, ns *flotilla.Namespace) (*Renderer, error) {
	return newRenderer(cfg, followIn(ns, &cfg.Serve))
}

func newRenderer(cfg Config, follow follower) (*Renderer, error) {
	r := &Renderer{cfg: cfg.WithDefaults(), source: &source{follow: follow, entries: make(map[dependency]*entry)}}
	errs := []error{r.cfg.Validate()}
	for _, f := range cfg.Files {
		parsed, err := loadTemplate(f.Template)
		u := r.updaterFor(f.Reload)
		added := &file{File: f, template: parsed, reader: r.source.newReader(u.changed)}
		u.files, r.files, errs = append(u.files, added), append(r.files, added), append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return r, nil
}

// updaterFor returns the updater that handles all files with the given reload action. A file without a reload action gets an
// updater of its own, so that it never waits for other files.
func (r *Renderer) updaterFor(reload Reload) *updater {
	if i := slices.IndexFunc(r.updaters, func(u *updater) bool { return u.reload == reload && u.reloads() }); i >= 0 {
		return r.updaters[i]
	}
	u := &updater{cfg: &r.cfg, reload: reload, changed: make(chan struct{}, 1), reread: make(chan struct{}, 1)}
	r.updaters = append(r.updaters, u)
	return u
}

// CheckPaths reports the files that cannot be written, such as those without a directory. Call it before Run or Once.
func (r *Renderer) CheckPaths() error {
	var errs []error
	taken := make(map[string]bool)
	for _, f := range r.files {
		path, err := resolve(f.Path)
		switch {
		case err != nil:
			errs = append(errs, err)
		case taken[path]:
			errs = append(errs, fmt.Errorf("two templates are written to %s", f.Path))
		case slices.ContainsFunc(r.files, func(other *file) bool { return sameFile(other.Template, path) }):
			errs = append(errs, fmt.Errorf("%s is a template, and would be overwritten", f.Path))
		}
		taken[path] = true
	}
	return errors.Join(errs...)
}

func sameFile(a, b string) bool {
	first, errFirst := os.Stat(a)
	second, errSecond := os.Stat(b)
	return errFirst == nil && errSecond == nil && os.SameFile(first, second)
}

// Run keeps the files up to date until ctx is done, and then returns nil. It returns early, with an error, only if the API key or
// the namespace is unknown.
func (r *Renderer) Run(ctx context.Context) error {
	return r.following(ctx, func(ctx context.Context) error {
		var running sync.WaitGroup
		for _, u := range r.updaters {
			running.Go(func() { u.run(ctx) })
		}
		running.Wait()
		return nil
	})
}

// Reread makes Run reread the templates and write the changed files. It is safe for concurrent use.
func (r *Renderer) Reread() {
	for _, u := range r.updaters {
		select {
		case u.reread <- struct{}{}:
		default:
		}
	}
}

// Once writes the files once. After a failure, it keeps retrying for at most the given duration, and then returns the errors that
// remain.
func (r *Renderer) Once(ctx context.Context, wait time.Duration) error {
	return r.following(ctx, func(ctx context.Context) error {
		var running sync.WaitGroup
		errs := make([]error, len(r.updaters))
		for i, u := range r.updaters {
			running.Go(func() { errs[i] = u.once(ctx, wait) })
		}
		running.Wait()
		return errors.Join(errs...)
	})
}

// Preview passes the output of each template to the given callback. It writes no file, and runs no command.
func (r *Renderer) Preview(ctx context.Context, show func(f File, content []byte) error) error {
	return r.following(ctx, func(ctx context.Context) error {
		var errs []error
		for _, f := range r.files {
			content, _, err := f.render(ctx, &r.cfg)
			if err == nil {
				err = show(f.File, content)
			}
			errs = append(errs, err)
		}
		return errors.Join(errs...)
	})
}

// following calls the given function, and stops all watches when it returns. If a watch fails fatally in the meantime, the
// function's context is canceled, and that error is returned.
func (r *Renderer) following(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var fatal error
	var once sync.Once
	r.source.giveUp = func(err error) {
		once.Do(func() { fatal = err })
		cancel()
	}
	err := do(ctx)
	cancel()
	r.source.followers.Wait()
	return cmp.Or(fatal, err)
}
