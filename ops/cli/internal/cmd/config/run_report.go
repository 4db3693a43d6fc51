package config

import (
	"errors"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	confirmAfterDefault = 2 * time.Second
	// crashWithin is how long after its start with a version the failure of a program is attributed to that version.
	crashWithin = time.Minute
	// readyPollEvery is how often a trial that is over checks whether the restart gate has found the program ready.
	readyPollEvery = 100 * time.Millisecond
)

// versionSet holds version numbers by document name.
type versionSet map[string]uint64

func versionsOf(documents map[string]*flotilla.ConfigVersion) versionSet {
	versions := versionSet{}
	for name, document := range documents {
		versions[name] = document.Version
	}
	return versions
}

// runReports reports to the server how the program of `config run` handles its documents. New versions are confirmed only after a trial,
// because a program that crashes on a version usually does so while it starts. One goroutine at a time calls its methods.
type runReports struct {
	reporter     flotilla.ConfigReporter
	names        []string
	confirmAfter time.Duration

	// running has the versions that the program was given at startedAt. confirmed has the last versions that passed their trial, and
	// proven those that were confirmed when the program was given running.
	running, confirmed, proven versionSet
	startedAt                  time.Time
	// trial fires when the program has run for long enough. It is nil outside a trial.
	trial <-chan time.Time
	// rejected has the versions that caused the error in rejection.
	rejected  versionSet
	rejection error
}

// accept records that the served versions passed the checks. If the program does not have to change, they take the place of its versions.
func (r *runReports) accept(served versionSet, changes bool) {
	r.rejected = nil
	if changes {
		r.trial = nil
	} else if r.running = served; r.trial == nil {
		r.confirmed = served
	}
	r.send()
}

// reject reports an error for the served versions that the program does not have.
func (r *runReports) reject(served versionSet, err error) {
	r.rejected, r.rejection = r.changed(r.running, served), errors.New(exit.Describe(err))
	if len(r.names) > 1 { // the error may quote a document that the readers of another must not see
		r.rejection = errors.New("the documents could not be converted, or failed the check: see the log of `flotilla config run`")
	}
	r.send()
}

// start begins the trial of a program that was just started or signaled.
func (r *runReports) start(versions versionSet) {
	r.running, r.proven, r.startedAt, r.trial = versions, r.confirmed, time.Now(), time.After(r.confirmAfter)
}

// endTrial confirms the running versions, or extends the trial.
func (r *runReports) endTrial(ready bool) {
	if !ready {
		r.trial = time.After(readyPollEvery)
		return
	}
	r.trial, r.confirmed = nil, r.running
	r.send()
}

// crash reports that the program has exited by itself, if its versions are new enough to be the cause.
func (r *runReports) crash(exited error) {
	suspects := r.changed(r.proven, r.running)
	if len(suspects) == 0 || r.trial == nil && time.Since(r.startedAt) > crashWithin {
		return
	}
	r.rejected, r.rejection = suspects, errors.New("the command exited")
	if exited != nil {
		r.rejection = errors.New(exit.Describe(exited))
	}
	r.send()
}

// isCrash reports whether a program has failed. A signal to the process group may end it before `config run` sees that signal.
func isCrash(exited error) bool {
	return exited != nil && !errors.Is(exited, exit.ErrInterrupted) && exit.Code(exited) != 128+int(syscall.SIGTERM)
}

// fail keeps the rejection visible after `config run` has exited.
func (r *runReports) fail() {
	for name, version := range r.rejected {
		r.reporter.Fail(name, version, r.rejection)
	}
}

// changed returns the versions of after that differ from before. It returns none if a document is missing, which is no version's fault.
func (r *runReports) changed(before, after versionSet) versionSet {
	changed := versionSet{}
	for _, name := range r.names {
		if after[name] == 0 {
			return nil
		} else if after[name] != before[name] {
			changed[name] = after[name]
		}
	}
	return changed
}

func (r *runReports) send() {
	for _, name := range r.names {
		r.reporter.Confirm(name, r.confirmed[name])
		if version := r.rejected[name]; version != 0 {
			r.reporter.Reject(name, version, r.rejection)
		}
	}
}
