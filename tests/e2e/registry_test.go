package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/sdk/go/flotillagrpc"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// The until function watches a service until its instances satisfy the predicate, and returns them.
func until(t *testing.T, r *flotilla.Registry, service string, as func([]flotilla.Instance) bool) []flotilla.Instance {
	t.Helper()
	for instances, err := range r.Watch(t.Context(), service) {
		require.NoError(t, err)
		if as(instances) {
			return instances
		}
	}
	require.FailNow(t, "the watch has ended")
	return nil
}

// TestServiceInstancesSurviveAnOutage checks that watchers see a service's instances throughout an outage, and that instances with
// expired leases register again.
func TestServiceInstancesSurviveAnOutage(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		ns := node.Client(t).Namespace("default")
		registration, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: "orders", ID: "1", Address: "127.0.0.1"}, &flotilla.RegisterOptions{TTL: 2 * time.Second})
		require.NoError(t, err)
		require.NoError(t, ns.Registry.SetHealth(t.Context(), "orders", "1", flotilla.HealthCritical, "drained"))
		cache := ns.Registry.Cache()
		defer cache.Close()
		known, err := cache.Instances(t.Context(), "orders")
		require.NoError(t, err)
		require.Len(t, known, 1)

		watched := make(chan error, 1)
		go func() {
			for instances, err := range ns.Registry.Watch(t.Context(), "orders") {
				if err != nil || len(instances) != 1 || instances[0].Version == "after the outage" {
					if err == nil && len(instances) != 1 {
						err = fmt.Errorf("%d instances are listed", len(instances))
					}
					watched <- err
					return
				}
			}
		}()
		node.Kill(t)
		lost, cancel := context.WithTimeout(t.Context(), 3*time.Second) // longer than the lease's TTL on the client's clock
		<-lost.Done()
		cancel()
		known, err = cache.Instances(t.Context(), "orders")
		require.NoError(t, err)
		require.Len(t, known, 1, "the cache keeps its instances during the outage")
		node.Start(t)
		<-time.After(5 * time.Second) // long enough for a lease that nobody renews to expire
		require.NoError(t, registration.Update(t.Context(), func(i *flotilla.Instance) { i.Version = "after the outage" }))
		require.NoError(t, <-watched, "the instance continues without disappearing from the watch")

		lease := until(t, ns.Registry, "orders", func(i []flotilla.Instance) bool { return len(i) == 1 })[0].Lease
		_, err = ns.Leases.Revoke(t.Context(), lease)
		require.NoError(t, err)
		again := until(t, ns.Registry, "orders", func(i []flotilla.Instance) bool { return len(i) == 1 && i[0].Lease != lease })[0]
		require.Equal(t, flotilla.HealthCritical, again.Health, "the operator's override survives the new registration")
	})
}

// TestDNS queries the node as an ordinary DNS client.
func TestDNS(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	ns := node.Client(t).Namespace("default")
	for i := range 40 {
		_, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: "orders", ID: strconv.Itoa(i), Address: fmt.Sprintf("10.0.0.%d", i), Port: 80, Weight: 7}, nil)
		require.NoError(t, err)
	}
	ill, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: "orders", Address: "10.0.1.1", Health: flotilla.HealthCritical}, nil)
	require.NoError(t, err)
	six, err := ns.Registry.Register(t.Context(), flotilla.Instance{Service: "six.eu", Address: "2001:db8::1", Port: 80}, nil)
	require.NoError(t, err)
	_, err = ns.Registry.Register(t.Context(), flotilla.Instance{Service: "named", Address: "db.example.com", Port: 80}, nil)
	require.NoError(t, err)
	command := node.Home.Launch(t, "service", "dns", "--listen", "127.0.0.1:0")
	address := command.Await(t, "answering DNS queries for *.flotilla at ")

	ask := func(network, name string, kind uint16) (*dns.Msg, []string) {
		t.Helper()
		query := new(dns.Msg).SetQuestion(name, kind)
		answer, _, err := (&dns.Client{Net: network, Timeout: 10 * time.Second}).ExchangeContext(t.Context(), query, address)
		require.NoError(t, err)
		var records []string
		for _, record := range answer.Answer {
			require.Zero(t, record.Header().Ttl, "records must not be cached")
			records = append(records, strings.ReplaceAll(strings.TrimPrefix(record.String(), record.Header().String()), "\t", " "))
		}
		return answer, records
	}
	answer, records := ask("udp", "oRdErS.FLOTILLA.", dns.TypeA)
	require.Len(t, records, 29, "only 29 records fit in a UDP response")
	require.True(t, answer.Truncated, "there are more than fit")
	_, records = ask("tcp", "orders.flotilla.", dns.TypeA)
	require.Len(t, records, 40, "the healthy ones")
	_, records = ask("tcp", "_orders._tcp.flotilla.", dns.TypeSRV)
	require.Len(t, records, 40)
	require.Contains(t, records, "1 7 80 10-0-0-3.addr.flotilla.")
	_, records = ask("udp", "10-0-0-3.addr.flotilla.", dns.TypeA)
	require.Equal(t, []string{"10.0.0.3"}, records)
	_, records = ask("udp", "six.eu.flotilla.", dns.TypeAAAA)
	require.Equal(t, []string{"2001:db8::1"}, records)
	answer, records = ask("udp", "six.eu.flotilla.", dns.TypeSRV)
	require.Len(t, answer.Extra, 1)
	_, again := ask("udp", strings.Fields(records[0])[3], dns.TypeAAAA)
	require.Equal(t, []string{"2001:db8::1"}, again)
	_, records = ask("udp", "named.flotilla.", dns.TypeA)
	require.Equal(t, []string{"db.example.com."}, records)
	for name, code := range map[string]int{
		"six.eu.flotilla.": dns.RcodeSuccess, "none.flotilla.": dns.RcodeNameError, "a b.flotilla.": dns.RcodeNameError, "x.addr.flotilla.": dns.RcodeNameError,
		"example.com.": dns.RcodeRefused, "flotilla.": dns.RcodeSuccess, "eu.flotilla.": dns.RcodeSuccess,
	} {
		answer, records = ask("udp", name, dns.TypeA)
		require.Equal(t, dns.RcodeToString[code], dns.RcodeToString[answer.Rcode], name)
		require.Empty(t, records)
	}

	require.NoError(t, ill.SetHealth(t.Context(), flotilla.HealthPassing, ""))
	require.NoError(t, six.Deregister(t.Context()))
	for answer.Rcode != dns.RcodeNameError { // until the DNS server has seen the change
		answer, _ = ask("udp", "six.eu.flotilla.", dns.TypeAAAA)
	}
	for len(records) < 41 {
		_, records = ask("tcp", "orders.flotilla.", dns.TypeA)
	}
	require.Zero(t, command.End(t))
}

// Calls go to instances in the client's zone, and fall back to other zones.
func TestGRPCClientsDiscoverServiceInstances(t *testing.T) {
	t.Parallel()
	ns := process.Shared(t).Client(t).Namespace("default")
	registered := map[string]*flotilla.Registration{}
	addresses := map[string]string{}
	for id, zone := range map[string]string{"1": "eu", "2": "us"} {
		var listen net.ListenConfig
		listener, err := listen.Listen(t.Context(), "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		server := grpc.NewServer()
		healthpb.RegisterHealthServer(server, health.NewServer())
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(server.Stop)
		address, _ := listener.Addr().(*net.TCPAddr)
		addresses[address.String()] = id
		registered[id], err = ns.Registry.Register(t.Context(), flotilla.Instance{Service: "orders", ID: id, Address: "127.0.0.1", Port: address.Port, Zone: zone}, nil)
		require.NoError(t, err)
	}
	conn, err := grpc.NewClient("flotilla:///orders", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithResolvers(flotillagrpc.Resolver(ns.Registry, &flotillagrpc.Options{Zone: "eu"})))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close()) }()
	reached := func() string {
		var to peer.Peer
		_, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{}, grpc.Peer(&to), grpc.WaitForReady(true))
		require.NoError(t, err)
		return addresses[to.Addr.String()]
	}
	for reached() != "1" { // until it is connected
	}
	for range 20 {
		require.Equal(t, "1", reached())
	}
	require.NoError(t, registered["1"].SetHealth(t.Context(), flotilla.HealthCritical, "no disk"))
	for reached() != "2" {
	}
	for range 20 {
		require.Equal(t, "2", reached())
	}
}

// TestServiceRegisterCommandRunsAProgramAsAServiceInstance runs a program as a registered service instance.
func TestServiceRegisterCommandRunsAProgramAsAServiceInstance(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	ns := node.Client(t).Namespace("default")
	listed := func(n int, health flotilla.Health) func([]flotilla.Instance) bool {
		return func(i []flotilla.Instance) bool { return len(i) == n && (n == 0 || i[0].Health == health) }
	}
	began := node.Home.Launch(t, "service", "register", "web", "--port", "80", "--metadata", "a=b", "--check-command", "test -e works || { echo not yet; exit 1; }", "--check-every", "100ms",
		"--", "sh", "-c", "trap 'exit 7' TERM; touch started; while :; do sleep 0.05; done")
	require.Eventually(t, func() bool { // a watch is not woken by a changed note
		i, _ := ns.Registry.Resolve(t.Context(), "web", nil)
		return len(i) == 1 && strings.Contains(i[0].HealthNote, "not yet")
	}, time.Minute, 10*time.Millisecond)
	instance := until(t, ns.Registry, "web", listed(1, flotilla.HealthCritical))[0]
	require.Equal(t, "127.0.0.1 80 b", fmt.Sprint(instance.Address, " ", instance.Port, " ", instance.Metadata["a"]))
	works := filepath.Join(node.Home.Dir, "works")
	require.NoError(t, os.WriteFile(works, nil, 0o600))
	until(t, ns.Registry, "web", listed(1, flotilla.HealthPassing))
	require.NoError(t, os.Remove(works))
	until(t, ns.Registry, "web", listed(1, flotilla.HealthCritical))
	require.Eventually(t, func() bool { // wait until the script has set its signal trap
		_, err := os.Stat(filepath.Join(node.Home.Dir, "started"))
		return err == nil
	}, time.Minute, 10*time.Millisecond)
	require.Equal(t, 7, began.End(t), "the signal is forwarded, and the command's exit code is returned")
	until(t, ns.Registry, "web", listed(0, 0))

	draining := node.Home.Launch(t, "service", "register", "web", "--drain-delay", "1h", "--", "sh", "-c",
		"trap 'exit 7' TERM; while [ ! -e finished ]; do sleep 0.05; done; exit 8")
	draining.Await(t, "registered")
	draining.Signal(t, syscall.SIGTERM)
	until(t, ns.Registry, "web", listed(0, 0))
	require.NoError(t, os.WriteFile(filepath.Join(node.Home.Dir, "finished"), nil, 0o600))
	require.Equal(t, 8, draining.Wait(t), "the command gets no signal during the drain delay")

	require.Equal(t, 3, node.Home.Run(t, "service", "register", "web", "--", "sh", "-c", "exit 3").Code)
	until(t, ns.Registry, "web", listed(0, 0))
	for _, wrong := range [][]string{{"web", "--", "no-such-program"}, {"--", "true"}, {"web", "--check-failures", "0"}, {"web", "--drain-delay", "-1s"}, {"web", "true"}, {"web", "--check-tcp", "--check-http", "/", "--", "true"}} {
		require.Equal(t, 2, node.Home.Run(t, append([]string{"service", "register"}, wrong...)...).Code, wrong)
	}
	require.Equal(t, 3, node.Home.Run(t, "service", "deregister", "web", "1").Code, "there is none")
}
