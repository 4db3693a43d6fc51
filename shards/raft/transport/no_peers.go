package transport

import (
	"context"
	"errors"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
)

// NoPeers is the transport of a single node. It opens no port, and all connections fail.
type NoPeers struct{}

// ErrNoPeers is the error of every connection attempt.
var ErrNoPeers = errors.New("this node has no peers")

// Create implements config.TransportFactory.
func (NoPeers) Create(config.NodeHostConfig, raftio.MessageHandler, raftio.ChunkHandler) raftio.ITransport {
	return NoPeers{}
}

// Validate implements config.TransportFactory.
func (NoPeers) Validate(string) bool { return true }

// Name implements raftio.ITransport.
func (NoPeers) Name() string { return "none" }

// Start implements raftio.ITransport.
func (NoPeers) Start() error { return nil }

// Close implements raftio.ITransport.
func (NoPeers) Close() error { return nil }

// GetConnection implements raftio.ITransport.
func (NoPeers) GetConnection(context.Context, string) (raftio.IConnection, error) {
	return nil, ErrNoPeers
}

// GetSnapshotConnection implements raftio.ITransport.
func (NoPeers) GetSnapshotConnection(context.Context, string) (raftio.ISnapshotConnection, error) {
	return nil, ErrNoPeers
}

// OnDisconnect implements Network.
func (NoPeers) OnDisconnect(func(node string)) {}
