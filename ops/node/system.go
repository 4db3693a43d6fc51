package node

import (
	"context"
	"net"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/flotillakv/flotilla/internal/disk/failstop"
	"github.com/flotillakv/flotilla/shards/fault"
	"github.com/flotillakv/flotilla/shards/store"
)

// System holds the node's operating system interfaces. Zero fields default to the real ones.
// Tests replace them to run a cluster in one process, and to inject faults.
//
// Timers are not part of it, because testing/synctest replaces those.
type System struct {
	// Listen opens the node's ports.
	Listen func(ctx context.Context, address string) (net.Listener, error)
	// Dial connects to another node. The dialer has the timeout and the local address.
	Dial func(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error)
	// DialTarget connects to push targets, and to OpenID Connect providers that may have private addresses. It is only for tests,
	// because the address of a push target is then checked after connecting.
	DialTarget func(ctx context.Context, network, address string) (net.Conn, error)
	// FS writes the store, the Raft logs and the snapshots. It must wrap the real file system, because some reads do
	// not go through it. Nor do the small files of the data directory, which are synced through package fsync.
	FS vfs.FS
	// Exit ends the process after a failure that allows no orderly stop: see package failstop. Run returns all other failures.
	Exit func(error)
	// Now reads the wall clock.
	Now func() time.Time
}

func (s System) withDefaults() System {
	if s.Listen == nil {
		s.Listen = func(ctx context.Context, address string) (net.Listener, error) {
			return new(net.ListenConfig).Listen(ctx, "tcp", address)
		}
	}
	if s.Dial == nil {
		s.Dial = func(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", address)
		}
	}
	if s.FS == nil {
		s.FS = store.DefaultFS()
	}
	if s.Exit == nil {
		s.Exit = failstop.Exit
	}
	if s.Now == nil {
		s.Now = fault.Now
	}
	return s
}
