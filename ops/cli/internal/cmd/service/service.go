// Package service implements `flotilla service`, which registers and discovers services.
package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/dns"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla service`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("service", "Register services, and find them",
		newRegisterCommand(env), newListCommand(env), newResolveCommand(env), newWatchCommand(env),
		newHealthCommand(env), newDeregisterCommand(env), newSetCommand(env), newDNSCommand(env))
}

// healthText formats a health status in the syntax of the command line.
func healthText(h flotilla.Health) string {
	return strings.ToLower(strings.TrimPrefix(h.String(), "HEALTH_"))
}

func parseHealth(text string) (flotilla.Health, error) {
	for _, h := range []flotilla.Health{flotilla.HealthPassing, flotilla.HealthWarning, flotilla.HealthCritical} {
		if strings.EqualFold(text, healthText(h)) {
			return h, nil
		}
	}
	return 0, exit.Usagef("%q is no health: it is passing, warning or critical", text)
}

func printInstances(out *output.Printer, instances []flotilla.Instance) error {
	if out.JSON {
		shown := make([]output.Object, len(instances))
		for n, i := range instances {
			shown[n] = output.Object{
				{"id", i.ID},
				{"address", i.Address},
				{"port?", i.Port},
				{"zone?", i.Zone},
				{"weight", i.Weight},
				{"version?", i.Version},
				{"metadata?", i.Metadata},
				{"health", healthText(i.Health)},
				{"health_note?", i.HealthNote},
				{"since", i.Since},
				{"doubtful?", i.Doubtful},
			}
		}
		return out.PrintJSON(shown)
	}
	rows := make([][]string, len(instances))
	for n, i := range instances {
		health := healthText(i.Health)
		if i.Doubtful {
			health += ", doubtful"
		}
		if i.HealthNote != "" {
			health += ": " + term.Quote(i.HealthNote)
		}
		rows[n] = []string{term.Quote(i.ID), addressText(&i), cmp.Or(i.Zone, "-"), cmp.Or(i.Version, "-"), output.Int(i.Weight), health}
	}
	return out.PrintTable([]string{"ID", "ADDRESS", "ZONE", "VERSION", "WEIGHT", "HEALTH"}, rows)
}

func addressText(i *flotilla.Instance) string {
	if i.Port == 0 {
		return term.Quote(i.Address)
	}
	return term.Quote(net.JoinHostPort(i.Address, strconv.Itoa(i.Port)))
}

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List services", Example: "  $ flotilla service list",
	}
	out, prefix := output.Bind(env, cmd), cmdline.BindPrefix(cmd, "services")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"SERVICE", "INSTANCES", "HEALTHY"}
		return output.List(out, ns.Registry.Services(ctx, *prefix), header, func(s flotilla.ServiceInfo) (any, []string) {
			return map[string]any{"name": s.Name, "instances": s.Instances, "healthy": s.Healthy}, []string{s.Name, output.Int(s.Instances), output.Int(s.Healthy)}
		})
	})
}

func newResolveCommand(env *term.Env) *cobra.Command {
	filter := &flotilla.ResolveOptions{}
	cmd := &cobra.Command{
		Use: "resolve NAME", Short: "Print the instances of a service",
		Example: "  $ flotilla service resolve orders --healthy --zone eu",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().BoolVar(&filter.Healthy, "healthy", false, "leave out instances whose health is critical")
	cmd.Flags().StringVar(&filter.Zone, "zone", "", "only instances of this zone")
	cmd.Flags().StringToStringVar(&filter.Metadata, "metadata", nil, "only instances with this metadata, as name=value")
	config.OnCommandLine(cmd.Flags(), "zone", "metadata")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		instances, err := ns.Registry.Resolve(ctx, args[0], filter)
		if err != nil {
			return err
		}
		return printInstances(out, instances)
	})
}

func newWatchCommand(env *term.Env) *cobra.Command {
	var count int
	cmd := &cobra.Command{
		Use: "watch NAME", Short: "Print the instances of a service, and again after each change",
		Example: "  $ flotilla service watch orders",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().IntVar(&count, "count", 0, "end after so many states; 0 is never")
	return api.WatchCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, _ *api.OutageLog) error {
		return output.Follow(ctx, ns.Registry.Watch(ctx, args[0]), uint64(count), func(instances []flotilla.Instance) error {
			if !out.JSON {
				term.Writeln(env.Out, time.Now().Format(time.TimeOnly), len(instances), "instances")
			}
			return printInstances(out, instances)
		})
	})
}

func newHealthCommand(env *term.Env) *cobra.Command {
	var health flotilla.Health
	var note string
	cmd := &cobra.Command{
		Use: "set-health NAME ID passing|warning|critical", Short: "Change the health of an instance",
		Long:    "Changes the health of an instance, until the instance changes it itself. Callers leave out what is\ncritical: so one can be taken out of the traffic without stopping it.",
		Example: "  $ flotilla service set-health orders 7 critical --note 'to be looked at'",
		PreRunE: cmdline.Arg(2, &health, parseHealth),
	}
	cmd.Flags().StringVar(&note, "note", "", "why, for people")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return ns.Registry.SetHealth(ctx, args[0], args[1], health, note)
	})
}

func newDeregisterCommand(env *term.Env) *cobra.Command {
	return api.NamespaceCommand(env, &cobra.Command{
		Use: "deregister NAME ID", Short: "Remove an instance",
		Example: "  $ flotilla service deregister orders 7",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		gone, err := ns.Registry.Deregister(ctx, args[0], args[1])
		if err == nil && !gone {
			err = exit.NotFoundf("the service %q has no instance %q", args[0], args[1])
		}
		return err
	})
}

func newSetCommand(env *term.Env) *cobra.Command {
	var settings flotilla.ServiceSettings
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Change the settings of a service",
		Long: `Changes the settings of a service. What is not given is the default.

With --keep-percent 50 instances stay listed, as doubtful, when more than half of them lose
their leases within a minute: then the network is more likely at fault than they are.`,
		Example: "  $ flotilla service set orders --keep-percent 50",
	}
	cmd.Flags().IntVar(&settings.KeepPercent, "keep-percent", 0, "keep instances listed when more than this percentage go at the same time; 0 is off")
	cmd.Flags().DurationVar(&settings.KeepFor, "keep-for", 0, "for how long at most (1h)")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return ns.Registry.Set(ctx, args[0], settings)
	})
}

// dnsTTLMax is the maximum of --ttl.
const dnsTTLMax = 24 * time.Hour

type dnsOptions struct {
	env                        *term.Env
	listen, domain             string
	ttl                        time.Duration
	resolvers, parsedResolvers []string
}

func newDNSCommand(env *term.Env) *cobra.Command {
	o := &dnsOptions{env: env}
	cmd := &cobra.Command{
		Use: "dns", Short: "Answer DNS queries about the services of a namespace",
		Long: `Answers DNS queries over UDP and TCP, from memory: A and AAAA records are the addresses of the
healthy instances, SRV records have their ports and weights. It goes on until it is ended.

Programs cannot use an answer that only has the name of another host. If instances have
names as their addresses, name a server with --resolver that can look them up.

DNS has no credentials: whoever reaches the address can ask for all services that the API
key may resolve.`,
		Example: `  $ flotilla service dns --listen 127.0.0.1:8053
  $ dig @127.0.0.1 -p 8053 +short orders.flotilla
  $ dig @127.0.0.1 -p 8053 +short orders.flotilla SRV`,
		PreRunE: func(*cobra.Command, []string) error {
			if o.ttl < 0 || o.ttl > dnsTTLMax || o.ttl%time.Second != 0 {
				return exit.Usagef("--ttl %s: it takes whole seconds, up to %s", o.ttl, dnsTTLMax)
			}
			for _, text := range o.resolvers {
				resolver, err := dns.ParseResolver(text)
				if err != nil {
					return exit.Usagef("--resolver: %w", err)
				}
				o.parsedResolvers = append(o.parsedResolvers, resolver)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&o.listen, "listen", "127.0.0.1:8053", "where to listen, over UDP and TCP")
	cmd.Flags().StringVar(&o.domain, "domain", "flotilla", "the domain that services are in")
	cmd.Flags().DurationVar(&o.ttl, "ttl", 0, "for how long others may keep an answer; 0 is not at all")
	cmd.Flags().StringSliceVar(&o.resolvers, "resolver", nil, "DNS servers that look up instances whose addresses are names outside the domain")
	return api.NamespaceCommand(env, cmd, o.run)
}

func (o *dnsOptions) run(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
	services := ns.Registry.Cache()
	defer services.Close()
	server, err := dns.Listen(ctx, o.listen, o.domain, services, slog.New(slog.NewTextHandler(o.env.Err, nil)))
	if err != nil {
		return err
	}
	server.TTL, server.Resolvers, server.Directory = o.ttl, o.parsedResolvers, ns.Registry
	o.env.Notef("answering DNS queries for *.%s at %s", strings.TrimSuffix(o.domain, "."), server.Addr())
	if err := server.Run(ctx); err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("answer DNS queries: %w", err)
	}
	return nil
}
