package harness

import (
	"context"
	"os"
	"sync/atomic"
)

// Target is a server as its users see it, through its Go client. Safe for
// concurrent use.
type Target interface {
	// Put writes a key and returns its revision.
	Put(ctx context.Context, key string, value []byte) (revision uint64, err error)
	// Get reads a key that must exist.
	Get(ctx context.Context, key string, serializable bool) (Found, error)
	// Range reads the keys from start to before end, and tells how many.
	Range(ctx context.Context, start, end string) (keys int, err error)
	// Swap writes a key if its revision is still what the caller knows, in a
	// transaction. It fails if it is not. A key that does not exist is at 0.
	Swap(ctx context.Context, key string, value []byte, known uint64) (revision uint64, err error)
	// Fill writes up to FillKeys keys in one transaction.
	Fill(ctx context.Context, pairs []Pair) error
	// HoldLease begins a lease for a caller's locks, and keeps it alive.
	HoldLease(ctx context.Context) (HeldLease, error)
	// Close ends the connections.
	Close() error
}

// HeldLease is a lease that is kept alive, with one lock at a time. Not safe for
// concurrent use.
type HeldLease interface {
	// Lock waits for a lock and takes it. Tokens grow from holder to holder.
	Lock(ctx context.Context, name string) (token uint64, err error)
	// Unlock gives it back.
	Unlock(ctx context.Context) error
	// Close ends the lease.
	Close(ctx context.Context) error
}

// Found is what Get found: the revision of the key's last write, and the size
// of its value.
type Found struct {
	Revision uint64
	bytes    int
}

// Pair is a key to write.
type Pair struct {
	key   string
	value []byte
}

// Side is one of the two that are compared.
type Side struct {
	Name   string
	Server *Server
	// Dir has the data of all its members.
	Dir string
	// connect makes a client; callers share a few.
	connect func() (Target, error)
	Clients []Target
	// created is how many keys callers have put behind the preloaded ones.
	created atomic.Int64
	// EtcdAddress is where it serves etcd's API.
	EtcdAddress string
	// findLeader waits for stable leaders, and returns the index of the member that leads the measured keys. It may be nil.
	findLeader func(context.Context) (int, error)
	// leader is the result of findLeader before the clients connected.
	leader int
	// ProfileURL answers with a CPU profile of the server; "" if it has none.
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

// Close ends the clients and the server.
func (s *Side) Close() {
	for _, client := range s.Clients {
		_ = client.Close() // of no interest: the server ends as well
	}
	s.Clients = nil
	s.Server.Stop()
	_ = s.Server.limit.remove() // an empty group does no harm
}

// Discard closes it, and removes its data: the next one may need the room.
func (s *Side) Discard() {
	s.Close()
	_ = os.RemoveAll(s.Dir) // else the end of the run tries again
}

// Client is the one that a caller uses.
func (s *Side) Client(caller int) Target { return s.Clients[caller%len(s.Clients)] }
