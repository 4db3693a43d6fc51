package dns_test

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	miekg "github.com/miekg/dns"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/clients/dns"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// services maps service names to instances.
type services map[string][]flotilla.Instance

func (s services) Instances(_ context.Context, service string) ([]flotilla.Instance, error) {
	return s[service], nil
}

func (s services) Services(_ context.Context, prefix string) iter.Seq2[flotilla.ServiceInfo, error] {
	return func(yield func(flotilla.ServiceInfo, error) bool) {
		for _, name := range slices.Sorted(maps.Keys(s)) {
			if strings.HasPrefix(name, prefix) && !yield(flotilla.ServiceInfo{Name: name}, nil) {
				return
			}
		}
	}
}

// at returns instances with the given addresses.
func at(addresses ...string) []flotilla.Instance {
	instances := make([]flotilla.Instance, len(addresses))
	for i, address := range addresses {
		instances[i] = flotilla.Instance{ID: strconv.Itoa(i), Address: address, Port: 80, Weight: 100}
	}
	return instances
}

// many returns instances with n addresses.
func many(n int) []flotilla.Instance {
	addresses := make([]string, n)
	for i := range addresses {
		addresses[i] = fmt.Sprintf("10.1.%d.%d", i/250, i%250)
	}
	return at(addresses...)
}

// serve runs a DNS server for the given services until the test ends. The set argument is a function that adjusts the server's settings.
func serve(t *testing.T, known services, set func(*dns.Server)) (address string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	server, err := dns.Listen(ctx, "127.0.0.1:0", "flotilla", known, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	server.Directory = known
	if set != nil {
		set(server)
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			require.ErrorIs(t, err, net.ErrClosed)
		}
	})
	return server.Addr()
}

// ask sends a query that accepts responses of up to the given size in bytes. If that size is 0, the query does not use EDNS.
func ask(t *testing.T, server, network, name string, kind, size uint16) *miekg.Msg {
	t.Helper()
	query := new(miekg.Msg).SetQuestion(name, kind)
	if size > 0 {
		query.SetEdns0(size, false)
	}
	client := miekg.Client{Net: network, Timeout: 10 * time.Second}
	answer, _, err := client.ExchangeContext(t.Context(), query, server)
	require.NoError(t, err, name)
	return answer
}

// values returns the values of a response's records, in order.
func values(answer *miekg.Msg) []string {
	var list []string
	for _, record := range answer.Answer {
		list = append(list, strings.TrimPrefix(record.String(), record.Header().String()))
	}
	return list
}

// A response includes as many records as fit. Otherwise, clients that keep a backend per address would see a different set each
// time.
func TestResponsesIncludeAllRecordsThatFit(t *testing.T) {
	t.Parallel()
	server := serve(t, services{"twelve": many(12), "many": many(200), "shared": at("10.0.0.1", "10.0.0.1", "10.0.0.2")}, nil)
	require.Len(t, ask(t, server, "udp", "twelve.flotilla.", miekg.TypeA, 0).Answer, 12)
	require.ElementsMatch(t, []string{"10.0.0.1", "10.0.0.2"}, values(ask(t, server, "udp", "shared.flotilla.", miekg.TypeA, 0)), "each address once")
	ports := ask(t, server, "udp", "twelve.flotilla.", miekg.TypeSRV, 1232)
	require.Len(t, ports.Answer, 12)
	require.False(t, ports.Truncated)
	ports = ask(t, server, "udp", "twelve.flotilla.", miekg.TypeSRV, 700)
	require.Len(t, ports.Answer, 12)
	require.Less(t, len(ports.Extra), 13, "not all addresses fit, beside the record of EDNS")
	require.False(t, ports.Truncated, "omitting additional records does not count as truncation")

	for size, fits := range map[uint16]int{0: 30, 100: 29, 800: 47, 1232: 74, 4096: 74} {
		first := ask(t, server, "udp", "many.flotilla.", miekg.TypeA, size)
		require.True(t, first.Truncated, size)
		require.Len(t, first.Answer, fits, size)
		again := ask(t, server, "udp", "many.flotilla.", miekg.TypeA, size)
		require.ElementsMatch(t, values(first), values(again), "the same ones")
		require.NotEqual(t, values(first), values(again), "in another order")
	}
	whole := ask(t, server, "tcp", "many.flotilla.", miekg.TypeA, 0)
	require.Len(t, whole.Answer, 200)
	require.False(t, whole.Truncated)
}

// Clients use the first address in a DNS response, so each instance must come first equally often. This must hold even if several failed
// instances are next to each other in the list.
func TestClientsAreSpreadOverInstances(t *testing.T) {
	t.Parallel()
	instances := many(10)
	for i := range 5 {
		instances[i].Health = flotilla.HealthCritical
	}
	server := serve(t, services{"orders": instances}, nil)
	for _, kind := range []uint16{miekg.TypeA, miekg.TypeSRV} {
		first := make(map[string]int)
		for range 1000 {
			first[values(ask(t, server, "udp", "orders.flotilla.", kind, 0))[0]]++
		}
		require.Len(t, first, 5)
		for value, times := range first {
			require.InDelta(t, 200, times, 100, value) // 8 standard deviations
		}
	}
}

// An empty non-terminal name must not return NXDOMAIN, which would also deny the names below it.
func TestEmptyNonTerminalNamesDoNotReturnNXDOMAIN(t *testing.T) {
	t.Parallel()
	ill := at("10.0.0.1")
	ill[0].Health = flotilla.HealthCritical
	server := serve(t, services{"orders.shop.eu": at("10.0.0.1"), "ill": ill, "db.addr": at("10.0.0.2")}, func(s *dns.Server) { s.TTL = 7 * time.Second })
	for name, code := range map[string]int{
		"eu": miekg.RcodeSuccess, "shop.eu": miekg.RcodeSuccess, "_tcp": miekg.RcodeSuccess, "eu._tcp": miekg.RcodeSuccess, "addr": miekg.RcodeSuccess,
		"ill": miekg.RcodeSuccess, "us": miekg.RcodeNameError, "orders.eu": miekg.RcodeNameError, "us._tcp": miekg.RcodeNameError, "x.addr": miekg.RcodeNameError,
	} {
		answer := ask(t, server, "udp", name+".flotilla.", miekg.TypeA, 0)
		require.Equal(t, miekg.RcodeToString[code], miekg.RcodeToString[answer.Rcode], name)
		require.Empty(t, answer.Answer, name)
		require.Len(t, answer.Ns, 1, name)
		soa, ok := answer.Ns[0].(*miekg.SOA)
		require.True(t, ok)
		require.Equal(t, []uint32{7, 7}, []uint32{soa.Hdr.Ttl, soa.Minttl})
	}
	answer := ask(t, server, "udp", "db.addr.flotilla.", miekg.TypeA, 0)
	require.Equal(t, []string{"10.0.0.2"}, values(answer))
	require.EqualValues(t, 7, answer.Answer[0].Header().Ttl)
}

// If an instance is registered with a host name, the server resolves that name where it can, because applications do not follow CNAME
// records themselves.
func TestInstanceHostNamesAreResolvedByTheServer(t *testing.T) {
	t.Parallel()
	known := services{
		"named": at("db.example.com"), "mixed": at("db.example.com", "10.0.0.1"), "local": at("localhost"), "inner": at("ten.flotilla", "10-0-0-3.addr.flotilla"),
		"ten": at("10.0.0.2"), "loop": at("loop.flotilla"), "gone": at("gone.example.com"), "ill": at("ill.example.com"), "far": at("named.flotilla"),
	}
	packets, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", "127.0.0.1:0")
	require.NoError(t, err)
	resolver := &miekg.Server{PacketConn: packets, Handler: miekg.HandlerFunc(func(w miekg.ResponseWriter, query *miekg.Msg) {
		answer := new(miekg.Msg).SetReply(query)
		switch q := query.Question[0]; {
		case q.Name == "gone.example.com.":
			answer.Rcode = miekg.RcodeNameError
		case q.Name != "db.example.com.":
			answer.Rcode = miekg.RcodeServerFailure
		case q.Qtype == miekg.TypeA:
			answer.Answer = []miekg.RR{
				&miekg.CNAME{Hdr: miekg.RR_Header{Name: q.Name, Rrtype: miekg.TypeCNAME, Class: miekg.ClassINET, Ttl: 5}, Target: "one.example.com."},
				&miekg.A{Hdr: miekg.RR_Header{Name: "one.example.com.", Rrtype: miekg.TypeA, Class: miekg.ClassINET, Ttl: 300}, A: net.IPv4(10, 9, 9, 9)},
			}
		}
		_ = w.WriteMsg(answer) // a failed write makes the query fail
	})}
	var resolving sync.WaitGroup
	resolving.Go(func() { _ = resolver.ActivateAndServe() }) // returns when its socket is closed
	t.Cleanup(func() {
		require.NoError(t, packets.Close())
		resolving.Wait()
	})
	alone := serve(t, known, func(s *dns.Server) { s.TTL = time.Minute })
	helped := serve(t, known, func(s *dns.Server) { s.TTL, s.Resolvers = time.Minute, []string{packets.LocalAddr().String()} })

	for name, want := range map[string]struct{ alone, helped []string }{
		"named": {[]string{"db.example.com."}, []string{"10.9.9.9"}},
		"far":   {[]string{"named.flotilla."}, []string{"10.9.9.9"}},
		"mixed": {[]string{"10.0.0.1"}, []string{"10.0.0.1", "10.9.9.9"}},
		"local": {[]string{"127.0.0.1"}, []string{"127.0.0.1"}},
		"inner": {[]string{"10.0.0.2", "10.0.0.3"}, []string{"10.0.0.2", "10.0.0.3"}},
		"gone":  {[]string{"gone.example.com."}, nil},
	} {
		require.ElementsMatch(t, want.alone, values(ask(t, alone, "udp", name+".flotilla.", miekg.TypeA, 0)), name)
		answer := ask(t, helped, "udp", name+".flotilla.", miekg.TypeA, 0)
		require.Equal(t, miekg.RcodeSuccess, answer.Rcode, name)
		require.ElementsMatch(t, want.helped, values(answer), name)
		for _, record := range answer.Answer {
			require.Equal(t, name+".flotilla.", record.Header().Name, "the record has the queried name")
		}
	}
	require.EqualValues(t, 5, ask(t, helped, "udp", "named.flotilla.", miekg.TypeA, 0).Answer[0].Header().Ttl, "the TTL is that of the CNAME record")
	require.Zero(t, ask(t, alone, "udp", "named.flotilla.", miekg.TypeA, 0).Answer[0].Header().Ttl)
	require.Empty(t, ask(t, helped, "udp", "named.flotilla.", miekg.TypeAAAA, 0).Answer)
	for _, name := range []string{"loop", "ill"} {
		require.Equal(t, miekg.RcodeServerFailure, ask(t, helped, "udp", name+".flotilla.", miekg.TypeA, 0).Rcode, name)
	}
}

// endless is a registry whose service listing never finishes.
type endless struct{ services }

func (s endless) Services(ctx context.Context, prefix string) iter.Seq2[flotilla.ServiceInfo, error] {
	if prefix != "" {
		return s.services.Services(ctx, prefix)
	}
	return func(yield func(flotilla.ServiceInfo, error) bool) {
		<-ctx.Done()
		yield(flotilla.ServiceInfo{}, context.Cause(ctx))
	}
}

// Services and their parent names resolve immediately, even while many lookups of other names are pending.
func TestPendingLookupsOfUnknownNamesDoNotBlockOtherQueries(t *testing.T) {
	t.Parallel()
	known := services{"orders.eu": at("10.0.0.1")}
	server := serve(t, known, func(s *dns.Server) { s.Directory = endless{known} })
	guessing, err := new(net.Dialer).DialContext(t.Context(), "udp", server)
	require.NoError(t, err)
	defer guessing.Close()
	for i := range 3000 {
		if i%100 == 0 {
			require.Equal(t, []string{"10.0.0.1"}, values(ask(t, server, "udp", "orders.eu.flotilla.", miekg.TypeA, 0)), i)
			require.Equal(t, miekg.RcodeSuccess, ask(t, server, "udp", "eu.flotilla.", miekg.TypeA, 0).Rcode, i)
		}
		query, err := new(miekg.Msg).SetQuestion(fmt.Sprintf("made-up-%d.flotilla.", i), miekg.TypeA).Pack()
		require.NoError(t, err)
		_, err = guessing.Write(query) // nobody reads the answers
		require.NoError(t, err)
	}
}

func TestParseResolver(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{"10.0.0.2": "10.0.0.2:53", "10.0.0.2:5353": "10.0.0.2:5353", "::1": "[::1]:53", "[::1]:54": "[::1]:54", "dns": "", "10.0.0.2:0": "", "": ""} {
		got, err := dns.ParseResolver(text)
		require.Equal(t, want, got)
		require.Equal(t, want == "", err != nil, text)
	}
}

// If an instance's host name is not a valid DNS name, the query gets SERVFAIL instead of timing out.
func TestEveryQueryIsAnswered(t *testing.T) {
	t.Parallel()
	server := serve(t, services{"good": at("db.example.com"), "long": at(strings.Repeat("x", 64) + ".example"), "empty": at("a..b")}, nil)
	for name, code := range map[string]int{"good": miekg.RcodeSuccess, "long": miekg.RcodeServerFailure, "empty": miekg.RcodeServerFailure} {
		for _, network := range []string{"udp", "tcp"} {
			for _, kind := range []uint16{miekg.TypeA, miekg.TypeSRV} {
				answer := ask(t, server, network, name+".flotilla.", kind, 0)
				require.Equal(t, miekg.RcodeToString[code], miekg.RcodeToString[answer.Rcode], name)
			}
		}
	}
}
