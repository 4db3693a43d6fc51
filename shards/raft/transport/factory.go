package transport

import (
	"context"
	"log/slog"
	"net"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/internal/network/nodetls"
	"github.com/flotillakv/flotilla/internal/network/revocation"
)

// connectionsMax limits concurrent incoming connections. Each other node opens one for messages, and the Raft library
// opens up to 64 for snapshots.
const connectionsMax = 1024

// Config holds a node's identity, and the settings for reaching other nodes.
type Config struct {
	// NodeID and ClusterID identify this node, and have up to 64 bytes each. Both ends of a connection must be in the same cluster.
	NodeID, ClusterID string
	// Listener is the node's Raft port, without TLS. The transport closes it.
	Listener net.Listener
	// TLS secures incoming and outgoing connections. Its configurations must contain a node certificate and the CA. For a TLS
	// connection, the transport always enforces TLS 1.3, mutual authentication and VerifyNode. It ignores GetConfigForClient.
	TLS *nodetls.Policy
	// Revocations, if set, rejects and closes the connections of revoked certificates.
	Revocations *revocation.Guard
	// Resolve returns a node's address as host:port. It is called before each connection attempt.
	Resolve func(nodeID string) (address string, ok bool)
	// Source is the local address for outgoing connections, or nil for any. Setting it ensures that firewalls see a single
	// address for each node.
	Source net.IP
	// Dial, if set, opens outgoing connections. It is called in place of the DialContext method of the dialer that it receives.
	Dial func(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error)
	// ServeLink serves a connection from OpenLink until it ends. If it is nil, such connections are rejected.
	ServeLink func(context.Context, net.Conn)
	// SnapshotBytesPerSecond limits the combined rate of all snapshots that this node sends. 0 means no limit,
	// and the minimum is 64 KiB.
	SnapshotBytesPerSecond int64
	// Log receives messages about unreachable nodes.
	Log *slog.Logger
}

// A Network connects a node's replicas to those of other nodes.
type Network interface {
	config.TransportFactory
	// OnDisconnect sets a function to call when a node's last message connection has ended, after all its messages were delivered.
	// It must be called before Create.
	OnDisconnect(disconnected func(node string))
}

// A Factory creates the transport for one instance of the Raft library. It implements Network.
type Factory struct {
	cfg          Config
	metrics      *metrics
	disconnected func(node string)
}

// New returns a factory, and registers its metrics.
func New(cfg Config, reg prometheus.Registerer) *Factory {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Factory{cfg: cfg, metrics: newMetrics(reg)}
}

// Create implements config.TransportFactory. The handlers are called in order for each connection, and concurrently
// for different connections.
func (f *Factory) Create(_ config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	t := newTransport(f.cfg, f.metrics, messages, chunks)
	t.OnDisconnect(f.disconnected)
	return t
}

// OnDisconnect implements Network.
func (f *Factory) OnDisconnect(disconnected func(node string)) { f.disconnected = disconnected }

// Validate implements config.TransportFactory. Nodes are addressed by ID, so any non-empty target is valid.
func (f *Factory) Validate(target string) bool { return target != "" }
