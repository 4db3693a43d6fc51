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

// dueSuffix is the suffix of the marker file for a pending reload (W3).
const dueSuffix = ".flotilla-reload"

// An updater updates the files that share a reload action. It is not safe for concurrent use.
type updater struct {
	cfg    *Config
	reload Reload
	files  []*file
	// changed is signaled when the data of a template changes. reread is signaled when the template files should be read
	// again.
	changed, reread chan struct{}
	// reported holds the last round's problems, so that they are not reported again.
	reported []string
}

// A file is a configured File, together with the state that the updater keeps for it.
type file struct {
	File

	template *template
	reader   *reader
	// instances holds the service instances that the file on disk currently lists, by service name.
	instances map[string][]any
	// documents holds the documents that the template read last, and uses those that the file has last reported on.
	documents []document
	uses      map[*documentUse]bool
}

// A round is one attempt to update all files of an updater.
type round struct {
	replaced []replacement
	// due lists the paths of the files that have a pending reload, and marks lists the paths of their marker files.
	due, marks []string
	errs       []error
	warnings   []string
	// problems says by path what happened to the files that have an error.
	problems map[string]string
	// retry is set if an error may go away without a change of the data, so the round should be repeated after a delay.
	retry bool
}

// A replacement holds the state needed to roll back a file.
type replacement struct {
	file *file
	path string
	// former is a copy of the replaced file; nil if the file is new or has no reload.
	former    *Staged
	instances map[string][]any
}

func (u *updater) reloads() bool { return u.reload != Reload{} }

func (u *updater) run(ctx context.Context) {
	u.removeAbandoned()
	timer := NewTimer(u.cfg.Quiet, u.cfg.DelayMax)
	for ctx.Err() == nil {
		r := u.update(ctx)
		if ctx.Err() == nil {
			u.reportProblems(r)
			for _, f := range u.files {
				f.reportUse(r.problems[f.Path])
			}
		}
		timer.Done(r.retry)
		u.await(ctx, timer, nil)
	}
}

func (u *updater) once(ctx context.Context, wait time.Duration) error {
	u.removeAbandoned()
	timer := NewTimer(u.cfg.Quiet, u.cfg.DelayMax)
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		r := u.update(ctx)
		if len(r.errs) == 0 || waiting.Err() != nil {
			return errors.Join(r.errs...)
		}
		u.reportProblems(r)
		timer.Done(r.retry)
		u.await(ctx, timer, waiting.Done())
	}
}

func (u *updater) removeAbandoned() {
	for _, f := range u.files {
		if path, err := resolve(f.Path); err == nil {
			removeAbandoned(path)
		}
	}
}

// await blocks until it is time for the next attempt to update the files.
func (u *updater) await(ctx context.Context, timer *Timer, end <-chan struct{}) {
	for {
		select {
		case <-u.changed:
			timer.Changed()
			continue
		case <-u.reread:
			u.rereadTemplates()
		case <-timer.C:
		case <-end:
		case <-ctx.Done():
		}
		return
	}
}

func (u *updater) rereadTemplates() {
	for _, f := range u.files {
		parsed, err := loadTemplate(f.Template)
		if err != nil {
			u.cfg.Report(fmt.Sprintf("%s keeps its previous template: %v", f.Path, err))
			continue
		}
		f.template = parsed
	}
}

// update writes the files that have changed, and then runs the reload action once. A file that fails does not block the others.
func (u *updater) update(ctx context.Context) *round {
	r := &round{problems: map[string]string{}}
	defer func() {
		for _, done := range r.replaced {
			done.discard()
		}
	}()

	for _, f := range u.files {
		if err := u.updateFile(ctx, f, r); err != nil {
			r.errs = append(r.errs, fmt.Errorf("%s was not written: %w", f.Path, err))
			r.problems[f.Path] = f.Path + " could not be rendered, checked or written"
		}
	}

	if len(r.due) == 0 {
		return r
	}
	// Finish the reload even during shutdown, so that the application is not left half reloaded.
	if err := u.reload.run(context.WithoutCancel(ctx), u.cfg.Output, u.cfg.Timeout); err != nil {
		r.retry = true
		u.undo(r, err)
		return r
	}

	for _, mark := range r.marks {
		_ = os.Remove(mark) // a leftover marker only causes an extra reload
	}
	u.cfg.Report("reloaded for " + strings.Join(r.due, ", "))
	return r
}

func (u *updater) updateFile(ctx context.Context, f *file, r *round) error {
	content, read, failed := f.render(ctx, u.cfg)
	path, err := resolve(f.Path)
	if err != nil {
		r.retry = true
		return err
	}
	if failed == nil {
		for _, name := range read.vanished {
			r.warnings = append(r.warnings, fmt.Sprintf("%s keeps the last instances of the service %q, because none is healthy", f.Path, name))
		}
		if failed = u.write(ctx, f, path, content, r); failed == nil {
			f.instances = read.instances
		} else {
			r.retry = true
		}
	}
	mark := beside(path, dueSuffix)
	if _, err := os.Lstat(mark); err == nil && u.reloads() && failed == nil {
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
	f.documents = nil
	for _, value := range f.reader.seen {
		if d, ok := value.(document); ok && d.use != nil {
			f.documents = append(f.documents, d)
		}
	}
	f.reader.finish(err == nil)
	if err == nil && !f.AllowEmpty && len(bytes.TrimSpace(content)) == 0 {
		err = fmt.Errorf("%s produced no output; use --allow-empty to allow that", f.Template)
	}
	return content, read, err
}

// write checks the content and replaces the file, unless it is unchanged.
func (u *updater) write(ctx context.Context, f *file, path string, content []byte, r *round) error {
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
		if err := Check(ctx, f.Check, staged.Path, nil, u.cfg.Timeout); err != nil {
			return err
		}
	}

	done := replacement{file: f, path: path, instances: f.instances}
	// Make the backup copy now. If the reload fails because the disk is full, a rollback could not write the copy then.
	if u.reloads() && existed {
		if done.former, err = stage(path, formerSuffix, old, 0); err != nil {
			return err
		}
	}

	// The marker needs no sync of its own, because Commit syncs the directory that contains it.
	if u.reloads() {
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
	u.cfg.Report("wrote " + f.Path)
	return nil
}

// mark creates an empty file if it does not exist.
func mark(path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return file.Close()
}

// undo rolls back the files after a failed reload, so that the application can still start. The marker files stay, so that the
// reload is retried, because it is unknown which version of each file the application has read.
func (u *updater) undo(r *round, failure error) {
	for _, name := range r.due {
		state := "was not reloaded"
		i := slices.IndexFunc(r.replaced, func(done replacement) bool { return done.file.Path == name })
		// Roll back a file that this round has replaced, unless the application is not running. In that case, keep the new file
		// for when the application starts.
		if i >= 0 && !errors.Is(failure, errNotRunning) {
			state = r.replaced[i].undo()
		}
		r.errs = append(r.errs, fmt.Errorf("%s %s: %w", name, state, failure))
		r.problems[name] = "the reload for " + name + " failed"
	}
}

// undo rolls back the file, and describes the outcome.
func (done *replacement) undo() (state string) {
	var err error
	switch {
	case done.former != nil:
		state, err = "was rolled back", done.former.Commit()
	case done.file.Check != "":
		// The file is new and has passed its check. Keep it, because the application may be waiting for the file to exist.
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

// reportProblems reports the problems that were not already reported in the previous round. When the last problem has gone, it
// reports that the files are up to date.
func (u *updater) reportProblems(r *round) {
	problems := r.warnings
	for _, err := range r.errs {
		problems = append(problems, strings.ReplaceAll(err.Error(), ": flotilla: ", ": "))
	}
	for _, problem := range problems {
		if !slices.Contains(u.reported, problem) {
			u.cfg.Report(problem)
		}
	}
	if len(problems) == 0 && len(u.reported) > 0 {
		for _, f := range u.files {
			u.cfg.Report(f.Path + " is up to date")
		}
	}
	u.reported = problems
}
