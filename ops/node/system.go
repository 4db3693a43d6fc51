package node

import (
	"context"
	"net"
	"time"

	"github.com/flotillakv/flotilla/shards/fault"
	"github.com/flotillakv/flotilla/shards/store"
)

// System holds the node's operating system interfaces. Zero fields default to the real ones.
// Tests replace them to run a cluster in one process, and to inject faults.
//
// Timers are not part of it, because testing/synctest replaces those. Nor is there a way to exit:
// a node that cannot continue returns the reason from Run.
type System struct {
	// Listen opens the node's ports.
	Listen func(ctx context.Context, address string) (net.Listener, error)
	// Dial connects to another node. The dialer has the timeout and the local address.
	Dial func(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error)
	// FS accesses the store and the Raft logs. It must wrap the real file system, because
	// the Raft library and the small files of the data directory do not go through it.
	FS store.FS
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
	if s.Now == nil {
		s.Now = fault.Now
	}
	return s
}
