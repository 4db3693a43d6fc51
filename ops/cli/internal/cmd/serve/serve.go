// Package serve implements `flotilla serve` and `flotilla dev`, which run nodes.
package serve

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/flotillakv/flotilla/gateway/sqs"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/config"
	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/tenancy"
)

// serveOptions holds the flags of `serve`.
type serveOptions struct {
	nodeOptions
	config node.Config
	roles  []string
	tenant string
}

const (
	roleHost    = "host"
	roleGateway = "gateway"

	acceptOlderCopyFlag = "accept-older-copy"
)

// NewCommand returns `flotilla serve`. embedded is nil unless the node shares its process with others, as in tests.
func NewCommand(env *term.Env, embedded *node.System) *cobra.Command {
	opts := &serveOptions{nodeOptions: nodeOptions{embedded: embedded}}
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node of a cluster",
		Long: `Runs a node of a cluster. The first node makes the cluster (--bootstrap); every
other joins it through the peer address of any that runs (--join). A cluster of
three nodes or more keeps each shard on three of them by itself, and replaces
what is lost. Later starts with the same data directory need neither flag.

Where all nodes have the same flags, as in containers, give each --join with all
of them, and --bootstrap-expect with their number. A new node then joins if one of
them has a cluster. If all of them answer that they have none, one of them makes
it. These flags can stay: a node that has lost its data never makes a second cluster.

Nodes talk to each other on two ports, peer and raft, which are encrypted and
where both sides show certificates of the cluster's authority; see 'flotilla
cert'. A port that is not encrypted is for this machine alone, unless --insecure
is said.

A node that is stopped (SIGTERM) first has others lead its shards. One that has
lost its data directory is started with an empty one under the same --node-name:
what it had is filled in again from the others.

Every flag but --accept-older-copy, which is for one start, can also be set in
the environment (FLOTILLA_LISTEN_API for --listen-api) or in the YAML file that
--config names (listen_api).`,
		Example: `  $ flotilla cert ca && flotilla cert node n1 --host n1.example.com
  $ flotilla serve --node-name n1 --data-dir /var/lib/flotilla --cert-dir certs \
      --listen-peer :7701 --listen-raft :7702 --listen-api :7700 --bootstrap --tenant acme
  $ flotilla serve --node-name n2 --data-dir /var/lib/flotilla --cert-dir certs \
      --listen-peer :7701 --listen-raft :7702 --listen-api :7700 --join n1.example.com:7701`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := opts.complete(); err != nil {
				return exit.Usage(err)
			}
			return withLogging(env, &opts.nodeOptions, &opts.config, func(env *term.Env) error { return runServe(cmd.Context(), env, opts) })
		},
	}
	f := cmd.Flags()
	c := &opts.config
	f.StringVar(&c.DataDir, "data-dir", "flotilla-data", "directory of the node's data")
	f.StringVar(&c.Name, "node-name", "", "name of the node, which no other has (default the name of this host)")
	f.StringVar(&c.Zone, "zone", "", "failure domain, such as a data center; replicas are spread over them")
	f.BoolVar(&c.Bootstrap, "bootstrap", false, "make a new cluster, if the data directory is new")
	f.IntVar(&c.BootstrapExpect, "bootstrap-expect", 0, "make a new cluster with the nodes of --join once all of them answer, none has a cluster, and they are at least this `many`")
	f.StringVar(&c.FirstOperatorFile, "first-operator-file", "", "file with the credential that the first operator of a new cluster gets (default: one is made, in operator.token in the data directory)")
	f.StringSliceVar(&c.Join, "join", nil, "peer addresses of nodes of the cluster, by comma")
	f.BoolVar(&c.AcceptOlderCopy, acceptOlderCopyFlag, false, "serve from a data directory that was put back to an older copy: what was written since may be lost")
	config.ForOneStart(f, acceptOlderCopyFlag)
	f.DurationVar(&c.JoinTimeout, "join-timeout", time.Minute, "how long a new node tries to join before it gives up")
	f.StringSliceVar(&opts.roles, "roles", []string{roleHost, roleGateway}, "what the node does: host and gateway, or gateway alone, without replicas")
	f.IntVar(&c.DataShards, dataShardsFlag, 0, "shards that hold namespaces: more than there are adds some, fewer is refused (default 16 in a new cluster, else those there are)")
	f.IntVar(&c.Replication, "replicas", 3, "replicas of each shard that vote, in a new cluster")
	f.DurationVar(&c.ReplaceAfter, "replace-after", 5*time.Minute, "how long a node may be dead before its replicas are replaced")
	f.DurationVar(&c.ScrubInterval, "scrub-interval", node.ScrubIntervalDefault, "how often the node verifies the checksums of all its files, and compares its rows with other replicas")
	f.StringVar(&opts.tenant, "tenant", "", "make this tenant, and write its API key to tenant-NAME.json in the data directory")
	bindAddresses(f, &c.Addresses)
	f.StringVar(&c.ListenPeer, "listen-peer", "127.0.0.1:7701", "address of the RPC between nodes")
	f.StringVar(&c.ListenRaft, "listen-raft", "127.0.0.1:7702", "address of Raft between nodes")
	f.StringVar(&c.AdvertiseAPI, "advertise-api", "", "host:port under which clients reach the API (default where it listens, by the host's name if that is every address)")
	f.StringVar(&c.AdvertisePeer, "advertise-peer", "", "host:port under which other nodes reach the peer port (default where it listens, by the host's name if that is every address)")
	f.StringVar(&c.AdvertiseRaft, "advertise-raft", "", "host:port under which other nodes reach the Raft port (default where it listens, by the host's name if that is every address)")
	bindTLS(f, &c.TLS)
	f.BoolVar(&c.PrivateIssuers, "allow-private-issuers", false, "let tenants' OpenID Connect issuers be at addresses that are not public")
	f.StringSliceVar(&c.TrustedProxies, "trusted-proxies", nil, "addresses and ranges (10.0.0.0/8) of load balancers, by comma, whose X-Forwarded-For tells where requests come from (default none)")
	f.BoolVar(&c.Insecure, "insecure", false, "let others reach ports that are not encrypted")
	f.Int64Var(&c.SnapshotBytesPerSecond, "snapshot-bytes-per-second", 64<<20, "bound on what snapshots for other nodes take of the network")
	opts.bind(f, c, slog.LevelInfo)
	return cmd
}

// complete turns the flags into the node's configuration, and checks it.
func (o *serveOptions) complete() error {
	o.apply(&o.config)
	for _, role := range o.roles {
		if role != roleHost && role != roleGateway {
			return fmt.Errorf("--roles has %q, and takes host and gateway", role)
		}
	}
	if !slices.Contains(o.roles, roleGateway) {
		return errors.New("--roles is without gateway, but every node is one")
	}
	o.config.GatewayOnly = !slices.Contains(o.roles, roleHost)
	if o.config.GatewayOnly {
		o.config.ListenRaft = ""
	}
	if o.tenant != "" {
		if err := tenancy.ValidateName("tenant", o.tenant); err != nil {
			return fmt.Errorf("--tenant: %w", err)
		}
	}
	return o.config.WithDefaults().Validate()
}

func runServe(ctx context.Context, env *term.Env, opts *serveOptions) error {
	cfg := opts.config
	if cfg.AcceptOlderCopy {
		cfg.Log.Warn("this start takes the data directory as it is, also if it is an older copy: start without --"+acceptOlderCopyFlag+" from now on",
			"data_dir", cfg.DataDir)
	}
	defer TuneRuntime(env, opts.embedded, &cfg, 1)()
	return node.Run(ctx, cfg, func(ctx context.Context, n *node.Node) error {
		if opts.tenant == "" {
			return printServe(env, n, "")
		}
		file := filepath.Join(cfg.DataDir, "tenant-"+opts.tenant+".json")
		if _, err := prepareTenant(ctx, n, tenancy.TenantID(opts.tenant), file); err != nil {
			return fmt.Errorf("prepare the tenant %s: %w", opts.tenant, err)
		}
		return printServe(env, n, file)
	})
}

func printServe(env *term.Env, n *node.Node, tenantFile string) error {
	err := env.Printf(`flotilla is ready

  API        %[1]s
  etcd v3    %[2]s
  operators  %[3]s
  peers      %[4]s
  consoles   %[1]s/console/ for tenants, %[3]s/console/ for operators
`, n.APIURL(), n.EtcdURL(), n.OpsURL(), n.PeerAddress())
	if err == nil && n.SQSURL() != "" {
		err = env.Printf("  SQS        %s\n", n.SQSURL())
	}
	if err == nil && tenantFile != "" {
		err = env.Printf("  API key    in %s\n", tenantFile)
	}
	return err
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
	origins := "sites whose pages may call the API from a browser, by comma, such as https://app.example.com or https://*.example.com; * is all, and tenants those that each tenant names"
	if len(c.AllowOrigins) == 0 {
		origins += " (default none)"
	}
	f.StringSliceVar(&c.AllowOrigins, "allow-origins", c.AllowOrigins, origins)
	f.DurationVar(&c.Etcd.ProgressInterval, "etcd-watch-progress-interval", 10*time.Minute, "how often an idle etcd watch that asks for it is told the revision")
	f.StringSliceVar(&c.EtcdOperators, "etcd-operators", nil, "`operators` who may manage users and roles through the etcd v3 API, by comma; with COMMON-NAME=OPERATOR a client certificate stands for one, as in root=kamaji (default none)")
	f.StringSliceVar(&c.EtcdServerNames, "etcd-server-names", nil, "TLS server `names` that choose a namespace on the etcd port, by comma, as in events=events.etcd.example.com (default none)")
	f.StringVar(&c.SQSRegion, "sqs-region", sqs.RegionDefault, "region that clients of SQS sign for, the same on all nodes")
	f.Int64Var(&c.Store.CacheBytes, "cache-bytes", 0, "memory for the cache of the store; 0 is a quarter of what the process may use")
	f.Uint64Var(&o.reserve, "disk-reserve-bytes", 0, "free bytes of disk under which writes are refused; 0 is 512 MiB")
	o.logLevel = level
	f.Var(cmdline.Value("level", level.String(), o.setLogLevel), "log-level", "least severe `level` of log lines to print: debug, info, warn, error")
	f.Var(&o.logFormat, "log-format", "`format` of log lines: text or json")
	f.StringVar(&o.accessLog, "access-log", "", "`file` that gets a line in JSON for each call, or - for stderr; one that was moved away is made anew (default none)")
	f.StringVar(&c.Backups.To, "backup-to", "", "back the whole cluster up to this `place` by itself: a shared network directory, or a bucket; see 'flotilla backup' (default none)")
	f.DurationVar(&c.Backups.Every, "backup-every", time.Hour, "how much time lies between two of these backups")
	f.DurationVar(&c.Backups.KeepWithin, "backup-keep-within", 0, "for how long they are kept; 0 is for ever")
	f.DurationVar(&c.Backups.LockFor, "backup-lock-for", 0, "for how long nobody can delete them; takes a bucket of S3 with object lock (default no lock)")
	c.Backups.Rate = backupRate
	f.Var(&c.Backups.Rate, "backup-rate", "how many bytes a second they copy at most, counted as they are before they are compressed")
	f.StringSliceVar(&c.Backups.EncryptTo, "backup-encrypt-to", nil, "encrypt them to these public `keys` of age, or to those in files, by comma (default none)")
	f.DurationVar(&c.SlowOperation, "slow-operation", 500*time.Millisecond, "log where the time went of operations that take this long or longer; 0 logs none")
	f.BoolVar(&c.HoldUpgrade, "hold-upgrade", false, "if this version supports a higher feature level than the cluster uses, hold the level until 'flotilla upgrade finalize', so that every node can go back")
	f.String(config.FileFlag, "", "YAML file with settings")
}

// apply sets the fields that are derived from flags.
func (o *nodeOptions) apply(c *node.Config) {
	if o.reserve > 0 {
		c.Disk = datadir.Watermark{LowBytes: o.reserve, HighBytes: o.reserve + o.reserve/4}
	}
}

// bindAddresses adds the flags for the client and ops ports.
func bindAddresses(f *pflag.FlagSet, a *node.Addresses) {
	f.StringVar(&a.ListenAPI, "listen-api", "127.0.0.1:7700", "address of the API; port 0 takes a free one")
	f.StringVar(&a.ListenOps, "listen-ops", "127.0.0.1:7703", "address of the operators' port")
	f.StringVar(&a.ListenEtcd, listenEtcdFlag, "127.0.0.1:2379", "address of the etcd v3 API; port 0 takes a free one")
	f.StringSliceVar(&a.ListenEtcdNamespaces, "listen-etcd-namespaces", nil, "further `addresses` of the etcd v3 API that choose a namespace, by comma, as in events=127.0.0.1:2381 (default none)")
	f.StringVar(&a.ListenSQS, "listen-sqs", "", "address of SQS's protocol, such as 127.0.0.1:9324, which has the API's certificate (default none)")
	f.StringVar(&a.AdvertiseEtcd, "advertise-etcd", "", "host:port under which clients reach the etcd v3 API (default where it listens, by the host's name if that is every address)")
}

// bindTLS adds the certificate flags for all ports.
func bindTLS(f *pflag.FlagSet, t *node.TLS) {
	f.StringVar(&t.Dir, "cert-dir", "", "directory with ca.crt and node-NAME.crt and .key, as 'flotilla cert' makes them, which all ports use that have no certificate of their own")
	f.StringVar(&t.Cluster.CAFile, "cluster-ca-file", "", "authority in PEM of the nodes' certificates")
	f.StringVar(&t.Cluster.CertFile, "cluster-cert-file", "", "certificate in PEM that the node shows to other nodes")
	f.StringVar(&t.Cluster.KeyFile, "cluster-key-file", "", "key of the certificate, in PEM")
	f.StringVar(&t.API.CertFile, "api-cert-file", "", "certificate in PEM, which turns on TLS for the API")
	f.StringVar(&t.API.KeyFile, "api-key-file", "", "key of the certificate, in PEM")
	f.StringVar(&t.API.CAFile, "api-client-ca-file", "", "authority in PEM whose client certificates are let in by API key id")
	f.StringVar(&t.Ops.CertFile, "ops-cert-file", "", "certificate in PEM, which turns on TLS for the operators' port")
	f.StringVar(&t.Ops.KeyFile, "ops-key-file", "", "key of the certificate, in PEM")
	bindEtcdTLS(f, t)
}

// bindEtcdTLS adds the certificate flags for the etcd port.
func bindEtcdTLS(f *pflag.FlagSet, t *node.TLS) {
	f.StringVar(&t.Etcd.CertFile, "etcd-cert-file", "", "certificate in PEM, which turns on TLS for the etcd v3 API")
	f.StringVar(&t.Etcd.KeyFile, "etcd-key-file", "", "key of the certificate, in PEM")
	f.StringVar(&t.Etcd.CAFile, "etcd-client-ca-file", "", "authority in PEM whose client certificates are let in by API key id or user name")
}

func (o *nodeOptions) setLogLevel(name string) error {
	if strings.EqualFold(name, "warning") {
		name = "warn"
	}
	if err := o.logLevel.UnmarshalText([]byte(name)); err != nil {
		return errors.New("takes debug, info, warn or error")
	}
	return nil
}
