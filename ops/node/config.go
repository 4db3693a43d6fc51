package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/placement/plan"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
)

// Config configures a node. Zero fields use their defaults.
type Config struct {
	// DataDir is the node's data directory.
	DataDir string
	// Name must be unique in the cluster. Default: the host name.
	Name string
	// Zone is the failure domain that the node is in, such as a data center.
	Zone string
	// Region is the failure domain above the zone. Zone names may repeat in different regions. The name is not
	// case-sensitive, so that a difference in spelling cannot pass for a second region.
	Region string

	// Bootstrap creates a new cluster if the data directory is new.
	Bootstrap bool
	// GuardBootstrap keeps Bootstrap from creating a cluster if the node seems to have lost its data directory.
	GuardBootstrap bool
	// NotesDir is a directory outside the data directory, in which a node with Bootstrap remembers its cluster. It may be "".
	NotesDir string
	// BootstrapExpect creates a cluster from the nodes in Join if none of them has one, and there are at least this
	// many, including this node. 0 disables it.
	BootstrapExpect int
	// FirstOperatorFile contains the credential for a new cluster's first operator. By default, a credential is
	// generated and stored in CredentialsDir.
	FirstOperatorFile string
	// CredentialsDir is where generated credentials are stored. The default is the data directory.
	CredentialsDir string
	// RootKeyFile contains the keys that wrap the cluster's master keys, starting with the preferred key.
	RootKeyFile string
	// LostRootKey is the ID of a root key to start without. Once all nodes name it, the master keys are replaced.
	LostRootKey string
	// Join lists peer addresses of the cluster's nodes. A new data directory requires Join or Bootstrap. Later, Join
	// helps to find the other nodes if all their addresses have changed.
	Join []string
	// JoinSecretFile has the secret that nodes without certificates prove to each other. It is created if it is missing.
	JoinSecretFile string
	// JoinSecretOptional lets the node start if it can neither read nor create JoinSecretFile.
	JoinSecretOptional bool
	// AcceptOlderCopy starts the replicas even if the data directory was restored from an older copy.
	AcceptOlderCopy bool
	// HoldUpgrade places an upgrade hold at startup if this version supports a higher
	// feature level than the cluster uses. Otherwise it has no effect.
	HoldUpgrade bool
	// JoinTimeout is how long a new node tries to join before it gives up.
	// Default 1 min.
	JoinTimeout time.Duration
	// GatewayOnly makes the node route requests without hosting replicas.
	GatewayOnly bool
	// PrivateIssuers allows tenants to use OpenID Connect issuers at private addresses.
	PrivateIssuers bool
	// PublicAPIURL and PublicOpsURL are the base URLs at which browsers reach the cluster, for single sign-on. They
	// default to this node's own addresses.
	PublicAPIURL, PublicOpsURL string
	// DataShards is the number of shards for tenant namespaces, excluding the system shard. Default 16 in a new cluster.
	DataShards int
	// Replication is the number of voters per shard in a new cluster, once it has enough nodes: 1, 3, 5 or 7. Default 3.
	Replication int
	// ReplaceAfter is how long a node can be dead before its replicas are replaced. Default 5 min.
	ReplaceAfter time.Duration
	// HotShardPercent is the load at which namespaces move off a shard, as a percentage of a shard's capacity. Default 40.
	HotShardPercent float64
	// ElectionTimeout is how long followers wait for a silent leader. Default 2 s.
	ElectionTimeout time.Duration
	// ScrubInterval is how often the checksums of all files are verified, and all rows compared. Default ScrubIntervalDefault.
	ScrubInterval time.Duration

	// Addresses holds the listen addresses and advertised addresses.
	Addresses
	// TLS configures the certificates.
	TLS TLS
	// Insecure allows unencrypted ports on addresses other than loopback.
	Insecure bool
	// TrustedProxies lists the addresses and CIDR ranges of proxies that may report a client's address: see intercept.Proxies.
	TrustedProxies []string
	// ProxyProtocolFrom lists the addresses and CIDR ranges of TCP load balancers, which must send a PROXY protocol header.
	ProxyProtocolFrom []string
	// ProxyProtocolPorts names the ports that ProxyProtocolFrom applies to. Default api, etcd and sqs.
	ProxyProtocolPorts []string
	// AllowOrigins lists the origins that may call the API from a browser: see intercept.ParseOrigins.
	AllowOrigins []string

	Gateway gateway.Config
	// Etcd configures the etcd v3 API. The node fills in its own identity.
	Etcd etcd.Config
	// EtcdOperators may manage users and roles through the etcd API. Each is OPERATOR or COMMON-NAME=OPERATOR.
	EtcdOperators []string
	// EtcdServerNames maps TLS server names to namespaces, as NAMESPACE=HOST.
	EtcdServerNames []string
	// EncryptedVolumes is the operator's declaration that the data directories of all nodes are on encrypted volumes.
	EncryptedVolumes bool
	// SQSRegion is the region in the ARNs of SQS queues. Default us-east-1.
	SQSRegion string
	Shards    host.Config
	Store     store.Config
	// MemoryBytes is the memory that the node may use, which sizes its buffers and its limits on calls. Default 16 GiB.
	MemoryBytes int64
	// Disk sets the free space below which the node becomes read-only.
	Disk datadir.Watermark
	// Backups configures automatic cluster backups.
	Backups Backups
	// Push configures requests to push targets.
	Push Push
	// SnapshotBytesPerSecond limits the bandwidth for sending snapshots to other nodes. Default 64 MiB.
	SnapshotBytesPerSecond int64
	// SlowOperation is the duration from which an operation is logged with its timings; 0 disables that.
	SlowOperation time.Duration

	// System is the network, file system and clock that the node uses.
	System System
	// CheckSettings returns an error if the configuration file would now be rejected. It may be nil.
	CheckSettings func() error
	// AfterServing, if set, is called during shutdown, after the node has stopped serving clients and has stored their usage.
	// The node's replicas run until it returns. Nodes that stop together can wait for each other there, so that all have a quorum.
	AfterServing func()

	Log *slog.Logger
	// AccessLog receives a JSON line for each call: see access.Line. It must not block, and may be nil.
	AccessLog io.Writer

	// settings holds the listener settings that have no field, by flag name: see ListenerFlags.
	settings map[string]string
	// extraListeners lets tests add rows to the listener table.
	extraListeners []listener
}

// Addresses holds a node's listen addresses and advertised addresses, as host:port. Port 0 picks a free port.
type Addresses struct {
	// ListenAPI is the address of the API. Default 127.0.0.1:7700.
	ListenAPI string
	// ListenEtcd is the address of the etcd v3 API. Default 127.0.0.1:2379.
	ListenEtcd string
	// ListenEtcdNamespaces lists additional etcd addresses that each select a namespace, as NAMESPACE=HOST:PORT.
	ListenEtcdNamespaces []string
	// EtcdPortOptional falls back to a free port if ListenEtcd is in use.
	EtcdPortOptional bool
	// ListenSQS is the address of the SQS API; "" disables it.
	ListenSQS string
	// ListenOps is the address of the ops port. Default 127.0.0.1:7703.
	ListenOps string
	// ListenPeer is the address for RPCs between nodes. Without it, the node is standalone.
	ListenPeer string
	// ListenRaft is the address for Raft traffic between nodes.
	ListenRaft string
	// The advertised addresses default to the listen addresses, with the host name in place of a wildcard.
	AdvertiseAPI, AdvertiseEtcd, AdvertisePeer, AdvertiseRaft string
}

// JoinSecretName is the usual name of Config.JoinSecretFile.
const JoinSecretName = "join.secret"

const (
	// DataShardsDefault is how many shards a new cluster has for namespaces.
	DataShardsDefault  = 16
	replicationDefault = 3
	// DataShardsMax limits the number of shards, because even an idle replica uses CPU for Raft ticks.
	DataShardsMax = 64

	// ElectionTimeoutDefault is the default of Config.ElectionTimeout.
	ElectionTimeoutDefault = host.ElectionTimeoutDefault
	// Heartbeats at the longest timeout are frequent enough for the shortest, so nodes can change it one at a time.
	electionTimeoutMin = time.Second
	electionTimeoutMax = 20 * time.Second
)

// WithDefaults returns a copy with defaults for the zero fields.
func (c Config) WithDefaults() Config {
	c.setListenerDefaults()
	if c.Name == "" {
		c.Name, _ = os.Hostname() // Validate reports an empty name
	}
	c.JoinTimeout = cmp.Or(c.JoinTimeout, time.Minute)
	c.Replication = cmp.Or(c.Replication, replicationDefault)
	c.ScrubInterval = cmp.Or(c.ScrubInterval, ScrubIntervalDefault)
	c.ReplaceAfter = cmp.Or(c.ReplaceAfter, 5*time.Minute)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, c.Shards.WithDefaults().ElectionTimeout)
	c.Backups.Every = cmp.Or(c.Backups.Every, time.Hour)
	c.SnapshotBytesPerSecond = cmp.Or(c.SnapshotBytesPerSecond, 64<<20)
	c.MemoryBytes = cmp.Or(c.MemoryBytes, memoryBytesDefault)
	c.Region = strings.ToLower(c.Region)
	c.System = c.System.withDefaults()
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

// validName compiles its pattern on use, because a counted repetition is slow to compile and every command would wait for it.
func validName(name string) bool {
	return regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$`).MatchString(name)
}

// Validate reports every invalid field, by the name of its flag.
func (c Config) Validate() error {
	var errs []error
	if c.DataDir == "" {
		errs = append(errs, errors.New("--data-dir is missing"))
	}
	if !validName(c.Name) {
		errs = append(errs, fmt.Errorf("--node-name is %q, but must be up to 63 letters, digits, dots, dashes and underscores", c.Name))
	}
	if c.Zone != "" && !validName(c.Zone) {
		errs = append(errs, fmt.Errorf("--zone is %q, but must be up to 63 letters, digits, dots, dashes and underscores", c.Zone))
	}
	if c.Region != "" && !validName(c.Region) {
		errs = append(errs, fmt.Errorf("--region is %q, but must be up to 63 letters, digits, dots, dashes and underscores", c.Region))
	}
	if c.DataShards < 0 || c.DataShards > DataShardsMax {
		errs = append(errs, fmt.Errorf("--data-shards is %d, but must be between 1 and %d", c.DataShards, DataShardsMax))
	}
	if !slices.Contains([]int{1, 3, 5, 7}, c.Replication) {
		errs = append(errs, fmt.Errorf("--replicas is %d, but must be 1, 3, 5 or 7: an even number adds no fault tolerance", c.Replication))
	}
	if c.ScrubInterval < time.Second {
		errs = append(errs, fmt.Errorf("--scrub-interval is %s, but must be at least 1s", c.ScrubInterval))
	}
	if c.Shards.RTT == 0 && c.ElectionTimeout != 0 && (c.ElectionTimeout < electionTimeoutMin || c.ElectionTimeout > electionTimeoutMax) {
		errs = append(errs, fmt.Errorf("--election-timeout is %s, but must be between %s and %s", c.ElectionTimeout, electionTimeoutMin, electionTimeoutMax))
	}
	if c.ReplaceAfter < 10*time.Second {
		errs = append(errs, fmt.Errorf("--replace-after is %s, but must be at least 10s, so that a restarting node is not replaced", c.ReplaceAfter))
	}
	if c.HotShardPercent < 0 || math.IsNaN(c.HotShardPercent) {
		errs = append(errs, fmt.Errorf("--hot-shard-percent is %v, but must be positive", c.HotShardPercent))
	}
	if _, err := intercept.ParseProxies(c.TrustedProxies); err != nil {
		errs = append(errs, fmt.Errorf("--trusted-proxies: %w", err))
	}
	if _, err := intercept.ParseOrigins(c.AllowOrigins); err != nil {
		errs = append(errs, fmt.Errorf("--allow-origins: %w", err))
	}
	if _, err := c.Push.policy(); err != nil {
		errs = append(errs, err)
	}
	errs = append(errs, checkPublicURL("public-api-url", c.PublicAPIURL), checkPublicURL("public-ops-url", c.PublicOpsURL))
	errs = append(errs, c.checkCluster(), c.checkListeners(), c.checkProxyProtocol(), c.checkCertificates())
	return errors.Join(errs...)
}

// checkCluster validates the settings for creating or joining a cluster.
func (c Config) checkCluster() error {
	var errs []error
	if c.Bootstrap && len(c.Join) > 0 {
		errs = append(errs, errors.New("--bootstrap creates a new cluster and --join joins an existing one: use only one of them"))
	}
	switch expect := c.BootstrapExpect; {
	case expect == 0:
	case expect < 0:
		errs = append(errs, fmt.Errorf("--bootstrap-expect is %d, but must be the initial number of nodes, such as 3", expect))
	case len(c.Join) == 0:
		errs = append(errs, errors.New("--bootstrap-expect requires --join with the peer addresses of all initial nodes"))
	case c.GatewayOnly:
		errs = append(errs, errors.New("--roles is gateway, but the nodes that create a cluster must host its shards: remove --bootstrap-expect"))
	}
	for _, address := range c.Join {
		if host, port, err := net.SplitHostPort(address); err != nil || host == "" || port == "" || port == "0" {
			errs = append(errs, fmt.Errorf("--join has %q, but expects peer addresses of other nodes, such as n1.example.com:7701", address))
		}
	}
	alone := c.standalone()
	if alone && (len(c.Join) > 0 || c.GatewayOnly) {
		errs = append(errs, errors.New("--listen-peer is missing: it is required to communicate with other nodes"))
	}
	if !alone && !c.GatewayOnly && c.ListenRaft == "" {
		errs = append(errs, errors.New("--listen-raft is missing: it is required to replicate between nodes"))
	}
	if c.Bootstrap && c.GatewayOnly {
		errs = append(errs, errors.New("--roles is gateway, but the first node of a cluster must host its shards"))
	}
	return errors.Join(errs...)
}

// hosts reports whether the node hosts replicas.
func (c Config) hosts() bool { return !c.GatewayOnly }

// standalone reports whether the node has no peer port, and so cannot be part of a larger cluster.
func (c Config) standalone() bool { return c.ListenPeer == "" }

func (c Config) policy() plan.Policy {
	return plan.Policy{ReplaceAfter: c.ReplaceAfter, HotShard: c.HotShardPercent / 100}
}
