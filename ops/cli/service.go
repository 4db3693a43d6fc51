package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/dns"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func newServiceCommand(env *Env) *cobra.Command {
	return group("service", "Register services, and find them",
		newServiceRegisterCommand(env), newServiceListCommand(env), newServiceResolveCommand(env), newServiceWatchCommand(env),
		newServiceHealthCommand(env), newServiceDeregisterCommand(env), newServiceSetCommand(env), newServiceDNSCommand(env))
}

// healthText spells a health as people type it.
func healthText(h flotilla.Health) string {
	return strings.ToLower(strings.TrimPrefix(h.String(), "HEALTH_"))
}

func parseHealth(text string) (flotilla.Health, error) {
	for _, h := range []flotilla.Health{flotilla.HealthPassing, flotilla.HealthWarning, flotilla.HealthCritical} {
		if strings.EqualFold(text, healthText(h)) {
			return h, nil
		}
	}
	return 0, usageError{fmt.Errorf("%q is no health: it is passing, warning or critical", text)}
}

func printInstances(env *Env, asJSON bool, instances []flotilla.Instance) error {
	if asJSON {
		shown := make([]object, len(instances))
		for n, i := range instances {
			shown[n] = object{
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
		return printJSON(env.Out, shown)
	}
	rows := make([][]string, len(instances))
	for n, i := range instances {
		health := healthText(i.Health)
		if i.Doubtful {
			health += ", doubtful"
		}
		if i.HealthNote != "" {
			health += ": " + printable([]byte(i.HealthNote))
		}
		rows[n] = []string{printable([]byte(i.ID)), addressText(&i), orDash(i.Zone), orDash(i.Version), strconv.Itoa(i.Weight), health}
	}
	return printTable(env.Out, []string{"ID", "ADDRESS", "ZONE", "VERSION", "WEIGHT", "HEALTH"}, rows)
}

func addressText(i *flotilla.Instance) string {
	if i.Port == 0 {
		return printable([]byte(i.Address))
	}
	return printable([]byte(net.JoinHostPort(i.Address, strconv.Itoa(i.Port))))
}

func orDash(text string) string {
	if text == "" {
		return "-"
	}
	return printable([]byte(text))
}

func newServiceListCommand(env *Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List services", Example: "  $ flotilla service list", Args: args(cobra.NoArgs),
	}
	output, prefix := bindOutput(cmd), bindPrefix(cmd, "services")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		header := []string{"SERVICE", "INSTANCES", "HEALTHY"}
		return printList(env, output.json(), ns.Registry.Services(ctx, *prefix), header, func(s flotilla.ServiceInfo) (any, []string) {
			return map[string]any{"name": s.Name, "instances": s.Instances, "healthy": s.Healthy}, []string{s.Name, strconv.Itoa(s.Instances), strconv.Itoa(s.Healthy)}
		})
	})
}

func newServiceResolveCommand(env *Env) *cobra.Command {
	filter := &flotilla.ResolveOptions{}
	cmd := &cobra.Command{
		Use: "resolve NAME", Short: "Print the instances of a service", Args: args(cobra.ExactArgs(1)),
		Example: "  $ flotilla service resolve orders --healthy --zone eu",
	}
	output := bindOutput(cmd)
	cmd.Flags().BoolVar(&filter.Healthy, "healthy", false, "leave out instances whose health is critical")
	cmd.Flags().StringVar(&filter.Zone, "zone", "", "only instances of this zone")
	config.OnCommandLine(cmd.Flags(), "zone")
	cmd.Flags().StringToStringVar(&filter.Metadata, "metadata", nil, "only instances with this metadata, as name=value")
	config.OnCommandLine(cmd.Flags(), "metadata")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		instances, err := ns.Registry.Resolve(ctx, args[0], filter)
		if err != nil {
			return err
		}
		return printInstances(env, output.json(), instances)
	})
}

func newServiceWatchCommand(env *Env) *cobra.Command {
	var count int
	cmd := &cobra.Command{
		Use: "watch NAME", Short: "Print the instances of a service, and again after each change", Args: args(cobra.ExactArgs(1)),
		Example: "  $ flotilla service watch orders",
	}
	output := bindOutput(cmd)
	cmd.Flags().IntVar(&count, "count", 0, "end after so many states; 0 is never")
	return lastingCommand(env, cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string, _ *interruptions) error {
		return follow(ctx, ns.Registry.Watch(ctx, args[0]), uint64(count), func(instances []flotilla.Instance) error {
			if !output.json() {
				tell(env.Out, time.Now().Format(time.TimeOnly), len(instances), "instances")
			}
			return printInstances(env, output.json(), instances)
		})
	})
}

func newServiceHealthCommand(_ *Env) *cobra.Command {
	var health flotilla.Health
	var note string
	cmd := &cobra.Command{
		Use: "set-health NAME ID passing|warning|critical", Short: "Change the health of an instance", Args: args(cobra.ExactArgs(3)),
		Long:    "Changes the health of an instance, until the instance changes it itself. Callers leave out what is\ncritical: so one can be taken out of the traffic without stopping it.",
		Example: "  $ flotilla service set-health orders 7 critical --note 'to be looked at'",
		PreRunE: func(_ *cobra.Command, args []string) (err error) {
			health, err = parseHealth(args[2])
			return err
		},
	}
	cmd.Flags().StringVar(&note, "note", "", "why, for people")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return ns.Registry.SetHealth(ctx, args[0], args[1], health, note)
	})
}

func newServiceDeregisterCommand(_ *Env) *cobra.Command {
	return namespaceCommand(&cobra.Command{
		Use: "deregister NAME ID", Short: "Remove an instance", Args: args(cobra.ExactArgs(2)),
		Example: "  $ flotilla service deregister orders 7",
	}, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		gone, err := ns.Registry.Deregister(ctx, args[0], args[1])
		if err == nil && !gone {
			err = notFound("the service %q has no instance %q", args[0], args[1])
		}
		return err
	})
}

func newServiceSetCommand(_ *Env) *cobra.Command {
	var settings flotilla.ServiceSettings
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Change the settings of a service", Args: args(cobra.ExactArgs(1)),
		Long: `Changes the settings of a service. What is not given is the default.

With --keep-percent 50 instances stay listed, as doubtful, when more than half of them lose
their leases within a minute: then the network is more likely at fault than they are.`,
		Example: "  $ flotilla service set orders --keep-percent 50",
	}
	cmd.Flags().IntVar(&settings.KeepPercent, "keep-percent", 0, "keep instances listed when more than this percentage go at the same time; 0 is off")
	cmd.Flags().DurationVar(&settings.KeepFor, "keep-for", 0, "for how long at most (1h)")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, args []string) error {
		return ns.Registry.Set(ctx, args[0], settings)
	})
}

// dnsTTLMax is for how long an answer may be kept at most.
const dnsTTLMax = 24 * time.Hour

func newServiceDNSCommand(env *Env) *cobra.Command {
	var listen, domain string
	var ttl time.Duration
	var resolvers, asked []string
	cmd := &cobra.Command{
		Use: "dns", Short: "Answer DNS queries about the services of a namespace", Args: args(cobra.NoArgs),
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
			if ttl < 0 || ttl > dnsTTLMax || ttl%time.Second != 0 {
				return usageError{fmt.Errorf("--ttl %s: it takes whole seconds, up to %s", ttl, dnsTTLMax)}
			}
			for _, text := range resolvers {
				resolver, err := dns.ParseResolver(text)
				if err != nil {
					return usageError{fmt.Errorf("--resolver: %w", err)}
				}
				asked = append(asked, resolver)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:8053", "where to listen, over UDP and TCP")
	cmd.Flags().StringVar(&domain, "domain", "flotilla", "the domain that services are in")
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "for how long others may keep an answer; 0 is not at all")
	cmd.Flags().StringSliceVar(&resolvers, "resolver", nil, "DNS servers that look up instances whose addresses are names outside the domain")
	return namespaceCommand(cmd, func(ctx context.Context, ns *flotilla.Namespace, _ []string) error {
		services := ns.Registry.Cache()
		defer services.Close()
		server, err := dns.Listen(ctx, listen, domain, services, slog.New(slog.NewTextHandler(env.Err, nil)))
		if err != nil {
			return err
		}
		server.TTL, server.Resolvers, server.Directory = ttl, asked, ns.Registry
		tellf(env.Err, "flotilla: answering DNS queries for *.%s at %s\n", strings.TrimSuffix(domain, "."), server.Addr())
		if err := server.Run(ctx); err != nil && !errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("answer DNS queries: %w", err)
		}
		return nil
	})
}
