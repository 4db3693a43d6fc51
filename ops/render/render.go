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

// The defaults of commands that apply changes.
const (
	QuietDefault    = time.Second
	DelayMaxDefault = 10 * time.Second
	TimeoutDefault  = 30 * time.Second
)

// filesMax is how many files one Renderer keeps.
const filesMax = 100

// A File is one that a template is written to.
type File struct {
	// Template and Path are the paths of both.
	Template, Path string
	// Check is a command for sh that accepts or refuses the new file, whose path takes the place of Placeholder. Default none.
	Check string
	// Reload follows each change. Files with the same one share it.
	Reload Reload
	// Mode has its permissions. Default those that it has, or 0644 less the umask.
	Mode fs.FileMode
	// AllowEmpty accepts an output that is empty or white space.
	AllowEmpty bool
}

// Config says what a Renderer writes.
type Config struct {
	Files []File
	// Serve says as whom documents are read, for rollouts.
	Serve flotilla.ServeOptions
	// Quiet is for how long nothing must change before files are written, and DelayMax how long a change waits at most.
	Quiet, DelayMax time.Duration
	// Timeout is how long a check or a reload may take. Default TimeoutDefault.
	Timeout time.Duration
	// LookupEnv is what templates see of the environment. Default nothing.
	LookupEnv func(string) (string, bool)
	// Output gets what reloads print. Default nobody.
	Output io.Writer
	// Report gets a line for each file that is written, each reload, and each new problem. Default nobody.
	Report func(line string)
}

// WithDefaults fills in what is not set.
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

// Validate reports all that is wrong with the settings. It does not look at files.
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

// ValidateTimes checks the times of a Timer and of commands.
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

// A Renderer writes files from templates. Call one of Run, Once and Preview, one time.
type Renderer struct {
	cfg     Config
	source  *source
	files   []*file
	keepers []*keeper
}

// New reads the templates, and reports all that are wrong.
func New(cfg Config, ns *flotilla.Namespace) (*Renderer, error) {
	return newRenderer(cfg, followIn(ns, &cfg.Serve))
}

func newRenderer(cfg Config, follow follower) (*Renderer, error) {
	r := &Renderer{cfg: cfg.WithDefaults(), source: &source{follow: follow, entries: make(map[dependency]*entry)}}
	errs := []error{r.cfg.Validate()}
	for _, f := range cfg.Files {
		parsed, err := loadTemplate(f.Template)
		k := r.keeperFor(f.Reload)
		added := &file{File: f, template: parsed, reader: r.source.newReader(k.changed)}
		k.files, r.files, errs = append(k.files, added), append(r.files, added), append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return r, nil
}

// keeperFor returns the keeper of the files with a reload. A file without one has its own, so that it waits for no other.
func (r *Renderer) keeperFor(reload Reload) *keeper {
	if i := slices.IndexFunc(r.keepers, func(k *keeper) bool { return k.reload == reload && k.reloads() }); i >= 0 {
		return r.keepers[i]
	}
	k := &keeper{cfg: &r.cfg, reload: reload, changed: make(chan struct{}, 1), reread: make(chan struct{}, 1)}
	r.keepers = append(r.keepers, k)
	return k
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

// Run keeps the files current until the context ends, and returns nil then. It fails only if the API key or the namespace is unknown.
func (r *Renderer) Run(ctx context.Context) error {
	return r.following(ctx, func(ctx context.Context) error {
		var running sync.WaitGroup
		for _, k := range r.keepers {
			running.Go(func() { k.run(ctx) })
		}
		running.Wait()
		return nil
	})
}

// Reread has Run read the templates again, and write the files that differ. Any goroutine may call it.
func (r *Renderer) Reread() {
	for _, k := range r.keepers {
		select {
		case k.reread <- struct{}{}:
		default:
		}
	}
}

// Once writes the files one time, and returns the errors of those that it could not. It tries again for as long as wait.
func (r *Renderer) Once(ctx context.Context, wait time.Duration) error {
	return r.following(ctx, func(ctx context.Context) error {
		var running sync.WaitGroup
		errs := make([]error, len(r.keepers))
		for i, k := range r.keepers {
			running.Go(func() { errs[i] = k.once(ctx, wait) })
		}
		running.Wait()
		return errors.Join(errs...)
	})
}

// Preview passes the output of each template to show. It writes no file, and runs no command.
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

// following calls do, and stops following all dependencies after it.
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
