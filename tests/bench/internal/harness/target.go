package harness

import (
	"context"
	"os"
	"sync/atomic"
)

// Target wraps a server's Go client. It is safe for concurrent use.
type Target interface {
	// Put writes a key and returns its revision.
	Put(ctx context.Context, key string, value []byte) (revision uint64, err error)
	// Get reads a key that must exist.
	Get(ctx context.Context, key string, serializable bool) (Found, error)
	// Range reads the keys in [start, end) and returns their number.
	Range(ctx context.Context, start, end string) (keys int, err error)
	// Swap writes a key in a transaction if its revision equals known, and fails otherwise. A missing key has revision 0.
	Swap(ctx context.Context, key string, value []byte, known uint64) (revision uint64, err error)
	// Fill writes up to FillKeys keys in one transaction.
	Fill(ctx context.Context, pairs []Pair) error
	// Watch calls changed with the revision of each change to a key from a revision on, until it fails or ctx is done.
	Watch(ctx context.Context, key string, from uint64, changed func(revision uint64)) error
	// HoldLease grants a lease for a caller's locks, and keeps it alive.
	HoldLease(ctx context.Context) (HeldLease, error)
	// Close ends the connections.
	Close() error
}

// HeldLease is an automatically renewed lease that holds at most one lock. It is not safe for concurrent use.
type HeldLease interface {
	// Lock waits for a lock and acquires it. Each holder gets a higher token.
	Lock(ctx context.Context, name string) (token uint64, err error)
	// Unlock releases the lock.
	Unlock(ctx context.Context) error
	// Close revokes the lease.
	Close(ctx context.Context) error
}

// Found is the result of Get: the key's mod revision and the size of its value.
type Found struct {
	Revision uint64
	Bytes    int
}

// Pair is a key and the value to write to it.
type Pair struct {
	key   string
	value []byte
}

// Side is one of the two servers under comparison.
type Side struct {
	Name   string
	Server *Server
	// Dir is the directory that contains the data of all cluster members.
	Dir string
	// connect creates a client. Each client is shared by several callers.
	connect func() (Target, error)
	Clients []Target
	// created counts the keys that callers have appended after the preloaded keys.
	created atomic.Int64
	// EtcdAddress is the address of the server's etcd API.
	EtcdAddress string
	// findLeader waits for stable leaders, and returns the index of the member that is the leader for the benchmark's keys. It may be
	// nil.
	findLeader func(context.Context) (int, error)
	// leader is the result of findLeader before the clients connected.
	leader int
	// ProfileURL returns the URL of the server's CPU profile. It is nil for servers that cannot be profiled.
	ProfileURL func() (string, error)
}

// open makes the clients that callers share.
func (s *Side) open(n int) error {
	for range n {
		client, err := s.connect()
		if err != nil {
			return err
		}
		s.Clients = append(s.Clients, client)
	}
	return nil
}

// Close closes the clients and stops the server.
func (s *Side) Close() {
	for _, client := range s.Clients {
		_ = client.Close() // the error is irrelevant, because the server stops too
	}
	s.Clients = nil
	s.Server.Stop()
	_ = s.Server.limit.remove() // a leftover empty cgroup is harmless
}

// Discard closes the side and deletes its data, to free disk space for the next server.
func (s *Side) Discard() {
	s.Close()
	_ = os.RemoveAll(s.Dir) // on failure, the final cleanup tries again
}

// Client returns the client assigned to a caller.
func (s *Side) Client(caller int) Target { return s.Clients[caller%len(s.Clients)] }
