package render

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// dueSuffix ends the name of the mark that says that a file's reload is due (W3).
const dueSuffix = ".flotilla-reload"

// A keeper keeps the files current that share a reload. One goroutine uses it.
type keeper struct {
	cfg    *Config
	reload Reload
	files  []*file
	// changed and reread hold a token when data has changed, and when the templates are to be read again.
	changed, reread chan struct{}
	// reported are the problems of the last round, which are not reported again while they last.
	reported []string
}

// A file is a File with its state.
type file struct {
	File

	template *template
	reader   *reader
	// instances are those that it lists, by service.
	instances map[string][]any
}

// A round is one attempt to bring a keeper's files up to date.
type round struct {
	replaced []replacement
	// due are the files whose reload is due, with their marks.
	due, marks []string
	errs       []error
	warnings   []string
	// retry says that an error may pass although no data changes.
	retry bool
}

// A replacement is what it takes to undo the replacement of a file.
type replacement struct {
	file *file
	path string
	// former is a copy of the replaced file; nil if the file is new or has no reload.
	former    *Staged
	instances map[string][]any
}

func (k *keeper) reloads() bool { return k.reload != Reload{} }

func (k *keeper) run(ctx context.Context) {
	k.removeAbandoned()
	timer := NewTimer(k.cfg.Quiet, k.cfg.DelayMax)
	for ctx.Err() == nil {
		r := k.update(ctx)
		if ctx.Err() == nil {
			k.reportProblems(r)
		}
		timer.Done(r.retry)
		k.await(ctx, timer, nil)
	}
}

func (k *keeper) once(ctx context.Context, wait time.Duration) error {
	k.removeAbandoned()
	timer := NewTimer(k.cfg.Quiet, k.cfg.DelayMax)
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		r := k.update(ctx)
		if len(r.errs) == 0 || waiting.Err() != nil {
			return errors.Join(r.errs...)
		}
		k.reportProblems(r)
		timer.Done(r.retry)
		k.await(ctx, timer, waiting.Done())
	}
}

func (k *keeper) removeAbandoned() {
	for _, f := range k.files {
		if path, err := resolve(f.Path); err == nil {
			removeAbandoned(path)
		}
	}
}

// await returns when it is time for the next round.
func (k *keeper) await(ctx context.Context, timer *Timer, end <-chan struct{}) {
	for {
		select {
		case <-k.changed:
			timer.Changed()
			continue
		case <-k.reread:
			k.rereadTemplates()
		case <-timer.C:
		case <-end:
		case <-ctx.Done():
		}
		return
	}
}

func (k *keeper) rereadTemplates() {
	for _, f := range k.files {
		parsed, err := loadTemplate(f.Template)
		if err != nil {
			k.cfg.Report(fmt.Sprintf("%s keeps its previous template: %v", f.Path, err))
			continue
		}
		f.template = parsed
	}
}

// update writes the files that differ, and reloads once for all of them. A file that fails does not hold back the others.
func (k *keeper) update(ctx context.Context) *round {
	r := &round{}
	defer func() {
		for _, done := range r.replaced {
			done.discard()
		}
	}()
	for _, f := range k.files {
		if err := k.updateFile(ctx, f, r); err != nil {
			r.errs = append(r.errs, fmt.Errorf("%s was not written: %w", f.Path, err))
		}
	}
	if len(r.due) == 0 {
		return r
	}
	// A reload is not cut off when this process is asked to end: the program might be left half way.
	if err := k.reload.run(context.WithoutCancel(ctx), k.cfg.Output, k.cfg.Timeout); err != nil {
		r.retry = true
		k.undo(r, err)
		return r
	}
	for _, mark := range r.marks {
		_ = os.Remove(mark) // one that stays costs a reload
	}
	k.cfg.Report("reloaded for " + strings.Join(r.due, ", "))
	return r
}

func (k *keeper) updateFile(ctx context.Context, f *file, r *round) error {
	content, read, failed := f.render(ctx, k.cfg)
	path, err := resolve(f.Path)
	if err != nil {
		r.retry = true
		return err
	}
	if failed == nil {
		for _, name := range read.vanished {
			r.warnings = append(r.warnings, fmt.Sprintf("%s keeps the last instances of the service %q, because none is healthy", f.Path, name))
		}
		if failed = k.write(ctx, f, path, content, r); failed == nil {
			f.instances = read.instances
		} else {
			r.retry = true
		}
	}
	mark := beside(path, dueSuffix)
	if _, err := os.Lstat(mark); err == nil && k.reloads() && failed == nil {
		r.due, r.marks = append(r.due, f.Path), append(r.marks, mark)
	}
	return failed
}

// render runs the file's template.
func (f *file) render(ctx context.Context, cfg *Config) ([]byte, *data, error) {
	read := &data{
		ask:       func(d dependency) (any, error) { return f.reader.ask(ctx, d) },
		lookupEnv: cfg.LookupEnv, former: f.instances, instances: make(map[string][]any),
	}
	content, err := f.template.execute(ctx, read)
	f.reader.finish(err == nil)
	if err == nil && !f.AllowEmpty && len(bytes.TrimSpace(content)) == 0 {
		err = fmt.Errorf("%s produced no output; use --allow-empty to allow that", f.Template)
	}
	return content, read, err
}

// write checks the new content and replaces the file with it, unless the file has it already.
func (k *keeper) write(ctx context.Context, f *file, path string, content []byte, r *round) error {
	old, existed, err := readOld(path)
	if err != nil {
		return err
	}
	if existed && bytes.Equal(old, content) {
		if info, err := os.Stat(path); err == nil && f.Mode != 0 && info.Mode()&modeBits != f.Mode {
			return os.Chmod(path, f.Mode)
		}
		return nil
	}
	staged, err := Stage(path, content, f.Mode)
	if err != nil {
		return err
	}
	defer staged.Discard()
	if f.Check != "" {
		if err := Check(ctx, f.Check, staged.Path, nil, k.cfg.Timeout); err != nil {
			return err
		}
	}
	done := replacement{file: f, path: path, instances: f.instances}
	if k.reloads() && existed { // copied now, because a full disk may be why the reload fails
		if done.former, err = stage(path, formerSuffix, old, 0); err != nil {
			return err
		}
	}
	if k.reloads() { // Commit syncs the directory, and the mark with it
		err = mark(beside(path, dueSuffix))
	}
	if err == nil {
		err = staged.Commit()
	}
	if err != nil {
		done.discard()
		return err
	}
	r.replaced = append(r.replaced, done)
	k.cfg.Report("wrote " + f.Path)
	return nil
}

// mark creates an empty file, unless there is one.
func mark(path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return file.Close()
}

// undo puts the former files back after a reload has failed, so that the program can still start. The marks stay: nobody
// knows which version the program has read.
func (k *keeper) undo(r *round, failure error) {
	for _, name := range r.due {
		state := "was not reloaded"
		i := slices.IndexFunc(r.replaced, func(done replacement) bool { return done.file.Path == name })
		if i >= 0 && !errors.Is(failure, errNotRunning) { // a program that starts later should find the new file
			state = r.replaced[i].undo()
		}
		r.errs = append(r.errs, fmt.Errorf("%s %s: %w", name, state, failure))
	}
}

// undo reverts the replacement, and returns the state of the file in words.
func (done *replacement) undo() (state string) {
	var err error
	switch {
	case done.former != nil:
		state, err = "was rolled back", done.former.Commit()
	case done.file.Check != "": // the program may be waiting for its first file
		return "was not reloaded"
	default:
		state, err = "was removed, because it is new and has no check", os.Remove(done.path)
	}
	if err != nil {
		return fmt.Sprintf("could not be rolled back (%v)", err)
	}
	done.file.instances = done.instances
	return state
}

// discard removes the copy of the replaced file.
func (done *replacement) discard() {
	if done.former != nil {
		done.former.Discard()
	}
}

// reportProblems reports those that are new, and when all are over.
func (k *keeper) reportProblems(r *round) {
	problems := r.warnings
	for _, err := range r.errs {
		problems = append(problems, strings.ReplaceAll(err.Error(), ": flotilla: ", ": "))
	}
	for _, problem := range problems {
		if !slices.Contains(k.reported, problem) {
			k.cfg.Report(problem)
		}
	}
	if len(problems) == 0 && len(k.reported) > 0 {
		for _, f := range k.files {
			k.cfg.Report(f.Path + " is up to date")
		}
	}
	k.reported = problems
}
