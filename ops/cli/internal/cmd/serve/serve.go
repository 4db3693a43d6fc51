// Package serve implements `flotilla serve` and `flotilla dev`, which run nodes.
package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/gateway/services/push"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/tenancy"
)

// serveOptions holds the flags of `serve`.
type serveOptions struct {
	nodeOptions
	config node.Config
	roles  []string
	tenant string
	push   bool
}

const (
	roleHost    = "host"
	roleGateway = "gateway"

	acceptOlderCopyFlag = "accept-older-copy"

	pushAllowUsage = "comma-separated non-public addresses and `ranges` that push targets may use, with HTTP or HTTPS"
)

// NewCommand returns `flotilla serve`. embedded is nil unless the node shares its process with others, as in tests.
func NewCommand(env *term.Env, embedded *node.System) *cobra.Command {
	opts := &serveOptions{embedded: embedded}
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a cluster node",
		Long: `Runs a cluster node. The first node creates the cluster (--bootstrap). Other nodes join through the
peer address of any running node (--join). With three or more nodes, the cluster keeps three
replicas of each shard and replaces lost replicas automatically. Restarts with the same data
directory need neither flag.

If all nodes share the same flags, as in containers, list all of them in --join and set
--bootstrap-expect to their number. A new node joins an existing cluster if it finds one. If all
nodes report that they have none, one of them creates it. You can leave these flags set: a node that
has lost its data never creates a second cluster.

Nodes communicate over the peer and Raft ports, using mutual TLS. They authenticate with
certificates from the cluster's CA (see 'flotilla cert'), or else with a join secret. A node
generates that secret in --join-secret-file, so one user's nodes on one machine share it. Copy the
file to other machines before their nodes start. Unencrypted client ports are restricted to this
machine unless --insecure is set.

On SIGTERM, a node transfers leadership of its shards before it exits. If a node loses its data
directory, start it with an empty one and the same --node-name. It restores its data from the
others.

Every flag can also be set in the environment (FLOTILLA_LISTEN_API for --listen-api) or in the YAML
file given by --config (listen_api), except --accept-older-copy, which applies to a single start.`,
		Example: `  $ flotilla cert ca && flotilla cert node n1 --host n1.example.com
  $ flotilla serve --node-name n1 --data-dir /var/lib/flotilla --cert-dir certs \
      --listen-peer :7701 --listen-raft :7702 --listen-api :7700 --bootstrap --tenant acme
  $ flotilla serve --node-name n2 --data-dir /var/lib/flotilla --cert-dir certs \
      --listen-peer :7701 --listen-raft :7702 --listen-api :7700 --join n1.example.com:7701`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := opts.complete(); err != nil {
				return exit.Usage(err)
			}
			if file := cmd.Flag(config.FileFlag).Value.String(); file != "" {
				opts.config.CheckSettings = func() error { return checkSettings(env, cmd, file) }
			}
			return withLogging(env, &opts.nodeOptions, &opts.config, func(env *term.Env) error { return runServe(cmd.Context(), env, opts) })
		},
	}
	f := cmd.Flags()
	c := &opts.config
	f.StringVar(&c.DataDir, "data-dir", "flotilla-data", "the node's data directory")
	f.StringVar(&c.Name, "node-name", "", "unique name of the node (default: the host name)")
	f.StringVar(&c.Region, "region", "", "failure domain above the zone; a cluster in three regions survives the loss of one")
	f.StringVar(&c.Zone, "zone", "", "failure domain, such as a data center; replicas are spread across zones")
	f.BoolVar(&c.Bootstrap, "bootstrap", false, "create a cluster if the data directory is new, unless the node has lost its disk")
	f.IntVar(&c.BootstrapExpect, "bootstrap-expect", 0, "create a cluster once all nodes in --join respond, none has a cluster, and there are at least `count` of them")
	f.StringVar(&c.FirstOperatorFile, "first-operator-file", "", "file with the initial operator credential for a new cluster (default: generate operator.token in --credentials-dir)")
	f.StringSliceVar(&c.Join, "join", nil, "comma-separated peer addresses of cluster nodes")
	f.StringVar(&c.JoinSecretFile, "join-secret-file", "", "`file` with the secret that nodes without certificates share; generated if it is missing (default: flotilla/"+node.JoinSecretName+" in the user's configuration directory)")
	f.BoolVar(&c.AcceptOlderCopy, acceptOlderCopyFlag, false, "start from an older copy of the data directory; later writes may be lost")
	config.ForOneStart(f, acceptOlderCopyFlag)
	f.DurationVar(&c.JoinTimeout, "join-timeout", time.Minute, "how long a new node tries to join before it gives up")
	f.StringSliceVar(&opts.roles, "roles", []string{roleHost, roleGateway}, "node roles: host,gateway, or only gateway for a node without replicas")
	f.IntVar(&c.DataShards, dataShardsFlag, 0, "number of data shards; can be raised but not lowered (default: 16 in a new cluster, otherwise unchanged)")
	f.IntVar(&c.Replication, "replicas", 3, "voting replicas per shard in a new cluster")
	f.DurationVar(&c.ReplaceAfter, "replace-after", 5*time.Minute, "how long a node may be dead before its replicas are replaced")
	f.Float64Var(&c.HotShardPercent, "hot-shard-percent", 40, "load at which namespaces move off a shard, in percent of its capacity; use the same value on all nodes")
	f.DurationVar(&c.ElectionTimeout, "election-timeout", node.ElectionTimeoutDefault, "how long followers wait for a silent leader; use at least five times the slowest disk sync, on all nodes")
	f.BoolVar(&c.EncryptedVolumes, "encrypted-volumes", false, "declare that the volumes of all nodes are encrypted, so that SQS queues accept and report encryption")
	f.DurationVar(&c.ScrubInterval, "scrub-interval", node.ScrubIntervalDefault, "how often the node verifies the checksums of all its files, and compares its rows with other replicas")
	f.StringVar(&opts.tenant, "tenant", "", "create this tenant on the unlimited plan, and write its API key to tenant-NAME.json in --credentials-dir")
	bindListeners(f, c.ListenerFlags(false))
	f.StringVar(&c.TLS.Dir, "cert-dir", "", "directory with ca.crt, node-NAME.crt and node-NAME.key from 'flotilla cert'; used by all ports without their own certificate")
	f.BoolVar(&opts.push, "push", true, "send requests to push targets from this node; with --push=false, other nodes send them")
	f.StringSliceVar(&c.Push.Allow, "push-allow", nil, pushAllowUsage+" (default none)")
	f.StringVar(&c.Push.Proxy, "push-proxy", "", "`URL` of an egress proxy for push targets, which must block private addresses (default none)")
	f.IntVar(&c.Push.Concurrency, "push-concurrency", push.ConcurrencyDefault, "limit for this node's concurrent requests to push targets")
	f.StringSliceVar(&c.TrustedProxies, "trusted-proxies", nil, "comma-separated addresses and ranges (10.0.0.0/8) of HTTP proxies whose X-Forwarded-For header is trusted (default none)")
	f.StringSliceVar(&c.ProxyProtocolFrom, "proxy-protocol-from", nil, "comma-separated addresses and ranges of TCP load balancers, which must send a PROXY protocol header (default none)")
	f.StringSliceVar(&c.ProxyProtocolPorts, "proxy-protocol-ports", nil, "comma-separated ports that --proxy-protocol-from applies to: api, etcd, sqs and ops (default: all but ops)")
	f.BoolVar(&c.Insecure, "insecure", false, "allow remote access to unencrypted ports")
	f.Int64Var(&c.SnapshotBytesPerSecond, "snapshot-bytes-per-second", 64<<20, "bandwidth limit for sending snapshots to other nodes")
	opts.bind(f, c, slog.LevelInfo)
	groupFlags(f)
	return cmd
}

// complete turns the flags into the node's configuration, and checks it.
func (o *serveOptions) complete() error {
	o.apply(&o.config)
	o.config.Push.Off = !o.push
	settings, err := settingsDir()
	if o.config.JoinSecretFile == "" && err == nil {
		o.config.JoinSecretFile, o.config.JoinSecretOptional = filepath.Join(settings, node.JoinSecretName), true
	}
	o.config.GuardBootstrap, o.config.NotesDir = true, cmp.Or(o.config.CredentialsDir, settings)
	for _, role := range o.roles {
		if role != roleHost && role != roleGateway {
			return fmt.Errorf("invalid role %q in --roles: expected host or gateway", role)
		}
	}
	if !slices.Contains(o.roles, roleGateway) {
		return errors.New("--roles must include gateway")
	}
	o.config.GatewayOnly = !slices.Contains(o.roles, roleHost)
	if o.config.GatewayOnly {
		o.config.ListenRaft = ""
	}
	if o.tenant != "" {
		if o.config.RootKeyFile != "" && o.config.CredentialsDir == "" {
			return errors.New("with --root-key-file, the API key of --tenant is not written to the data directory: set --credentials-dir")
		}
		if err := tenancy.ValidateName("tenant", o.tenant); err != nil {
			return fmt.Errorf("--tenant: %w", err)
		}
	}
	return o.config.WithDefaults().Validate()
}

// settingsDir returns the directory for the default join secret. A system service often runs without HOME, and still has to share the
// secret with its user's other nodes.
func settingsDir() (string, error) {
	dir, err := target.SettingsDir()
	if err == nil {
		return dir, nil
	}
	account, lookupErr := user.Current()
	if lookupErr != nil || !filepath.IsAbs(account.HomeDir) {
		return "", err
	}
	return filepath.Join(account.HomeDir, ".config", "flotilla"), nil
}

// checkSettings reads a configuration file into the flags of a new command, as the next start will.
func checkSettings(env *term.Env, running *cobra.Command, file string) error {
	flags := NewCommand(env, nil).Flags()
	running.InheritedFlags().VisitAll(func(f *pflag.Flag) { flags.String(f.Name, "", "") })
	if err := flags.Set(config.FileFlag, file); err != nil {
		return err
	}
	return config.Fill(flags, env.LookupEnv)
}

func runServe(ctx context.Context, env *term.Env, opts *serveOptions) error {
	cfg := opts.config
	if cfg.AcceptOlderCopy {
		cfg.Log.Warn("accepting the data directory even if it is an older copy: remove --"+acceptOlderCopyFlag+" before the next start",
			"data_dir", cfg.DataDir)
	}
	defer TuneRuntime(env, opts.embedded, &cfg, 1)()
	return node.Run(ctx, cfg, func(ctx context.Context, n *node.Node) error {
		if opts.tenant == "" {
			return env.Printf("%s", banner(false, n))
		}
		file := filepath.Join(cmp.Or(cfg.CredentialsDir, cfg.DataDir), "tenant-"+opts.tenant+".json")
		if err := keepUnknownKey(ctx, n, file); err != nil {
			return fmt.Errorf("keep the earlier API key in %s: %w", file, err)
		}
		if _, err := prepareTenant(ctx, n, tenancy.TenantID(opts.tenant), file); err != nil {
			return fmt.Errorf("prepare the tenant %s: %w", opts.tenant, err)
		}
		tenant, err := n.Catalog().Tenant(ctx, tenancy.TenantID(opts.tenant))
		if err != nil {
			return fmt.Errorf("look up the tenant %s: %w", opts.tenant, err)
		}
		return env.Printf("%s  tenant     %s\n  API key    in %s\n", banner(false, n), describeTenant(tenant), file)
	})
}

// banner lists the nodes' ports. With dev, it adds hints and omits internal ports. It returns bytes, because
// Printf escapes the newlines in a string argument.
func banner(dev bool, nodes ...*node.Node) []byte {
	var text strings.Builder
	var consoles []string
	for _, e := range nodes[0].Endpoints() {
		if dev && e.Internal {
			continue
		}
		fmt.Fprintf(&text, "\n  %-10s %s", e.Label, e.Address)
		for _, n := range nodes[1:] {
			for _, other := range n.Endpoints() {
				if other.Label == e.Label {
					fmt.Fprintf(&text, ",%s", other.Address)
				}
			}
		}
		if dev && e.Hint != "" {
			fmt.Fprintf(&text, "   (%s)", e.Hint)
		}
		if e.Console != "" {
			consoles = append(consoles, e.Address+"/console/ for "+e.Console)
		}
	}
	return term.Escape(fmt.Appendf(nil, "flotilla is ready\n%s\n  consoles   %s\n", &text, strings.Join(consoles, ", ")))
}

// backupRate leaves most of a node's disk and network bandwidth for clients.
const backupRate = 32e6

// nodeOptions holds the flags that `serve` and `dev` share.
type nodeOptions struct {
	embedded  *node.System
	logLevel  slog.Level
	logFormat logFormat
	accessLog string
	reserve   uint64
}

func (o *nodeOptions) bind(f *pflag.FlagSet, c *node.Config, level slog.Level) {
	origins := "comma-separated browser origins allowed to call the API, such as https://app.example.com or https://*.example.com; * allows all, and tenants uses each tenant's list"
	if len(c.AllowOrigins) == 0 {
		origins += " (default none)"
	}
	f.StringSliceVar(&c.AllowOrigins, "allow-origins", c.AllowOrigins, origins)
	f.BoolVar(&c.PrivateIssuers, "allow-private-issuers", false, "allow tenants to use OpenID Connect issuers at non-public addresses")
	f.StringVar(&c.PublicAPIURL, "public-api-url", "", "`URL` at which browsers reach the API, for single sign-on (default: this node's advertised address)")
	f.StringVar(&c.PublicOpsURL, "public-ops-url", "", "`URL` at which browsers reach the ops port, for single sign-on (default: this node's address)")
	f.DurationVar(&c.Etcd.ProgressInterval, "etcd-watch-progress-interval", 10*time.Minute, "interval between progress notifications for idle etcd watches that request them")
	f.StringSliceVar(&c.EtcdOperators, "etcd-operators", nil, "comma-separated `operators` who may manage users and roles through the etcd v3 API; COMMON-NAME=OPERATOR maps a client certificate to an operator, as in root=kamaji (default none)")
	f.StringSliceVar(&c.EtcdServerNames, "etcd-server-names", nil, "comma-separated TLS server `names` that select a namespace on the etcd port, as in events=events.etcd.example.com (default none)")
	f.StringSliceVar(&c.ListenEtcdNamespaces, "listen-etcd-namespaces", nil, "additional comma-separated etcd v3 API `addresses` that each select a namespace, as in events=127.0.0.1:2381 (default none)")
	f.StringVar(&c.RootKeyFile, "root-key-file", "", "`file` outside the data directory with the keys that encrypt the master keys, one per line; use the same keys on all nodes (default none)")
	f.StringVar(&c.LostRootKey, "lost-root-key", "", "start without the root key with this `ID`; once all nodes do, the master keys are replaced: see 'flotilla master-key'")
	f.StringVar(&c.CredentialsDir, "credentials-dir", "", "`directory` for a new cluster's first credentials, such as operator.token (default: the data directory)")
	f.Int64Var(&c.Store.CacheBytes, "cache-bytes", 0, "size of the store's cache; 0 means an eighth of the available memory (a quarter in builds with cgo)")
	f.Uint64Var(&o.reserve, "disk-reserve-bytes", 0, "reject writes when free disk space falls below this; 0 means 512 MiB")
	o.logLevel = level
	f.Var(cmdline.Value("level", level.String(), o.setLogLevel), "log-level", "minimum log `level`: debug, info, warn or error")
	f.Var(&o.logFormat, "log-format", "log `format`: text or json")
	f.StringVar(&o.accessLog, "access-log", "", "log each call as a JSON line to this `file`, or - for stderr; the file is recreated after rotation (default none)")
	f.StringVar(&c.Backups.To, "backup-to", "", "back up the cluster automatically to this `location`, a shared network directory or a bucket; see 'flotilla backup' (default none)")
	f.DurationVar(&c.Backups.Every, "backup-every", time.Hour, "interval between automatic backups")
	f.DurationVar(&c.Backups.KeepWithin, "backup-keep-within", 0, "how long to keep automatic backups; 0 means forever")
	f.DurationVar(&c.Backups.LockFor, "backup-lock-for", 0, "protect automatic backups from deletion for this long; requires an S3 bucket with Object Lock (default no lock)")
	c.Backups.Rate = backupRate
	f.Var(&c.Backups.Rate, "backup-rate", "maximum transfer rate of automatic backups, before compression")
	f.StringSliceVar(&c.Backups.EncryptTo, "backup-encrypt-to", nil, "encrypt automatic backups to these comma-separated age public `keys` or key files (default none)")
	f.DurationVar(&c.SlowOperation, "slow-operation", 500*time.Millisecond, "log a timing breakdown of operations that take at least this long; 0 disables it")
	f.BoolVar(&c.HoldUpgrade, "hold-upgrade", false, "if this version supports a higher feature level than the cluster uses, hold the level until 'flotilla upgrade finalize', so that nodes can be downgraded")
	f.String(config.FileFlag, "", "YAML configuration file")
}

// apply sets the fields that are derived from flags.
func (o *nodeOptions) apply(c *node.Config) {
	if o.reserve > 0 {
		c.Disk = datadir.Watermark{LowBytes: o.reserve, HighBytes: o.reserve + o.reserve/4}
	}
}

// bindListeners adds the flags that follow from the node's listener table.
func bindListeners(f *pflag.FlagSet, flags []node.Flag) {
	for _, flag := range flags {
		f.Var(flag, flag.Name, flag.Usage)
	}
}

func (o *nodeOptions) setLogLevel(name string) error {
	if strings.EqualFold(name, "warning") {
		name = "warn"
	}
	if err := o.logLevel.UnmarshalText([]byte(name)); err != nil {
		return errors.New("expected debug, info, warn or error")
	}
	return nil
}
