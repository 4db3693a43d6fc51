package process

import (
	"math/rand/v2"
	"net"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/faultnet"
)

// nodePorts holds a node's listen and advertised addresses, which stay the same across restarts.
type nodePorts struct {
	api, etcd, ops, peer, raft     string
	advertisedPeer, advertisedRaft string
}

func (p nodePorts) flags() []string {
	return []string{
		"--listen-api", p.api, "--listen-etcd", p.etcd, "--listen-ops", p.ops, "--listen-peer", p.peer, "--listen-raft", p.raft,
		"--advertise-peer", p.advertisedPeer, "--advertise-raft", p.advertisedRaft,
	}
}

// newPorts reserves a node's ports. If the cluster injects network faults, the node advertises the addresses of proxies in front of its
// peer and Raft ports.
func (c *Cluster) newPorts(t *testing.T, node int) nodePorts {
	t.Helper()
	if c.cfg.Network == nil {
		return freePorts(t, "127.0.0.1")
	}
	p := freePorts(t, faultnet.IP(node).String())
	p.advertisedPeer = c.cfg.Network.Relay(t, node, p.peer)
	p.advertisedRaft = c.cfg.Network.Relay(t, node, p.raft)
	return p
}

// freePorts reserves a node's ports. The peer and Raft ports are on the given host.
func freePorts(t *testing.T, host string) nodePorts {
	t.Helper()
	var p nodePorts
	for address, host := range map[*string]string{
		&p.api: "127.0.0.1", &p.etcd: "127.0.0.1", &p.ops: "127.0.0.1", &p.peer: host, &p.raft: host,
	} {
		listener := listenBelow(t, host)
		defer listener.Close() // kept open until all are chosen, so that the ports differ
		*address = listener.Addr().String()
	}
	p.advertisedPeer, p.advertisedRaft = p.peer, p.raft
	return p
}

// FreeAddress returns a free loopback address that is reserved until the test ends.
func FreeAddress(t *testing.T) string {
	t.Helper()
	listener := listenBelow(t, "127.0.0.1")
	require.NoError(t, listener.Close())
	return listener.Addr().String()
}

// listenBelow listens on a port below the ephemeral range, so that no outgoing connection takes it while its node is down. To
// keep other tests and processes from choosing it, it also holds the UDP port with the same number until the test ends. Nodes
// never use that UDP port.
func listenBelow(t *testing.T, host string) net.Listener {
	t.Helper()
	const portMin, portMax, attempts = 20_000, 32_000, 1000
	for range attempts {
		address := net.JoinHostPort(host, strconv.Itoa(portMin+rand.IntN(portMax-portMin)))
		claim, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		if listener, err := net.Listen("tcp", address); err == nil {
			t.Cleanup(func() { _ = claim.Close() })
			return listener
		}
		_ = claim.Close()
	}
	require.FailNow(t, "no port is free")
	return nil
}
