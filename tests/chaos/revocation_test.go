package chaos

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/network/revocation"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/ops/tls/cert"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func startClusterWithTLS(t *testing.T) (c *process.Cluster, certs string) {
	t.Helper()
	certs = process.Certificates(t, 3)
	c = startCluster(t, "--cert-dir", certs)
	c.Home = c.Home.With("FLOTILLA_CA_FILE=" + cert.AuthorityFile(certs))
	return c, certs
}

func loadPair(t *testing.T, files cert.Files) tls.Certificate {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	require.NoError(t, err)
	return pair
}

// connectWith connects to the first node with a client certificate, on each port that accepts certificates.
func connectWith(t *testing.T, c *process.Cluster, pair tls.Certificate) (conns []net.Conn) {
	t.Helper()
	for address, protocol := range map[string]string{c.PeerAddress(0): "h2", c.RaftAddress(0): "flotilla-raft/1", c.APIURLs(0)[0]: "http/1.1", c.EtcdEndpoints()[0]: "h2"} {
		raw, err := process.Dial(t.Context(), "tcp", strings.TrimPrefix(address, "https://"))
		require.NoError(t, err)
		t.Cleanup(func() { _ = raw.Close() })
		conn := tls.Client(raw, &tls.Config{RootCAs: c.TLS.RootCAs, ServerName: "localhost", NextProtos: []string{protocol}, Certificates: []tls.Certificate{pair}})
		require.NoError(t, conn.HandshakeContext(t.Context())) // in TLS 1.3, this succeeds even if the server rejects the certificate
		conns = append(conns, conn)
	}
	return conns
}

// countOpen returns how many connections are still open. It waits for less than any port's idle timeout, so that no connection is closed
// for being idle.
func countOpen(conns []net.Conn) (open int) {
	for _, conn := range conns {
		_ = conn.SetReadDeadline(time.Now().Add(200 * time.Millisecond)) // the read reports a closed connection
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			open++
		}
	}
	return open
}

func TestRemovedNodeCannotRejoinWithARevokedCertificate(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, certs := startClusterWithTLS(t)
		removed, kept := loadPair(t, cert.NodeFiles(certs, "n3")), loadPair(t, cert.NodeFiles(certs, "n2"))
		fingerprints := revocation.Of(removed.Leaf)
		require.Regexp(t, `node:n3 .* joined with certificate `+fingerprints.Key, operate(t, c, 0, "audit", "list"))
		c.Nodes[2].Stop(t)
		require.Contains(t, c.Operate(t, 0, "cert", "revoke", fingerprints.Certificate).Stderr, "in use by n3")
		require.Contains(t, c.Operate(t, 0, "cert", "revoke", cert.AuthorityFile(certs)).Stderr, "is a CA")
		require.True(t, poll(time.Minute, func() bool { return c.Operate(t, 0, "node", "remove", "n3").Code == 0 }))
		<-time.After(time.Minute) // so that no election delays the revocation

		conns, others := connectWith(t, c, removed), connectWith(t, c, kept)
		require.Equal(t, len(conns), countOpen(conns))
		runtime.GC() // the nodes track connections with weak pointers, which must survive a collection
		operate(t, c, 0, "cert", "revoke", strings.ToUpper(fingerprints.Certificate))
		require.Zero(t, countOpen(conns))
		if fakeclock.Active() { // on the real clock, these silent connections can reach the handshake timeout of 5 s
			require.Equal(t, len(others), countOpen(others))
		}
		for _, conn := range others {
			_ = conn.Close()
		}
		require.Regexp(t, fingerprints.Key+` +n3 \(removed\) +2`, operate(t, c, 0, "cert", "list"))

		c.Nodes[1].Kill(t)
		c.Nodes[0].Stop(t)
		c.Nodes[0].Launch(t) // without a quorum
		require.True(t, poll(time.Minute, func() bool { return c.Status(0) != nil }))
		require.Zero(t, countOpen(connectWith(t, c, removed)))
		c.Nodes[1].Start(t)
		c.Nodes[0].WaitReady(t)

		require.Zero(t, c.Home.Run(t, "cert", "node", "n3", "--renew", "--dir", certs).Code) // a renewal keeps the private key
		c.Nodes[2].Wipe(t)
		c.Nodes[2].Launch(t, "--join-timeout", "10s")
		require.True(t, poll(time.Minute, c.Nodes[2].HasEnded))
		require.Contains(t, c.Nodes[2].Output(), "not revoked")

		operate(t, c, 0, "cert", "unrevoke", cert.NodeFiles(certs, "n3").Cert)
		c.Nodes[2].Start(t)
		require.Equal(t, 3, strings.Count(operate(t, c, 0, "audit", "list"), "joined with"), "restarts are not audited")
	})
}

func TestIdleConnectionsDoNotBlockAShutdown(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, certs := startClusterWithTLS(t)
		conns := connectWith(t, c, loadPair(t, cert.NodeFiles(certs, "n2")))
		require.Equal(t, len(conns), countOpen(conns))
		c.Nodes[0].Stop(t) // fails the test unless the node exits with code 0
	})
}

func TestCertificateCanBeRevokedByGivingItsPEMFile(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, certs := startCluster(t), process.Certificates(t, 2)
		first, second := cert.NodeFiles(certs, "n1"), cert.NodeFiles(certs, "n2")
		fingerprints := revocation.Of(loadPair(t, first).Leaf)
		concatenate := func(paths ...string) string {
			var all []byte
			for _, path := range paths {
				text, err := os.ReadFile(path)
				require.NoError(t, err)
				all = append(append(all, "\ufeff"...), text...)
			}
			path := filepath.Join(t.TempDir(), "bundle.pem")
			require.NoError(t, os.WriteFile(path, all, 0o600))
			return path
		}
		require.Contains(t, c.Operate(t, 0, "cert", "revoke", concatenate(first.Cert, second.Cert)).Stderr, "one at a time")
		operate(t, c, 0, "cert", "revoke", concatenate(cert.AuthorityFile(certs), first.Cert, first.Key))
		require.Contains(t, operate(t, c, 0, "cert", "list"), fingerprints.Key)

		operate(t, c, 0, "cert", "revoke", fingerprints.Certificate)
		operate(t, c, 0, "cert", "unrevoke", first.Cert)
		require.NotRegexp(t, fingerprints.Key+"|"+fingerprints.Certificate, operate(t, c, 0, "cert", "list"))
		require.Contains(t, c.Operate(t, 0, "cert", "unrevoke", first.Cert).Stderr, "not revoked")
	})
}

func TestLeakedTLSKeyIsReplacedWithoutARestart(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, certs := startClusterWithTLS(t)
		files := cert.NodeFiles(certs, "n2")
		leaked := revocation.Of(loadPair(t, files).Leaf).Key
		require.NoError(t, errors.Join(os.Remove(files.Cert), os.Remove(files.Key)))
		require.Zero(t, c.Home.Run(t, "cert", "node", "n2", "--dir", certs).Code)
		require.True(t, poll(time.Minute, func() bool { return c.Operate(t, 0, "cert", "revoke", leaked).Code == 0 }))
		require.Contains(t, c.Operate(t, 0, "cert", "revoke", files.Cert).Stderr, "in use by n2")
		put(t, c, 1, "after")
		c.WaitCaughtUp(t, tenantShard, outageMax)
	})
}
