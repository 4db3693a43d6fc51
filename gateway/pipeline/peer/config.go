package peer

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/flotillakv/flotilla/internal/network/nodetls"
	"github.com/flotillakv/flotilla/internal/network/revocation"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
)

// PoolConfig configures a Pool. Zero fields take the defaults.
type PoolConfig struct {
	// ClusterID identifies the cluster that the target nodes must belong to.
	ClusterID string
	// Address returns the host:port of a node's peer port, or "" if it is unknown. It is called for every new connection.
	Address func(node string) string
	// TLS secures each connection. Unless its client configuration has a ServerName, a node's certificate must be valid for the
	// host in its address.
	TLS *nodetls.Policy
	// Revocations, if set, rejects and closes the connections of revoked certificates.
	Revocations *revocation.Guard
	// Source is the local address of outgoing connections. If it is nil, the operating system chooses one.
	Source net.IP
	// Dial, if set, is called instead of dialer.DialContext.
	Dial func(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error)
	// Queue limits the operations that are waiting to be sent to each node.
	Queue fair.Config
	// InFlightMax limits the commands and queries that were sent to one node and have no response yet. InFlightBytesMax limits
	// the total size of their requests. The defaults are 32,768 and 128 MiB. A tenant may use at most a quarter of each limit,
	// and less while other tenants use it too (see fair.Fits). The system tenant has its own allowance of a quarter of each
	// limit, in addition to the limit.
	InFlightMax, InFlightBytesMax int
	// SilenceMax is how long a node with pending requests may send nothing before it is considered down. Default 3 s.
	SilenceMax time.Duration
	// Leader, if set, returns the node that leads a shard, or "" if it is unknown. A silent node is considered down after about a
	// second if other nodes lead the shards of all of its pending commands.
	Leader func(shards.ShardID) string
	// ConnectTimeout limits how long it may take to establish a connection. Default 2 s.
	ConnectTimeout time.Duration
	Log            *slog.Logger
}

func (c PoolConfig) withDefaults() PoolConfig {
	c.InFlightMax = cmp.Or(c.InFlightMax, 32<<10)
	c.InFlightBytesMax = cmp.Or(c.InFlightBytesMax, 128<<20)
	c.SilenceMax = cmp.Or(c.SilenceMax, 3*time.Second)
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, 2*time.Second)
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

const (
	// A message is full when it reaches messageOperations operations or messageBytes bytes.
	messageOperations = 1024
	messageBytes      = 1 << 20
	// answerBytesMax limits the size of one response. A larger response is replaced by an error.
	answerBytesMax = 48 << 20
	// receiveBytesMax is the largest message that a client accepts. It fits a full message plus one maximum-size response.
	receiveBytesMax = answerBytesMax + messageBytes
	// requestBytesMax is the largest message that a server accepts. It fits the largest possible command, with some margin.
	requestBytesMax = 16 << 20
	// windowBytes is the HTTP/2 flow control window of each stream and of the connection.
	windowBytes = 4 << 20
	// watchWindowBytes is the flow control window of a watch stream. Every caller may have its own stream, and this node buffers
	// a full window for each caller that reads slowly. The window is small in order to limit that memory.
	watchWindowBytes = 64 << 10
	// groupQueriesMax limits the number of queries in one operation. Once an operation's responses reach groupAnswerBytes,
	// its remaining queries are deferred to another operation.
	groupQueriesMax  = 2048
	groupAnswerBytes = 1 << 20
)
