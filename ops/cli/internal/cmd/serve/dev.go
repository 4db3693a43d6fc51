package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/tenancy"
)

// devTenant is the tenant of dev nodes.
const devTenant tenancy.TenantID = "dev"

const (
	// headerFile holds the Authorization header for curl. Other local users can see command lines, but not this file.
	headerFile = "auth.header"
	// DevShards is the default number of data shards on dev nodes.
	DevShards     = 4
	devClusterMax = 9

	dataShardsFlag = "data-shards"
)

// devOptions holds the flags of `dev`.
type devOptions struct {
	nodeOptions
	config    node.Config
	nodes     int
	stopOnEOF bool
	plan      string
}

// NewDevCommand returns `flotilla dev`. See NewCommand for embedded.
func NewDevCommand(env *term.Env, embedded *node.System) *cobra.Command {
	opts := &devOptions{embedded: embedded}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local node or small cluster for development",
		Long: `Runs a durable local node with a tenant "dev", a namespace "default" and an API key, and prints how
to connect. Data is kept across restarts with the same data directory. --nodes 3 runs three fully
replicated nodes, each with its own directory and ports. Each --listen flag for a single port
accepts a comma-separated address per node. Nodes without an address use free ports.

Every flag can also be set in the environment (FLOTILLA_LISTEN_API for --listen-api) or in the YAML
file given by --config (listen_api).`,
		Example: `  $ flotilla dev
  $ flotilla dev --plan free
  $ flotilla dev --data-dir /tmp/flotilla --listen-api 127.0.0.1:0
  $ flotilla dev --data-dir /tmp/three --nodes 3
  $ flotilla dev --data-dir /tmp/two --nodes 2 --listen-api 127.0.0.1:7700,127.0.0.1:7710`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			opts.apply(&opts.config)
			opts.config.Name = "dev"
			_, unknownPlan := tenancy.PlanLimits(opts.plan)
			if err := errors.Join(unknownPlan, opts.checkNodes(), opts.checkConfigs()); err != nil {
				return exit.Usage(err)
			}
			return withLogging(env, &opts.nodeOptions, &opts.config, func(env *term.Env) error { return runDev(cmd.Context(), env, opts) })
		},
	}
	f := cmd.Flags()
	f.StringVar(&opts.config.DataDir, "data-dir", target.DataDirDefault, "data directory")
	f.IntVar(&opts.nodes, "nodes", 1, "number of nodes; cannot be changed after the first start")
	f.IntVar(&opts.config.DataShards, dataShardsFlag, 0, "number of data shards; can be raised but not lowered (default: 4 in a new directory, otherwise unchanged)")
	f.StringVar(&opts.plan, "plan", "", "plan of the dev tenant: free, standard or unlimited (default: unlimited in a new directory, otherwise unchanged)")
	f.BoolVar(&opts.stopOnEOF, "stop-on-eof", false, "stop when standard input is closed, so that the node does not outlive a killed test")
	f.StringSliceVar(&opts.config.Push.Allow, "push-allow", []string{"127.0.0.0/8", "::1"}, pushAllowUsage)
	bindListeners(f, opts.config.ListenerFlags(true))
	opts.config.AllowOrigins = []string{"tenants"} // makes 'flotilla origin set' take effect
	opts.config.EncryptedVolumes = true            // lets applications create their SQS queues as in production
	opts.bind(f, &opts.config, slog.LevelWarn)
	groupFlags(f)
	return cmd
}

// checkNodes checks that --nodes matches an existing data directory, and sets the shard count for a new one.
func (o *devOptions) checkNodes() error {
	if o.nodes < 1 || o.nodes > devClusterMax {
		return fmt.Errorf("invalid --nodes %d: must be 1 to %d", o.nodes, devClusterMax)
	}
	entries, err := os.ReadDir(o.config.DataDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("--data-dir: %w", err)
	}
	found := 0
	for _, e := range entries {
		if _, ok, _ := datadir.Recorded(filepath.Join(o.config.DataDir, e.Name())); ok && strings.HasPrefix(e.Name(), "n") {
			found++
		}
	}
	if _, ok, _ := datadir.Recorded(o.config.DataDir); ok {
		found = 1
	}
	if found == 0 && o.config.DataShards == 0 {
		o.config.DataShards = DevShards
	}
	if found != 0 && found != o.nodes {
		return fmt.Errorf("--nodes is %d, but %s was created with %d: use --nodes %d or a different directory", o.nodes, o.config.DataDir, found, found)
	}
	return nil
}

// checkConfigs validates the configuration of each node. checkNodes reports an invalid number of nodes.
func (o *devOptions) checkConfigs() error {
	configs, err := o.config.SplitAddresses(min(max(o.nodes, 1), devClusterMax))
	for _, cfg := range configs {
		err = cmp.Or(err, cfg.WithDefaults().Validate())
	}
	return err
}

func runDev(ctx context.Context, env *term.Env, opts *devOptions) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if opts.stopOnEOF {
		go func() {
			_, _ = io.Copy(io.Discard, env.In) // an error also means that the input has ended
			stop()
		}()
	}
	cfg := opts.config
	defer TuneRuntime(env, opts.embedded, &cfg, opts.nodes)()
	cfg.Etcd.Anonymous = &etcd.Anonymous{Tenant: devTenant, Namespace: tenancy.DefaultNamespace}
	cfg.Etcd.Reflection = true
	cfg.Bootstrap = true
	configs, err := cfg.SplitAddresses(opts.nodes)
	if err != nil {
		return err
	}
	if opts.nodes > 1 {
		err = runDevCluster(ctx, env, opts, configs)
	} else {
		err = node.Run(ctx, configs[0], func(ctx context.Context, n *node.Node) error { return devReady(ctx, env, opts, n) })
	}
	if err == nil {
		term.Writeln(env.Err, "flotilla stopped; the data is kept")
	}
	return err
}

// devReady creates the dev tenant, and prints how to connect.
func devReady(ctx context.Context, env *term.Env, opts *devOptions, nodes ...*node.Node) error {
	dataDir := opts.config.DataDir
	file := filepath.Join(dataDir, target.DevFile)
	info, err := prepareTenant(ctx, nodes[0], devTenant, file)
	if err != nil {
		return fmt.Errorf("prepare the dev tenant: %w", err)
	}
	plan, err := applyPlan(ctx, nodes[0], devTenant, opts.plan)
	if err != nil {
		return fmt.Errorf("set the plan of the dev tenant: %w", err)
	}
	if info.OperatorFile, err = filepath.Abs(nodes[0].OperatorFile()); err != nil {
		return err
	}
	if len(nodes) > 1 {
		for _, n := range nodes {
			info.APIURLs, info.EtcdURLs = append(info.APIURLs, n.APIURL()), append(info.EtcdURLs, n.EtcdURL())
		}
	}
	for _, n := range nodes {
		if n.SQSURL() != "" {
			info.SQSURLs = append(info.SQSURLs, n.SQSURL())
		}
	}
	if err := target.WriteTenantFile(file, info); err != nil {
		return err
	}
	header, err := filepath.Abs(filepath.Join(dataDir, headerFile))
	if err != nil {
		return err
	}
	if err := target.WriteSecret(header, []byte("Authorization: Bearer "+info.APIKey+"\n")); err != nil {
		return err
	}
	if err := target.SaveDevNode(file); err != nil {
		env.Notef("other commands will not find this node automatically: %s", err)
	}
	lines := banner(true, nodes...)
	if plan != tenancy.PlanUnlimited {
		lines = fmt.Appendf(lines, "  plan       %s\n", plan)
	}
	return printDev(env, info, lines, dataDir, header)
}

func printDev(env *term.Env, info target.TenantFile, ports []byte, dataDir, header string) error {
	key := info.APIKey
	if !env.Terminal { // keep the key out of logs
		key = "$(cut -d ' ' -f 3 " + term.ShellQuote(header) + ")"
	}
	apis := cmp.Or(strings.Join(info.APIURLs, ","), info.APIURL)
	etcds, trust := cmp.Or(strings.Join(info.EtcdURLs, ","), info.EtcdURL), ""
	if strings.HasPrefix(info.EtcdURL, "https://") {
		trust = " --cacert=CA-FILE"
	}
	return env.Printf(`%[2]s  tenant     %[3]s, namespace %[4]s
  data       %[6]s

In another terminal:

  export FLOTILLA_API_URL=%[11]s
  export FLOTILLA_API_KEY=%[5]s
  curl -H @%[9]s -X PUT --data-binary hello %[1]s/v1/kv/greeting
  curl -H @%[9]s %[1]s/v1/kv/greeting
  %[10]s kv get greeting
  etcdctl --endpoints=%[7]s%[8]s get greeting

Press Ctrl-C to stop.
`, info.APIURL, ports, info.Tenant, info.Namespace, key, dataDir, etcds, trust, term.ShellQuote(header), term.ProgramName(os.Args[0]), apis)
}

// runDevCluster runs several independent nodes in this process.
func runDevCluster(ctx context.Context, env *term.Env, opts *devOptions, configs []node.Config) error {
	count := len(configs)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if err := linkDevNodes(ctx, configs); err != nil {
		return err
	}
	nodes := make([]*node.Node, count)
	errs := make([]error, count)
	var starting, serving, running sync.WaitGroup
	starting.Add(count)
	serving.Add(count)
	for i := range configs {
		running.Go(func() {
			started, served := sync.OnceFunc(starting.Done), sync.OnceFunc(serving.Done)
			defer started()
			defer served()
			// No node leaves the quorum before all nodes have stored their usage.
			configs[i].AfterServing = func() {
				stop() // this node may be stopping because it has failed
				served()
				serving.Wait()
			}
			errs[i] = node.Run(ctx, configs[i], func(ctx context.Context, n *node.Node) error {
				nodes[i] = n
				started()
				return nil
			})
			if errs[i] != nil {
				stop() // if one node fails, stop all of them
			}
		})
	}
	starting.Wait()
	var ready error
	if ctx.Err() == nil {
		ready = devReady(ctx, env, opts, nodes...)
	}
	if ready != nil {
		stop()
	}
	running.Wait()
	return errors.Join(errors.Join(errs...), ready)
}

// untilStop logs only errors during shutdown. Otherwise, each node would warn that the others are unreachable.
type untilStop struct {
	slog.Handler

	stops <-chan struct{}
}

// Enabled implements slog.Handler.
func (h untilStop) Enabled(ctx context.Context, level slog.Level) bool {
	select {
	case <-h.stops:
		return level >= slog.LevelError
	default:
		return h.Handler.Enabled(ctx, level)
	}
}

// WithAttrs implements slog.Handler.
func (h untilStop) WithAttrs(attrs []slog.Attr) slog.Handler {
	return untilStop{h.Handler.WithAttrs(attrs), h.stops}
}

// WithGroup implements slog.Handler.
func (h untilStop) WithGroup(name string) slog.Handler {
	return untilStop{h.Handler.WithGroup(name), h.stops}
}

// linkDevNodes turns the configurations into those of one cluster. The peer ports can differ from an earlier start.
func linkDevNodes(ctx context.Context, configs []node.Config) error {
	ports, err := freePorts(ctx, 2*len(configs))
	if err != nil {
		return err
	}
	for i := range configs {
		c := &configs[i]
		c.Name, c.JoinSecretFile = fmt.Sprintf("n%d", i+1), filepath.Join(c.DataDir, node.JoinSecretName)
		c.DataDir, c.Log = filepath.Join(c.DataDir, c.Name), slog.New(untilStop{c.Log.Handler(), ctx.Done()})
		c.ListenPeer, c.ListenRaft = ports[2*i], ports[2*i+1]
		if i > 0 {
			c.Bootstrap, c.Join = false, []string{ports[0]}
		}
	}
	return nil
}

// The ports are below the ephemeral range, so that an outgoing connection cannot take one before its node listens.
const (
	devPortsFrom = 10_000
	devPortsTo   = 20_000
	// devPortsTried limits the attempts that find a port in use.
	devPortsTried = 1000
)

// freePorts finds unused loopback addresses.
func freePorts(ctx context.Context, count int) ([]string, error) {
	var addresses []string
	var lc net.ListenConfig
	for taken := 0; len(addresses) < count; {
		port := devPortsFrom + rand.N(devPortsTo-devPortsFrom) //nolint:gosec // not security-sensitive
		listener, err := lc.Listen(ctx, "tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			if taken++; taken == devPortsTried {
				return nil, fmt.Errorf("find a free port: %w", err)
			}
			continue
		}
		defer listener.Close() // keep all open until the end, so that the ports are distinct
		addresses = append(addresses, listener.Addr().String())
	}
	return addresses, nil
}
