//go:build linux

package applications

import (
	"fmt"
	"net"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/miekg/dns"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// dnsHost is the address that CoreDNS binds. It cannot be 127.0.0.1, because process.FreeAddress reserves a port by keeping a UDP socket
// open on 127.0.0.1.
const dnsHost = "127.0.0.2"

// coreDNS reads a record from Flotilla for each query.
type coreDNS struct {
	*daemon
	login *login
	port  string
}

func startCoreDNS(t *testing.T, c *cluster) *coreDNS {
	t.Helper()
	_, port, err := net.SplitHostPort(process.FreeAddress(t))
	require.NoError(t, err)
	dir := t.TempDir()
	s := &coreDNS{login: newLogin(t, c, "coredns", dir), port: port, daemon: newDaemon(t, "coredns", dir)}
	s.restart(t)
	return s
}

func (s *coreDNS) restart(t *testing.T) {
	t.Helper()
	s.stop(syscall.SIGTERM)
	path := filepath.Join(s.dir, "Corefile")
	writeFile(t, path, fmt.Sprintf("acme.test:%s {\nbind %s\nerrors\n%s}\n", s.port, dnsHost, s.login.settings(t, "CoreDNS")))
	s.start(t, "coredns", "-conf", path)
}

func (s *coreDNS) requireNewRecord(t *testing.T, n int) {
	t.Helper()
	s.login.cluster.put(t, fmt.Sprintf("/skydns/test/acme/host%d", n), `{"host": "192.0.2.1"}`)
	question := new(dns.Msg).SetQuestion(fmt.Sprintf("host%d.acme.test.", n), dns.TypeA)
	await(t, changeTimeout, "CoreDNS to serve a new record", func() error {
		response, err := dns.Exchange(question, net.JoinHostPort(dnsHost, s.port))
		if err == nil && len(response.Answer) != 1 {
			return fmt.Errorf("got %s with %d records", dns.RcodeToString[response.Rcode], len(response.Answer))
		}
		return err
	})
}
