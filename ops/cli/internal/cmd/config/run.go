package config

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/child"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmd/template"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clients/render"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// configFileVariable holds the document's path with --as-file.
	configFileVariable = "CONFIG_FILE"
	// earlierVersionsMax limits the earlier versions to try if the served version is rejected at startup.
	earlierVersionsMax = 10
	// observeAgainAfter is the delay before a failed watch is restarted.
	observeAgainAfter = 10 * time.Second
)

// configRunOptions holds the flags of `config run`.
type configRunOptions struct {
	template.ChangeFlags
	restart                   restartFlags
	names, command, allowed   []string
	prefix, check, signalName string
	signal                    syscall.Signal
	asFile, once              bool
	grace, confirmAfter       time.Duration
}

func newRunCommand(env *term.Env) *cobra.Command {
	opts := &configRunOptions{}
	cmd := &cobra.Command{
		Use: "run NAME... [flags] -- COMMAND [ARG]...", Short: "Run a command with documents as environment variables or a file",
		Long: `Runs a command with document fields as environment variables. For example, db.host becomes DB_HOST.
Later documents override earlier ones. With --as-file, a single document is written to a file, whose
path replaces {} in the arguments and is set in $` + configFileVariable + `.

A version is rejected if it sets a variable that can load code or redirect requests, such as
NODE_OPTIONS, HTTPS_PROXY or FLOTILLA_API_URL, unless --allow-variable names it.

When a document changes, the command is restarted or receives --signal. It keeps running unchanged
during an outage, or if a document is deleted or rejected. Signals are forwarded, and flotilla exits
with the command's status.

All instances see a change at the same time. Use --splay to spread their restarts, or --restart-lock
to restart them one at a time. If the command exits before it is ready, its instance returns to the
previous version and keeps the lock, so that the others wait for a fix.

The versions in use, failed checks and crashes are reported to the server. See
'flotilla config status'.`,
		Example: `  $ flotilla config run shared orders -- ./orders
  $ flotilla config run orders --restart-lock orders-restart --ready 'curl -fs localhost:8080/ready' -- ./orders
  $ flotilla config run alerts --as-file --check 'amtool check-config {}' --signal HUP -- alertmanager --config.file={}`,
		PreRunE: func(cmd *cobra.Command, args []string) error {
			dash := cmd.ArgsLenAtDash()
			if dash < 1 || dash == len(args) {
				return cmdline.UsageError(cmd, errors.New("expected document names, followed by -- and the command to run"))
			}
			opts.names, opts.command = args[:dash], args[dash:]
			return exit.Usage(opts.validate())
		},
	}
	f := cmd.Flags()
	opts.Bind(f)
	opts.restart.bind(f)
	f.StringVar(&opts.prefix, "prefix", "", "prefix for variable names, such as APP_")
	f.StringSliceVar(&opts.allowed, "allow-variable", nil, "let the documents set this reserved variable, such as NODE_OPTIONS; repeatable")
	f.BoolVar(&opts.asFile, "as-file", false, "pass the document as a file instead of variables")
	f.StringVar(&opts.check, "check", "", "shell command that validates each new version; it receives the variables, or the file as {}")
	f.StringVar(&opts.signalName, "signal", "", "with --as-file: send this signal, such as HUP, instead of restarting")
	f.BoolVar(&opts.once, "once", false, "ignore later changes")
	f.DurationVar(&opts.grace, "grace", child.GraceDefault, "time for the command to exit on restart before it is killed")
	f.DurationVar(&opts.confirmAfter, "confirm-after", confirmAfterDefault, "report a version as in use once the command has run with it for this long")
	config.OnCommandLine(f, "confirm-after", "prefix", "allow-variable", "as-file", "check", "signal", "once", "grace")
	cmd.MarkFlagsMutuallyExclusive("as-file", "prefix")
	for _, flag := range []string{"signal", "splay", "restart-lock"} {
		cmd.MarkFlagsMutuallyExclusive("once", flag)
	}
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string, _ *api.OutageLog) error {
		r := &configRun{configRunOptions: opts, env: env, configs: ns.Configs, served: make(chan servedDocuments, 1)}
		r.gate = &restartGate{restartFlags: opts.restart, env: env, locks: ns.Locks, timeout: opts.Timeout}
		r.reports = &runReports{names: opts.names, confirmAfter: opts.confirmAfter}
		return r.run(ctx)
	})
}

func (o *configRunOptions) validate() (err error) {
	switch {
	case o.asFile && len(o.names) > 1:
		return errors.New("--as-file accepts only one document; use 'flotilla template' to combine several")
	case o.signalName != "" && !o.asFile:
		return errors.New("--signal requires --as-file: the environment of a running process cannot be changed")
	case o.grace < 0 || o.confirmAfter < 0:
		return errors.New("--grace and --confirm-after cannot be negative")
	case o.signalName != "":
		if o.signal, err = render.ParseSignal(o.signalName); err != nil {
			return fmt.Errorf("--signal: %w", err)
		}
	}
	if _, err := exec.LookPath(o.command[0]); err != nil {
		return fmt.Errorf("cannot run the command: %w", err)
	}
	return errors.Join(o.restart.validate(), render.ValidatePrefix(o.prefix), render.ValidateTimes(o.Quiet, o.DelayMax, o.Timeout))
}

// configRun holds the state of `config run`.
type configRun struct {
	*configRunOptions

	env     *term.Env
	configs *flotilla.Configs
	gate    *restartGate
	reports *runReports
	// served holds the latest response from the server.
	served  chan servedDocuments
	signals chan os.Signal
	// dir is the private directory of the file, and path the file; both are empty without --as-file.
	dir, path string
	// current is the configuration that the program is using.
	current *programConfig
	// proven is the last configuration with which the program was ready, while it tries another under the restart lock.
	proven  *programConfig
	program *child.Process
	// If the program started with an earlier version, skipped is the served version and rejection is the reason.
	skipped   servedDocuments
	rejection error
}

// servedDocuments holds documents by name, or the error of the watch.
type servedDocuments struct {
	documents map[string]*flotilla.ConfigVersion
	err       error
}

// A programConfig holds documents converted for the program.
type programConfig struct {
	// versions describes the documents in messages.
	versions  string
	numbers   versionSet
	variables []string
	content   []byte
}

func (r *configRun) run(ctx context.Context) error {
	r.signals = child.CatchSignals(append(child.Signals(), syscall.SIGUSR1, syscall.SIGUSR2)...)
	defer signal.Stop(r.signals)
	lasting, stop := context.WithCancel(context.WithoutCancel(ctx)) // signals are handled explicitly
	var observing sync.WaitGroup
	defer observing.Wait()
	defer stop()
	r.reports.send() // the instance counts as pending while it starts
	observing.Go(func() { r.observe(lasting) })
	defer func() { _ = os.RemoveAll(r.dir) }() // a failure must not change the exit status
	came, err := child.UntilSignal(ctx, r.signals, r.prepareFirst)
	if came, ok := came.(syscall.Signal); ok {
		return child.ExitError(syscall.WaitStatus(came))
	}
	if err == nil {
		err = r.start()
	}
	if err != nil {
		return err
	}
	if r.once {
		stop()
	}
	return r.supervise(lasting)
}

// observe keeps the latest response in served. With --once, it stops after the first.
func (r *configRun) observe(ctx context.Context) {
	serve := r.ServeOptions()
	if !r.once {
		serve.Reporter = &r.reports.reporter
	}
	for {
		for documents, err := range r.configs.Observe(ctx, slices.Compact(slices.Sorted(slices.Values(r.names))), &serve) {
			select {
			case <-r.served:
			default:
			}
			r.served <- servedDocuments{documents, err}
			if r.once {
				return
			}
		}
		if !pacing.Sleep(ctx, observeAgainAfter) {
			return
		}
	}
}

// prepareFirst waits for the documents. If the only document is rejected, it falls back to the latest valid version.
func (r *configRun) prepareFirst(ctx context.Context) (err error) {
	var first servedDocuments
	select {
	case first = <-r.served:
	case <-ctx.Done():
		return ctx.Err()
	}
	version := first.documents[r.names[0]]
	if r.asFile && version != nil {
		if r.dir, err = os.MkdirTemp("", "flotilla-config-"); err != nil {
			return err
		}
		r.path = filepath.Join(r.dir, "config"+extensionOf(version.ContentType))
	}
	var rejected error
	defer func() {
		if rejected != nil && ctx.Err() == nil {
			if r.reports.reject(versionsOf(first.documents), rejected); err != nil {
				r.reports.fail()
			}
		}
	}()
	if r.current, rejected = r.prepare(ctx, first); rejected == nil || version == nil || len(r.names) > 1 {
		return rejected
	}
	tried := 0
	for info, err := range r.configs.History(ctx, version.Name) {
		if err != nil || tried == earlierVersionsMax {
			break
		}
		if info.Version >= version.Version || info.Aborted {
			continue
		}
		tried++
		earlier, _, err := r.configs.Get(ctx, version.Name, info.Version)
		if r.current, err = r.prepare(ctx, servedDocuments{map[string]*flotilla.ConfigVersion{version.Name: earlier}, err}); err == nil {
			r.env.Notef("starting with %s: %s", r.current.versions, exit.Describe(rejected))
			r.skipped, r.rejection = first, rejected
			return nil
		}
	}
	return rejected
}

// prepare converts and checks documents, and writes the file. It returns nil if nothing has changed.
func (r *configRun) prepare(ctx context.Context, served servedDocuments) (next *programConfig, err error) {
	if served.err != nil {
		return nil, served.err
	}
	var documents []*flotilla.ConfigVersion
	var versions []string
	for _, name := range r.names {
		version := served.documents[name]
		if version == nil {
			return nil, exit.NotFoundf("configuration document %q not found", name)
		}
		documents, versions = append(documents, version), append(versions, fmt.Sprintf("version %d of %q", version.Version, name))
	}
	next = &programConfig{versions: strings.Join(versions, ", "), numbers: versionsOf(served.documents)}
	if r.asFile {
		next.content, next.variables = documents[0].Body, []string{configFileVariable + "=" + r.path}
	} else if next.variables, err = render.Variables(documents, r.prefix, r.allowed...); err != nil {
		return nil, err
	}
	if r.current != nil && slices.Equal(next.variables, r.current.variables) && bytes.Equal(next.content, r.current.content) {
		return nil, nil //nolint:nilnil // nothing has changed
	}
	if err := r.install(ctx, next); err != nil {
		return nil, fmt.Errorf("%s: %w", next.versions, err)
	}
	return next, nil
}

// install runs the check, and replaces the file if there is one.
func (r *configRun) install(ctx context.Context, next *programConfig) error {
	if !r.asFile {
		if r.check == "" {
			return nil
		}
		return render.Check(ctx, r.check, "", next.variables, r.Timeout)
	}
	staged, err := render.Stage(r.path, next.content, 0o600)
	if err != nil {
		return err
	}
	defer staged.Discard()
	if r.check != "" {
		typed := filepath.Join(r.dir, ".next"+filepath.Ext(r.path)) // many programs choose the parser by the extension
		if err := os.Rename(staged.Path, typed); err != nil {
			return err
		}
		staged.Path = typed
		if err := render.Check(ctx, r.check, staged.Path, []string{configFileVariable + "=" + staged.Path}, r.Timeout); err != nil {
			return err
		}
	}
	return staged.Commit()
}

// start runs the program in this process's group, so that the terminal treats it as if it were started directly.
func (r *configRun) start() (err error) {
	args := slices.Clone(r.command)
	for i := 1; i < len(args) && r.asFile; i++ {
		args[i] = strings.ReplaceAll(args[i], render.Placeholder, r.path)
	}
	if r.program, err = child.Start(r.env, args, r.current.variables, r.grace, false); err != nil {
		return fmt.Errorf("start the command's supervisor: %w", err)
	}
	if r.asFile {
		r.program.RemoveIfOrphaned(r.dir)
	}
	r.reports.start(r.current.numbers)
	return nil
}

// A preparation is the result of prepare.
type preparation struct {
	next *programConfig
	err  error
	// examined is false if the error is not about the documents.
	examined bool
}

// supervise forwards signals and changes to the program, and returns its result. Checks run concurrently, so that a
// hung check does not delay signals.
func (r *configRun) supervise(ctx context.Context) error {
	timer := render.NewTimer(r.Quiet, r.DelayMax)
	checking, stopChecking := context.WithCancel(ctx)
	var preparing sync.WaitGroup
	defer r.gate.release(ctx)
	defer r.endLeftovers()
	defer r.gate.pause()
	defer preparing.Wait()
	defer stopChecking()
	entered, prepared := make(chan error, 1), make(chan preparation, 1)
	newest, problem := r.skipped, ""
	if r.rejection != nil && !r.once { // the failure may be temporary
		problem = exit.Describe(r.rejection)
		timer.Done(true)
	}
	// In order: a change waits at the gate, a change is being applied, the program exits to restart, or exits for good.
	var entering, busy, restarting, ending bool
	signaled := false
	for {
		served, due := r.served, timer.C
		if busy || ending {
			served = nil
		}
		if entering || busy || ending {
			due = nil
		}
		select {
		case newest = <-served: // even at the gate, where a rollback may supersede the change
			timer.Changed()
		case <-due:
			entering = true
			preparing.Go(func() { entered <- r.gate.enter(checking) })
		case err := <-entered:
			entering, busy = false, true
			preparing.Go(func() {
				p := preparation{err: err, examined: err == nil && newest.err == nil}
				if err == nil {
					p.next, p.err = r.prepare(checking, newest)
				}
				prepared <- p
			})
		case p := <-prepared:
			child.ReapExited() // this process adopts the orphans of checks
			timer.Done(p.err != nil)
			problem = r.reportProblem(problem, p.err)
			r.reportPrepared(p, newest)
			restarting = p.next != nil && !ending && r.apply(p.next)
			signaled = signaled && p.next == nil
			if busy = restarting; !restarting {
				r.gate.leave(checking, p.next != nil, r.current.variables)
			}
		case <-r.reports.trial:
			r.reports.endTrial(!r.gate.unready.Load())
		case s := <-r.signals:
			// Some programs survive SIGQUIT, but during a restart no program can handle it.
			ending = ending || s == syscall.SIGTERM || s == syscall.SIGINT || s == syscall.SIGQUIT && restarting
			if slices.Contains(child.Signals(), s) {
				r.proven, signaled = nil, true // if the program exits now, its configuration is not the cause
			}
			r.program.Forward(s)
		case report, ok := <-r.program.Reports:
			ended, err := r.program.Handle(report, ok)
			if !ended {
				continue
			}
			if ending || !restarting && !r.failedItsTrial(err) {
				if !ending && !signaled && isCrash(err) {
					r.reports.crash(err)
					r.reports.fail()
				}
				return err
			}
			if !restarting {
				if entering || busy { // a newer change must start again, from the previous version
					preparing.Wait()
					entered, prepared, entering, busy = make(chan error, 1), make(chan preparation, 1), false, false
					timer.Done(false)
					timer.Changed()
				}
				if err := r.rollBack(err); err != nil {
					return err
				}
				continue
			}
			r.endLeftovers()
			if err := r.start(); err != nil {
				return err
			}
			busy, restarting = false, false
			r.gate.leave(checking, true, r.current.variables)
		}
	}
}

// reportProblem prints why the documents were not applied, unless the message equals before. It returns the message.
func (r *configRun) reportProblem(before string, err error) string {
	if err == nil {
		return ""
	}
	if exit.Describe(err) != before {
		r.env.Notef("the command keeps %s: %s", r.current.versions, exit.Describe(err))
	}
	return exit.Describe(err)
}

// reportPrepared reports to the server whether the documents were accepted.
func (r *configRun) reportPrepared(p preparation, served servedDocuments) {
	switch versions := versionsOf(served.documents); {
	case !p.examined:
	case p.err != nil:
		r.reports.reject(versions, p.err)
	default:
		if p.next == nil {
			r.current.numbers = versions // they have the same content
		}
		r.reports.accept(versions, p.next != nil)
	}
}

// apply signals the program, or stops it for a restart.
func (r *configRun) apply(next *programConfig) (restarts bool) {
	if r.proven == nil || !r.gate.unready.Load() {
		r.proven = r.current
	}
	r.current = next
	if r.signal != 0 {
		r.env.Notef("signaling the command for %s", next.versions)
		r.program.Signal(r.signal)
		r.reports.start(next.numbers)
		return false
	}
	r.env.Notef("restarting the command for %s", next.versions)
	r.program.Stop()
	return true
}

// endLeftovers waits for the supervisor, and terminates the program's remaining descendants. No check may be running.
func (r *configRun) endLeftovers() {
	if r.program == nil {
		return
	}
	r.program.Close()
	r.program = nil
	if child.ReapExited() {
		child.KillDescendants(r.grace)
		child.ReapExited()
	}
}

// failedItsTrial reports whether the program has exited before it was ready with a new version, under the restart lock.
func (r *configRun) failedItsTrial(exited error) bool {
	return r.proven != nil && r.gate.unready.Load() && !errors.Is(exited, exit.ErrInterrupted)
}

// rollBack starts the program with its previous version. The instance keeps the restart lock until the documents change again,
// because the other instances would otherwise crash too.
func (r *configRun) rollBack(exited error) error {
	r.reports.crash(exited)
	r.gate.pause()
	r.endLeftovers()
	why := "the command exited"
	if exited != nil {
		why = exit.Describe(exited)
	}
	r.env.Notef("%s failed (%s): returning to %s, and keeping the restart lock until you publish a fix", r.current.versions, why, r.proven.versions)
	r.current, r.proven = r.proven, nil
	if r.asFile {
		staged, err := render.Stage(r.path, r.current.content, 0o600)
		if err != nil {
			return err
		}
		defer staged.Discard()
		if err := staged.Commit(); err != nil {
			return err
		}
	}
	return r.start()
}
