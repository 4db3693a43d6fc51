package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/child"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// registerOptions holds the flags of `service register`.
type registerOptions struct {
	client   *api.ClientOptions
	instance flotilla.Instance
	ttl      time.Duration
	drain    time.Duration
	check    healthCheck
	command  []string
}

func newRegisterCommand(env *term.Env) *cobra.Command {
	opts := &registerOptions{}
	cmd := &cobra.Command{
		Use:   "register NAME [flags] [-- COMMAND [ARG]...]",
		Short: "Run a command as an instance of a service",
		Long: `Runs a command, and registers it as a service instance while it runs. flotilla exits with the
command's status. Without a command, the instance stays registered until flotilla is interrupted.

With a health check, the instance is critical until the check first passes, and after --check-failures
consecutive failures. Clients skip critical instances.

On shutdown, the instance is deregistered. The command is signaled after --drain-delay, so that clients
have time to stop using it. A second signal ends the delay.

If the server is unavailable or temporarily rejects the registration, the command runs anyway while
flotilla retries.`,
		Example: `  $ flotilla service register orders --port 8080 --check-http /healthz -- ./orders
  $ flotilla service register db --address db1.internal --port 5432 --check-tcp`,
		RunE: func(cmd *cobra.Command, args []string) error {
			dash := cmd.ArgsLenAtDash()
			if dash > 1 || dash < 0 && len(args) != 1 || dash == 0 || len(args) == 0 {
				return cmdline.UsageError(cmd, errors.New("expected a service name, optionally followed by -- and the command to run"))
			}
			if opts.check.failuresMax < 1 {
				return exit.Usagef("--check-failures must be at least 1")
			}
			if opts.drain < 0 {
				return exit.Usagef("--drain-delay cannot be negative")
			}
			opts.instance.Service, opts.command = args[0], args[1:]
			if len(opts.command) > 0 {
				if _, err := exec.LookPath(opts.command[0]); err != nil {
					return exit.Usagef("cannot run the command: %w", err)
				}
			}
			outages := opts.client.LogOutages()
			defer outages.Stop()
			return opts.client.With(func(client *flotilla.Client, cfg flotilla.Config) error {
				return opts.run(cmd.Context(), env, client, cmp.Or(cfg.URLs...))
			})
		},
	}
	f := cmd.Flags()
	opts.client = api.BindNamespace(env, cmd)
	f.StringVar(&opts.instance.ID, "id", "", "instance ID, unique within the service (default: generated)")
	f.StringVar(&opts.instance.Address, "address", "", "IP address or host name of the instance (default: the local address used to reach the API)")
	f.IntVar(&opts.instance.Port, "port", 0, "port of the instance")
	f.StringVar(&opts.instance.Zone, "zone", "", "zone of the instance; clients prefer instances in their own zone")
	f.IntVar(&opts.instance.Weight, "weight", 0, "relative share of traffic, from 1 to 1000 (default 100)")
	config.OnCommandLine(f, "id", "weight")
	f.StringVar(&opts.instance.Version, "version", "", "application version")
	f.StringToStringVar(&opts.instance.Metadata, "metadata", nil, "instance metadata, as name=value")
	f.DurationVar(&opts.ttl, "ttl", 15*time.Second, "time without a heartbeat from this process before the instance expires")
	f.DurationVar(&opts.drain, "drain-delay", 0, "on shutdown, time between deregistering the instance and signaling the command")
	opts.check.bind(f)
	cmd.MarkFlagsMutuallyExclusive("check-tcp", "check-http", "check-command")
	return cmd
}

// deregisterMax limits how long deregistration can delay a shutdown.
const deregisterMax = 2 * time.Second

func (o *registerOptions) run(ctx context.Context, env *term.Env, client *flotilla.Client, apiURL string) (err error) {
	if o.instance.Address == "" {
		if o.instance.Address, err = ownAddress(ctx, apiURL); err != nil {
			return exit.Usagef("--address is required: %w", err)
		}
	}
	signals := child.CatchSignals(child.Signals()...)
	defer signal.Stop(signals)
	ctx = context.WithoutCancel(ctx) // signals are handled explicitly
	if o.check.any() {
		o.instance.Health, o.instance.HealthNote = flotilla.HealthCritical, "was not checked yet"
	}
	var command *child.Process // nil if there is none
	if len(o.command) > 0 {
		// Share this process's group, so that the terminal treats the command as if it were started directly.
		if command, err = child.Start(env, o.command, nil, child.GraceDefault, false); err != nil {
			return err
		}
		defer command.Close()
	}
	return o.serve(ctx, env, client.Namespace(o.client.Namespace).Registry, command, signals)
}

// serve keeps the instance registered until the command exits or, without a command, until a signal arrives.
func (o *registerOptions) serve(ctx context.Context, env *term.Env, registry *flotilla.Registry, command *child.Process, signals <-chan os.Signal) error {
	var reports <-chan child.Report
	if command != nil {
		reports = command.Reports
	}
	wanted, stop := context.WithCancel(ctx) // canceled to deregister
	defer stop()
	var registration *flotilla.Registration // valid after a receive from registering
	registering := make(chan error, 1)      // nil after that receive
	go func(response chan<- error) {
		var err error
		registration, err = registry.Register(wanted, o.instance, &flotilla.RegisterOptions{TTL: o.ttl, Wait: true})
		response <- err
	}(registering)
	var gone <-chan struct{}
	remove := func() {
		stop()
		if registering != nil {
			<-registering //nolint:errcheck // it was canceled, and only a success needs to be undone
		}
		registering, gone = nil, nil
		o.deregister(ctx, env, registration)
	}
	var drained <-chan time.Time // set during the drain delay
	var stopping os.Signal       // the first signal
	shutDown := func(s os.Signal) (done bool, err error) {
		drained = nil
		switch {
		case command != nil:
			command.Forward(s)
		case s == syscall.SIGINT:
			err = exit.ErrInterrupted
		}
		return command == nil, err
	}
	for {
		select {
		case err := <-registering:
			if err != nil {
				if command != nil {
					command.Stop()
				}
				return err
			}
			registering, gone = nil, registration.Done()
			env.Notef("registered %s at %s", term.Quote(o.instance.Service), addressText(&o.instance))
			if o.check.any() {
				go o.check.run(wanted, env, o.instance, registration.SetHealth)
			}
		case s := <-signals:
			remove()
			if stopping == nil && o.drain > 0 && registration != nil {
				env.Notef("draining for %v", o.drain)
				stopping, drained = s, time.After(o.drain)
			} else if done, err := shutDown(s); done {
				return err
			}
		case <-drained:
			if done, err := shutDown(stopping); done {
				return err
			}
		case report, ok := <-reports:
			ended, err := command.Handle(report, ok)
			if !ended {
				continue
			}
			if registering != nil { // report a rejected registration even if the command exits immediately
				select {
				case rejected := <-registering:
					registering, err = nil, cmp.Or(rejected, err)
				case <-time.After(deregisterMax):
				}
			}
			remove()
			return err
		case <-gone:
			gone = nil
			stop() // stop the health check
			env.Notef("the instance is no longer registered: %s", exit.Describe(registration.Err()))
			if command == nil {
				return registration.Err()
			}
		}
	}
}

// deregister removes the instance, unless it was never registered.
func (o *registerOptions) deregister(ctx context.Context, env *term.Env, registration *flotilla.Registration) {
	if registration == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, deregisterMax)
	defer cancel()
	if err := registration.Deregister(ctx); err != nil {
		env.Notef("failed to deregister the instance, which expires within %v: %s", o.ttl, exit.Describe(err))
	}
}

// ownAddress returns the local address that is used to reach the API.
func ownAddress(ctx context.Context, apiURL string) (string, error) {
	to, err := url.Parse(apiURL)
	if err != nil {
		return "", err
	}
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "udp", net.JoinHostPort(to.Hostname(), cmp.Or(to.Port(), "443"))) // sends nothing
	if err != nil {
		return "", err
	}
	defer conn.Close()
	host, _, err := net.SplitHostPort(conn.LocalAddr().String())
	return host, err
}

// healthCheck probes an instance over TCP or HTTP, or with a command.
type healthCheck struct {
	tcp            bool
	http, command  string
	every, timeout time.Duration
	// failuresMax is the number of consecutive failures that make a passing instance critical.
	failuresMax int
}

// startingEvery is the check interval until the first success.
const startingEvery = 250 * time.Millisecond

func (c *healthCheck) bind(f *pflag.FlagSet) {
	f.BoolVar(&c.tcp, "check-tcp", false, "check that the instance accepts TCP connections")
	f.StringVar(&c.http, "check-http", "", "check that this path or URL returns a status from 200 to 399")
	f.StringVar(&c.command, "check-command", "", "check that this shell command exits with status 0")
	f.DurationVar(&c.every, "check-every", 10*time.Second, "interval between health checks")
	f.DurationVar(&c.timeout, "check-timeout", 5*time.Second, "timeout for each health check")
	f.IntVar(&c.failuresMax, "check-failures", 1, "consecutive failed checks after which the instance is critical")
}

func (c *healthCheck) any() bool { return c.tcp || c.http != "" || c.command != "" }

// noteMax is the maximum length of a health note, in bytes.
const noteMax = 1000

// run checks the instance periodically, and calls setHealth when the result changes.
func (c *healthCheck) run(ctx context.Context, env *term.Env, instance flotilla.Instance, setHealth func(context.Context, flotilla.Health, string) error) {
	stored, worked, failed := instance.HealthNote, false, ""
	failures := 0
	for next := time.NewTimer(0); ; {
		select {
		case <-ctx.Done():
			next.Stop()
			return
		case <-next.C:
		}
		health, note := flotilla.HealthPassing, ""
		if err := c.once(ctx, &instance); err == nil {
			failures = 0
		} else if failures++; !worked || failures >= c.failuresMax {
			health, note = flotilla.HealthCritical, noteOf(err)
		}
		if worked = worked || note == ""; note != stored && ctx.Err() == nil {
			switch err := setHealth(ctx, health, note); {
			case ctx.Err() != nil:
			case err == nil:
				stored, failed = note, ""
				if worked {
					env.Notef("%s is %s %s", instance.Service, healthText(health), term.Quote(note))
				}
			case exit.Describe(err) != failed: // report each error only once
				failed = exit.Describe(err)
				env.Notef("failed to mark %s as %s: %s", instance.Service, healthText(health), failed)
			}
		}
		if worked {
			next.Reset(c.every)
		} else {
			next.Reset(min(c.every, startingEvery))
		}
	}
}

// noteOf converts an error to a health note, which must be valid UTF-8 and at most noteMax bytes.
func noteOf(err error) string {
	note := strings.ToValidUTF8(err.Error(), "?")
	return strings.ToValidUTF8(note[:min(len(note), noteMax)], "")
}

// once runs a single check.
func (c *healthCheck) once(ctx context.Context, i *flotilla.Instance) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	address := net.JoinHostPort(i.Address, strconv.Itoa(i.Port))
	switch {
	case c.tcp:
		var dialer net.Dialer
		conn, err := dialer.DialContext(ctx, "tcp", address)
		if err != nil {
			return errors.New("cannot connect to " + address)
		}
		return conn.Close()
	case c.command != "":
		command := exec.CommandContext(ctx, "sh", "-c", c.command) //nolint:gosec // the user chooses the command
		var output prefixBuffer
		command.Stdout, command.Stderr = &output, &output
		command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGKILL) }
		command.WaitDelay = time.Second
		// ErrWaitDelay means that the command succeeded, but its output is still open.
		if err := command.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
			line, _, _ := strings.Cut(strings.TrimSpace(string(output)), "\n")
			return errors.New(strings.TrimSpace(fmt.Sprintf("the check failed (%v) %s", err, line)))
		}
		return nil
	}
	to := c.http
	if strings.HasPrefix(to, "/") {
		to = "http://" + address + to
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, to, nil)
	if err != nil {
		return err
	}
	client := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	response, err := client.Do(request)
	if err != nil {
		return errors.New("no response from " + to)
	}
	defer response.Body.Close()
	if response.StatusCode < 200 || response.StatusCode > 399 {
		return fmt.Errorf("received status %d from %s", response.StatusCode, to)
	}
	return nil
}

// prefixBuffer keeps the start of its input, and discards the rest.
type prefixBuffer []byte

// Write implements io.Writer.
func (b *prefixBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), 2*noteMax-len(*b))]...)
	return len(p), nil
}
