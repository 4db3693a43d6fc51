package node

import (
	"github.com/flotillakv/flotilla/gateway/protocols/sqs"
	"github.com/flotillakv/flotilla/ops/tls/tlsfiles"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A listener is a row of the listener table. A port's flags, validation, TLS, start and stop order and banner line
// all follow from its row. The node is ready only while the servers of all enabled rows are running.
type listener struct {
	// name is the NAME in --listen-NAME and --advertise-NAME, and the port attribute in the log.
	name string
	// title names the port within a sentence.
	title string
	// label, hint and console are the fields of Endpoint. A row without a label is not in the banner.
	label, hint, console string
	// defaultAddress is the default of --listen-NAME. A port without one is off by default, and has an example instead.
	defaultAddress, example string
	// cert is the port's certificate, which several rows may share.
	cert  certSpec
	stage stage
	// newServer creates the server. It is nil if another component serves the socket.
	newServer func(*Node, *port) (server, error)

	// The remaining fields are optional.

	// internal marks a port between nodes. It is off if its address is empty, and has longer to shut down.
	internal bool
	// hostsOnly keeps the port closed on a gateway-only node.
	hostsOnly bool
	// advertised adds --advertise-NAME, and requires the certificate to be valid for that address.
	advertised bool
	// dropIn marks a port that replaces another product. 'flotilla dev' then offers its certificate and advertise
	// flags, and uses a free port if the default is taken.
	dropIn bool
	// flags are the protocol's own settings, which Config.setting returns. validate checks them.
	flags    []Flag
	validate func(Config) error
	// extraAddresses are more addresses for the same server, as KEY=HOST:PORT. extraFlag is their flag.
	extraAddresses []string
	extraFlag      string
	// publish adds the address to the node's record in the catalog.
	publish func(*internalv1.NodeRecord, *port)
	// newStartupServer creates the server that runs while the node is looking for its cluster.
	newStartupServer func(*startupServer, *port) server
}

// A stage is the point during startup at which a server starts. Servers of one stage start in table order, and all
// servers stop in reverse.
type stage int

const (
	stageClients stage = iota // after the node has joined the cluster
	stageLast                 // after stageClients
	stageProbes               // before the store opens, so that probes get a response during log replay
	stagePeers                // after the replicas have started, and before the node joins
)

const (
	apiListener  = "api"
	etcdListener = "etcd"
	sqsListener  = "sqs"
	opsListener  = "ops"
	peerListener = "peer"
	raftListener = "raft"
)

// listeners returns the listener table. To add a protocol, add a row.
func (c Config) listeners() []listener {
	apiCert := certSpec{name: "api", title: "the API", clientNames: "an API key ID", config: (*tlsfiles.Identity).API}
	etcdCert := certSpec{name: "etcd", title: "the etcd v3 API", clientNames: "an API key ID or a user name", config: (*tlsfiles.Identity).Etcd}
	opsCert := certSpec{name: "ops", title: "the ops port", config: (*tlsfiles.Identity).Ops}
	return append([]listener{{
		name: apiListener, title: "the API", label: "API", console: "tenants", defaultAddress: "127.0.0.1:7700",
		cert: apiCert, stage: stageLast, newServer: newAPIServer, advertised: true,
		publish: func(r *internalv1.NodeRecord, p *port) { r.ApiUrl = p.endpoint() },
	}, {
		name: etcdListener, title: "the etcd v3 API", label: "etcd v3", defaultAddress: "127.0.0.1:2379",
		cert: etcdCert, stage: stageClients, newServer: newEtcdServer, advertised: true, dropIn: true,
		validate: Config.checkEtcd, extraAddresses: c.ListenEtcdNamespaces, extraFlag: "listen-etcd-namespaces",
		publish: func(r *internalv1.NodeRecord, p *port) { r.EtcdUrl = p.endpoint() },
	}, {
		name: sqsListener, title: "the SQS API", label: "SQS", hint: "create an access key with 'key create --aws'", example: "127.0.0.1:9324",
		cert: apiCert, stage: stageClients, newServer: newSQSServer, validate: Config.checkSQS,
		flags: []Flag{{Name: "sqs-region", Usage: "region in the ARNs of SQS queues; must be the same on all nodes", initial: sqs.RegionDefault}},
	}, {
		name: opsListener, title: "the ops port", label: "operators", console: "operators",
		hint: "/readyz /status /metrics /debug/pprof", defaultAddress: "127.0.0.1:7703",
		cert: opsCert, stage: stageProbes, newServer: newOpsServer, newStartupServer: (*startupServer).newHTTPServer,
	}, {
		name: peerListener, title: "the peer port", label: "peers", defaultAddress: "127.0.0.1:7701", internal: true,
		cert: clusterCert(), stage: stagePeers, newServer: newPeerServer, newStartupServer: (*startupServer).newGRPCServer, advertised: true,
		publish: func(r *internalv1.NodeRecord, p *port) { r.PeerAddress = p.endpoint() },
	}, {
		name: raftListener, title: "the Raft port", defaultAddress: "127.0.0.1:7702", internal: true,
		cert: clusterCert(), hostsOnly: true, advertised: true, // storage serves it
		publish: func(r *internalv1.NodeRecord, p *port) { r.RaftAddress = p.endpoint() },
	}}, c.extraListeners...)
}

// clusterCert is the certificate of the ports between nodes. Without it, they use a join secret.
func clusterCert() certSpec {
	return certSpec{name: "cluster", title: "connections between nodes", mutual: true}
}

func (l listener) listenFlag() string { return "listen-" + l.name }

func (l listener) advertiseFlag() string { return "advertise-" + l.name }

// required reports whether every node has this port.
func (l listener) required() bool { return l.defaultAddress != "" && !l.internal }
