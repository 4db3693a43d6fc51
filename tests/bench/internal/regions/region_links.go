package regions

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// regionLinks delays the traffic between the members of a cluster. Each member advertises a relay instead of its own port. A relay
// identifies the sender by the process that owns the connection, because etcd cannot choose its source address.
type regionLinks struct {
	relays  []relay
	running sync.WaitGroup
}

// A relay forwards connections to one port of a member.
type relay struct {
	listener net.Listener
	member   int
	target   string
}

const (
	// A connection has at most relayChunksMax reads of up to relayChunkBytes in transit in each direction.
	relayChunkBytes = 32 << 10
	relayChunksMax  = 1024
)

// add opens a relay to a member's port, and returns the address that the member must advertise.
func (l *regionLinks) add(member int, target string) (string, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", fmt.Errorf("open a relay: %w", err)
	}
	l.relays = append(l.relays, relay{listener, member, target})
	return listener.Addr().String(), nil
}

// start relays the connections of running members, until ctx is done.
func (l *regionLinks) start(ctx context.Context, members []*harness.Server) {
	var pids []int
	for _, member := range members {
		pids = append(pids, member.Process.Pid)
	}
	for _, r := range l.relays {
		l.running.Go(func() {
			for {
				conn, err := r.listener.Accept()
				if err != nil {
					return
				}
				l.running.Go(func() { r.forward(ctx, conn, pids) })
			}
		})
	}
}

// close stops the relays and waits for their goroutines. The caller must first cancel the context that it passed to start.
func (l *regionLinks) close() {
	for _, r := range l.relays {
		_ = r.listener.Close()
	}
	l.running.Wait()
}

// forward relays one connection until either side closes it. It drops a connection that does not come from a member.
func (r relay) forward(ctx context.Context, conn net.Conn, pids []int) {
	defer conn.Close()
	sender, ok := dialingProcess(conn, pids)
	if !ok {
		return
	}
	target, err := new(net.Dialer).DialContext(ctx, "tcp", r.target)
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() {
		_ = conn.Close()
		_ = target.Close()
	})
	delay := roundTripBetween(memberRegions[sender], memberRegions[r.member]) / 2
	var directions sync.WaitGroup
	for _, ends := range [][2]net.Conn{{conn, target}, {target, conn}} {
		directions.Go(func() { copyDelayed(ctx, cancel, ends[0], ends[1], delay) })
	}
	directions.Wait()
	cancel()
}

// copyDelayed copies data from one connection to the other with a delay. When copying stops, it calls end, which must close both
// connections and cancel ctx.
func copyDelayed(ctx context.Context, end func(), to, from net.Conn, delay time.Duration) {
	type chunk struct {
		bytes []byte
		due   time.Time
	}
	inTransit := make(chan chunk, relayChunksMax)
	go func() {
		defer close(inTransit)
		buf := make([]byte, relayChunkBytes)
		for {
			size, err := from.Read(buf)
			if err != nil {
				return
			}
			inTransit <- chunk{bytes.Clone(buf[:size]), time.Now().Add(delay)}
		}
	}()
	defer end()
	for c := range inTransit {
		if early := time.Until(c.due); early > 0 {
			_ = harness.Wait(ctx, early) // if ctx is done, the write fails
		}
		if _, err := to.Write(c.bytes); err != nil {
			end()
		}
	}
}

// dialingProcess returns the index of the process that has the other end of an accepted loopback connection.
func dialingProcess(conn net.Conn, pids []int) (index int, ok bool) {
	socket := "socket:[" + peerInode(conn) + "]"
	for i, pid := range pids {
		descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
		for _, descriptor := range descriptors {
			if link, err := os.Readlink(descriptor); err == nil && link == socket {
				return i, true
			}
		}
	}
	return 0, false
}

// peerInode returns the inode of the other end of a loopback connection, or "" if that end is closed.
func peerInode(conn net.Conn) string {
	const localField, remoteField, inodeField = 1, 2, 9
	portOf := func(address net.Addr) string {
		tcp, _ := address.(*net.TCPAddr)
		return fmt.Sprintf(":%04X", tcp.AddrPort().Port())
	}
	theirs, ours := portOf(conn.RemoteAddr()), portOf(conn.LocalAddr())
	sockets, _ := os.ReadFile("/proc/net/tcp") // without the table, no socket is found
	for line := range strings.Lines(string(sockets)) {
		fields := strings.Fields(line)
		if len(fields) > inodeField && strings.HasSuffix(fields[localField], theirs) && strings.HasSuffix(fields[remoteField], ours) {
			return fields[inodeField]
		}
	}
	return ""
}
