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
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clients/dns"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla service`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("service", "Register and discover services",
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
	return 0, exit.Usagef("invalid health %q: expected passing, warning or critical", text)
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
		Use: "resolve NAME", Aliases: []string{"get"}, Short: "List the instances of a service",
		Example: "  $ flotilla service resolve orders --healthy --zone eu",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().BoolVar(&filter.Healthy, "healthy", false, "omit critical instances")
	cmd.Flags().StringVar(&filter.Zone, "zone", "", "filter by zone")
	cmd.Flags().StringToStringVar(&filter.Metadata, "metadata", nil, "filter by metadata, as name=value")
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
		Use: "watch NAME", Short: "List the instances of a service whenever they change",
		Example: "  $ flotilla service watch orders",
	}
	out := output.Bind(env, cmd)
	cmd.Flags().IntVar(&count, "count", 0, "exit after this many lists; 0 means no limit")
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
		Long: `Changes an instance's health. Clients skip critical instances, so you can use this to take an
instance out of service without stopping it.

The instance stays critical until you set another status or its process restarts, regardless of
outages and its own health checks. The other statuses last until the instance next reports one.`,
		Example: "  $ flotilla service set-health orders 7 critical --note 'under investigation'",
		PreRunE: cmdline.Arg(2, &health, parseHealth),
	}
	cmd.Flags().StringVar(&note, "note", "", "human-readable reason")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return ns.Registry.SetHealth(ctx, args[0], args[1], health, note)
	})
}

func newDeregisterCommand(env *term.Env) *cobra.Command {
	return api.NamespaceCommand(env, &cobra.Command{
		Use: "deregister NAME ID", Aliases: []string{"delete"}, Short: "Remove an instance",
		Example: "  $ flotilla service deregister orders 7",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		gone, err := ns.Registry.Deregister(ctx, args[0], args[1])
		if err == nil && !gone {
			err = exit.NotFoundf("service %q has no instance %q", args[0], args[1])
		}
		return err
	})
}

func newSetCommand(env *term.Env) *cobra.Command {
	var settings flotilla.ServiceSettings
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Change the settings of a service",
		Long: `Changes the given settings of a service, and keeps the others. A value of 0 restores the default.
To change only one setting, you also need the service-resolve permission.

With --keep-percent 50, if more than half of the instances lose their leases within a minute, they
stay listed as doubtful. A network failure is then the more likely cause.`,
		Example: "  $ flotilla service set orders --keep-percent 50",
	}
	cmd.Flags().IntVar(&settings.KeepPercent, "keep-percent", 0, "keep instances listed if more than this percentage expire together; 0 disables it")
	cmd.Flags().DurationVar(&settings.KeepFor, "keep-for", 0, "maximum time to keep doubtful instances listed (default 1h)")
	return api.NamespaceCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		if cmd.Flags().Changed("keep-percent") && cmd.Flags().Changed("keep-for") && settings.KeepPercent != 0 {
			return ns.Registry.Set(ctx, args[0], settings) // needs no permission to read
		}
		return ns.Registry.Update(ctx, args[0], func(current *flotilla.ServiceSettings) {
			cmdline.CopyIfGiven(cmd.Flags(), "keep-percent", &current.KeepPercent, settings.KeepPercent)
			cmdline.CopyIfGiven(cmd.Flags(), "keep-for", &current.KeepFor, settings.KeepFor)
		})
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
		Use: "dns", Short: "Run a DNS server for a namespace's services",
		Long: `Serves DNS over UDP and TCP from an in-memory cache, until interrupted. A and AAAA records contain
the addresses of healthy instances, and SRV records contain their ports and weights.

Applications cannot use a response that contains only another host name. If instances register host
names, set --resolver to a server that can resolve them.

DNS is unauthenticated. Anyone who can reach the address can query every service that the API key
can resolve.`,
		Example: `  $ flotilla service dns --listen 127.0.0.1:8053
  $ dig @127.0.0.1 -p 8053 +short orders.flotilla
  $ dig @127.0.0.1 -p 8053 +short orders.flotilla SRV`,
		PreRunE: func(*cobra.Command, []string) error {
			if o.ttl < 0 || o.ttl > dnsTTLMax || o.ttl%time.Second != 0 {
				return exit.Usagef("invalid --ttl %s: expected whole seconds, up to %s", o.ttl, dnsTTLMax)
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
	cmd.Flags().StringVar(&o.listen, "listen", "127.0.0.1:8053", "UDP and TCP listen address")
	cmd.Flags().StringVar(&o.domain, "domain", "flotilla", "DNS domain of the services")
	cmd.Flags().DurationVar(&o.ttl, "ttl", 0, "TTL of DNS records; 0 disables caching")
	cmd.Flags().StringSliceVar(&o.resolvers, "resolver", nil, "DNS servers for resolving instance host names outside the domain")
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
		return fmt.Errorf("serve DNS: %w", err)
	}
	return nil
}
