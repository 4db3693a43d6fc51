package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/config"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// registerOptions are those of `flotilla service register`.
type registerOptions struct {
	client   clientOptions
	instance flotilla.Instance
	ttl      time.Duration
	check    healthCheck
	command  []string
}

func newServiceRegisterCommand(env *Env) *cobra.Command {
	opts := &registerOptions{}
	cmd := &cobra.Command{
		Use:   "register NAME [flags] [-- COMMAND [ARG]...]",
		Short: "Run a command as an instance of a service",
		Long: `Runs a command, and registers it as an instance of a service for as long as it runs. Its exit
status is that of the command. Without one the instance is there until this is ended.

With a check the instance is critical, and left out by callers, until that succeeds for the
first time and whenever it fails. When this is asked to end, the instance is removed before the
command is asked to.

While the server is away, or refuses for a time, the command runs and this goes on trying to
register it.`,
		Example: `  $ flotilla service register orders --port 8080 --check-http /healthz -- ./orders
  $ flotilla service register db --address db1.internal --port 5432 --check-tcp`,
		RunE: func(cmd *cobra.Command, args []string) error {
			dash := cmd.ArgsLenAtDash()
			if dash > 1 || dash < 0 && len(args) != 1 || dash == 0 || len(args) == 0 {
				return usageError{advisedError{errors.New("it takes the name of a service and, behind --, the command to run"), "Usage: " + cmd.UseLine()}}
			}
			opts.instance.Service, opts.command = args[0], args[1:]
			if len(opts.command) > 0 {
				if _, err := exec.LookPath(opts.command[0]); err != nil {
					return usageError{fmt.Errorf("there is nothing to run: %w", err)}
				}
			}
			return opts.run(cmd.Context(), env)
		},
	}
	f := cmd.Flags()
	opts.client.bind(f)
	f.StringVar(&opts.instance.ID, "id", "", "tells the instance apart from others of the service (default: made up)")
	config.OnCommandLine(f, "id")
	f.StringVar(&opts.instance.Address, "address", "", "the IP address or host name that others reach it at (default: that of this machine toward the API)")
	f.IntVar(&opts.instance.Port, "port", 0, "the port that it listens on")
	f.StringVar(&opts.instance.Zone, "zone", "", "where it runs; callers prefer instances of their own zone")
	f.IntVar(&opts.instance.Weight, "weight", 0, "its share of the traffic beside the others, 1 to 1000 (100)")
	config.OnCommandLine(f, "weight")
	f.StringVar(&opts.instance.Version, "version", "", "the version of the program")
	f.StringToStringVar(&opts.instance.Metadata, "metadata", nil, "what else callers should know, as name=value")
	f.DurationVar(&opts.ttl, "ttl", 15*time.Second, "after how long without a sign of this process the instance is gone")
	opts.check.bind(f)
	cmd.MarkFlagsMutuallyExclusive("check-tcp", "check-http", "check-command")
	return cmd
}

// registeredGrace is how long a command may take to end that has to, as this process is gone.
const registeredGrace = 10 * time.Second

// deregisterMax is how long a command that is asked to end is held up by removing its instance.
const deregisterMax = 2 * time.Second

func (o *registerOptions) run(ctx context.Context, env *Env) error {
	says := &interruptions{out: env.Err}
	defer says.stop()
	o.client.onStateChange = says.stateChanged
	cfg, err := o.client.config()
	if err != nil {
		return err
	}
	client, err := flotilla.New(cfg)
	if err != nil {
		return err
	}
	defer client.Close()
	if o.instance.Address == "" {
		if o.instance.Address, err = ownAddress(ctx, cfg); err != nil {
			return usageError{fmt.Errorf("--address is needed: %w", err)}
		}
	}
	signals := catchSignals(commandSignals()...)
	defer signal.Stop(signals)
	ctx = context.WithoutCancel(ctx) // signals are looked at here
	if o.check.any() {
		o.instance.Health, o.instance.HealthNote = flotilla.HealthCritical, "was not checked yet"
	}
	var command *guardedCommand // nil if there is none
	if len(o.command) > 0 {
		// It belongs to the process group of this process, so that a terminal treats both as it treats the command alone.
		if command, err = startGuarded(env, o.command, nil, registeredGrace, false); err != nil {
			return err
		}
		defer command.close()
	}
	return o.serve(ctx, env, client.Namespace(o.client.namespace).Registry, command, signals)
}

// serve keeps the instance registered until its command ends or, if that is nil, until a signal comes.
func (o *registerOptions) serve(ctx context.Context, env *Env, registry *flotilla.Registry, command *guardedCommand, signals <-chan os.Signal) error {
	var reports <-chan report
	if command != nil {
		reports = command.reports
	}
	wanted, stop := context.WithCancel(ctx) // ends when the instance is to go
	defer stop()
	var registration *flotilla.Registration // may be read once registering has answered
	registering := make(chan error, 1)      // nil from then on
	go func(answer chan<- error) {
		var err error
		registration, err = registry.Register(wanted, o.instance, &flotilla.RegisterOptions{TTL: o.ttl, Wait: true})
		answer <- err
	}(registering)
	var gone <-chan struct{}
	remove := func() {
		stop()
		if registering != nil {
			<-registering //nolint:errcheck // it was given up, and only its success needs undoing
		}
		registering, gone = nil, nil
		o.deregister(ctx, env, registration)
	}
	for {
		select {
		case err := <-registering:
			if err != nil {
				if command != nil {
					command.order(order{End: true})
				}
				return err
			}
			registering, gone = nil, registration.Done()
			tellf(env.Err, "flotilla: registered %s at %s\n", printable([]byte(o.instance.Service)), addressText(&o.instance))
			if o.check.any() {
				go o.check.run(wanted, env, o.instance, registration.SetHealth)
			}
		case s := <-signals:
			remove()
			if command == nil {
				if s == syscall.SIGINT {
					return errInterrupted
				}
				return nil
			}
			if s, ok := s.(syscall.Signal); ok && (command.process == 0 || !isOfKeyboard(s)) { // else it has it already
				command.order(order{Signal: s})
			}
		case told, ok := <-reports:
			ended, err := command.ended(told, ok)
			if !ended {
				continue
			}
			if registering != nil { // a mistake is reported however soon the command ends
				select {
				case refused := <-registering:
					registering, err = nil, cmp.Or(refused, err)
				case <-time.After(deregisterMax):
				}
			}
			remove()
			return err
		case <-gone:
			gone = nil
			stop() // there is nothing to say of it any more
			tellf(env.Err, "flotilla: the instance is not registered any more: %s\n", describe(registration.Err()))
			if command == nil {
				return registration.Err()
			}
		}
	}
}

// deregister removes the instance, unless it was never registered.
func (o *registerOptions) deregister(ctx context.Context, env *Env, registration *flotilla.Registration) {
	if registration == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, deregisterMax)
	defer cancel()
	if err := registration.Deregister(ctx); err != nil {
		tellf(env.Err, "flotilla: the instance is gone only after %v: %s\n", o.ttl, describe(err))
	}
}

// ownAddress is the address of this machine that a node of the API sees.
func ownAddress(ctx context.Context, cfg flotilla.Config) (string, error) {
	urls := append([]string{cfg.URL}, cfg.URLs...)
	if cfg.URL == "" {
		urls = cfg.URLs
	}
	if len(urls) == 0 {
		return "", errors.New("no node is known")
	}
	to, err := url.Parse(urls[0])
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
