// Package dns serves the service registry over DNS, for applications without a client library. It serves one
// domain, and queries other servers only if Resolvers is set.
//
//	orders.flotilla.            A, AAAA: the addresses of the healthy instances
//	orders.flotilla.            SRV: their ports and weights; also _orders._tcp.flotilla.
//	10-0-0-7.addr.flotilla.     A, AAAA: the targets of SRV records
//
// While a service is unchanged, each response has the same records in a new order. If they do not all fit, the
// functions candidates and prefer choose a subset for each client.
package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// lookupMax is how long the first query about a service may wait for the registry.
	lookupMax = 2 * time.Second
	// lookupsMax limits waiting queries, and separately those for unknown names. Further clients must retry.
	lookupsMax = 1000
	// datagramMax limits UDP responses. Larger ones can be fragmented, and many networks drop fragments.
	datagramMax = 1232
	// recordMin is the size of the smallest record served, an A record.
	recordMin = 16
	// stopMax is how long queries may take that were begun when the server stops.
	stopMax = time.Second
)

// Services finds the instances of services. It returns the same slice until a service changes, and never modifies a returned slice.
type Services interface {
	Instances(ctx context.Context, service string) ([]flotilla.Instance, error)
}

// A Server answers queries over UDP and TCP. Its fields must not be changed once it runs.
type Server struct {
	// TTL is how long responses, including negative ones, may be cached. The default is 0, so that removed
	// instances disappear immediately.
	TTL time.Duration
	// Resolvers are the servers (address and port) that resolve instance host names outside the domain, tried
	// in order. Without any, the response contains only the name, which resolvers can follow but applications
	// cannot.
	Resolvers []string
	// Directory lists the services, to distinguish their parent names from nonexistent names. If it is nil,
	// only service names exist.
	Directory Directory

	services Services
	domain   string // with a dot at its end
	log      *slog.Logger
	udp, tcp dns.Server
	// looking holds a token for each query that waits, and guessing for each one about a name that may not exist.
	looking, guessing chan struct{}
	serial            uint32
	names             *names
	indexes           indexes
}

// Listen begins to listen on an address for names under a domain, such as "flotilla".
func Listen(ctx context.Context, address, domain string, services Services, log *slog.Logger) (*Server, error) {
	domain = dns.CanonicalName(domain)
	if _, ok := dns.IsDomainName(domain); !ok || domain == "." {
		return nil, fmt.Errorf("invalid domain %q: expected a name such as flotilla or services.example.com", domain)
	}
	s := &Server{
		services: services, domain: domain, log: log, serial: uint32(time.Now().Unix()), names: newNames(),
		looking: make(chan struct{}, lookupsMax), guessing: make(chan struct{}, lookupsMax),
	}
	listener, packets, err := listenOnBoth(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("listen for DNS queries: %w", err)
	}
	s.udp, s.tcp = dns.Server{PacketConn: packets, Handler: s}, dns.Server{Listener: listener, Handler: s}
	return s, nil
}

// Addr is where it listens.
func (s *Server) Addr() string { return s.tcp.Listener.Addr().String() }

// Run answers queries until the context ends.
func (s *Server) Run(ctx context.Context) error {
	var listing sync.WaitGroup
	defer listing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.Directory != nil {
		s.names.want()
		listing.Go(func() { s.names.run(ctx, s.Directory) })
	}
	ended := make(chan error, 2)
	go func() { ended <- s.udp.ActivateAndServe() }()
	go func() { ended <- s.tcp.ActivateAndServe() }()
	var err error
	left := 2
	select {
	case <-ctx.Done():
	case err = <-ended:
		left--
	}
	stopping, stopped := context.WithTimeout(context.WithoutCancel(ctx), stopMax)
	defer stopped()
	_ = s.udp.ShutdownContext(stopping) // it is over either way
	_ = s.tcp.ShutdownContext(stopping)
	_, _ = s.tcp.Listener.Close(), s.udp.PacketConn.Close()
	for ; left > 0; left-- {
		err = errors.Join(err, <-ended)
	}
	return err
}

// A request is a DNS question with its context.
type request struct {
	dns.Question
	// client is the address that asks.
	client []byte
	// size is the response limit in bytes.
	size int
	udp  bool
}

// ServeDNS implements dns.Handler.
func (s *Server) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	answer := new(dns.Msg)
	answer.SetReply(query)
	answer.Authoritative, answer.Compress = true, true
	r := request{size: dns.MaxMsgSize, udp: w.LocalAddr().Network() == "udp"}
	if from, err := netip.ParseAddrPort(w.RemoteAddr().String()); err == nil {
		r.client = from.Addr().Unmap().AsSlice()
	}
	if r.udp {
		r.size = dns.MinMsgSize
	}
	if extended := query.IsEdns0(); extended != nil {
		answer.SetEdns0(datagramMax, false)
		if r.udp {
			r.size = min(max(r.size, int(extended.UDPSize())), datagramMax)
		}
		if extended.Version() != 0 {
			answer.Rcode = dns.RcodeBadVers
		}
	}
	if answer.Rcode == dns.RcodeSuccess {
		s.answer(query, answer, r)
	}
	if len(answer.Answer) == 0 && (answer.Rcode == dns.RcodeSuccess || answer.Rcode == dns.RcodeNameError) {
		answer.Ns = []dns.RR{s.authority()}
	}
	packed, err := answer.Pack()
	if err != nil { // such as an invalid host name; do not leave the client waiting
		s.log.Warn("cannot encode a DNS response", "question", query.Question, "err", err)
		packed, err = new(dns.Msg).SetRcode(query, dns.RcodeServerFailure).Pack()
	}
	if err == nil {
		_, err = w.Write(packed)
	}
	if err != nil {
		s.log.Debug("cannot send a DNS response", "err", err)
	}
}

// answer fills in the records, or the reason why there are none.
func (s *Server) answer(query, answer *dns.Msg, r request) {
	if len(query.Question) != 1 || query.Opcode != dns.OpcodeQuery {
		answer.Rcode = dns.RcodeNotImplemented
		return
	}
	r.Question = query.Question[0]
	name := dns.CanonicalName(r.Name)
	if name == s.domain {
		if r.Qtype == dns.TypeSOA || r.Qtype == dns.TypeANY {
			answer.Answer = []dns.RR{s.authority()}
		}
		return
	}
	inner, ok := strings.CutSuffix(name, "."+s.domain)
	if !ok || r.Qclass != dns.ClassINET && r.Qclass != dns.ClassANY {
		answer.Authoritative, answer.Rcode = false, dns.RcodeRefused
		return
	}
	if address, ok := parseLiteral(inner); ok {
		answer.Answer = s.addressRecords(r.Name, r.Qtype, []found{{address, s.ttl()}})
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupMax) //nolint:forbidigo // queries come without one
	defer cancel()
	instances, err := s.lookUp(ctx, serviceOf(inner))
	switch {
	case err != nil && !errors.Is(err, flotilla.ErrInvalid): // which is a name that no service can have
		s.log.Warn("cannot resolve a DNS query", "name", name, "err", err)
		answer.Rcode = dns.RcodeServerFailure
	case len(instances) > 0:
		s.answerService(ctx, s.indexes.candidates(serviceOf(inner), instances, r), answer, r)
	default:
		exists, err := s.isParent(ctx, inner)
		if err != nil {
			s.log.Warn("cannot check for services under a name", "name", name, "err", err)
			answer.Rcode = dns.RcodeServerFailure
		} else if !exists {
			answer.Rcode = dns.RcodeNameError
		}
	}
}

// serviceOf is the service that a name within the domain is about: orders and _orders._tcp are the same.
func serviceOf(inner string) string {
	service, spelled := strings.CutSuffix(inner, "._tcp")
	if service, ok := strings.CutPrefix(service, "_"); ok && spelled {
		return service
	}
	return inner
}

func (s *Server) answerService(ctx context.Context, instances []flotilla.Instance, answer *dns.Msg, r request) {
	switch r.Qtype {
	case dns.TypeSRV, dns.TypeANY:
		records, extra := s.serviceRecords(r.Name, instances)
		r.fill(answer, records)
		r.add(answer, extra)
	case dns.TypeA, dns.TypeAAAA, dns.TypeCNAME:
		addresses, alias, err := s.addressesOf(ctx, instances, r, aliasesMax)
		switch {
		case alias != "":
			// A resolver uses a cached alias for all queries about the service, including ports.
			answer.Answer = []dns.RR{&dns.CNAME{Hdr: header(r.Name, dns.TypeCNAME, 0), Target: alias}}
		case len(addresses) == 0 && err != nil:
			s.log.Warn("cannot resolve the hosts of a service", "name", r.Name, "err", err)
			answer.Rcode = dns.RcodeServerFailure
		default:
			r.fill(answer, s.addressRecords(r.Name, r.Qtype, addresses))
		}
	}
}

// working are the instances that callers should use.
func working(instances []flotilla.Instance) []flotilla.Instance {
	critical := func(i flotilla.Instance) bool { return i.Health == flotilla.HealthCritical }
	if !slices.ContainsFunc(instances, critical) {
		return instances
	}
	return slices.DeleteFunc(slices.Clone(instances), critical)
}

// serviceRecords are the SRV records of instances, and the addresses of their targets.
func (s *Server) serviceRecords(name string, instances []flotilla.Instance) (records, extra []dns.RR) {
	type endpoint struct {
		target string
		port   int
	}
	seen := make(map[endpoint]bool, len(instances))
	for n := range instances {
		i := &instances[n]
		target := dns.Fqdn(i.Address)
		address, err := netip.ParseAddr(i.Address)
		if err == nil {
			target = s.literal(address)
		}
		if seen[endpoint{target, i.Port}] {
			continue
		}
		seen[endpoint{target, i.Port}] = true
		records = append(records, &dns.SRV{
			Hdr: header(name, dns.TypeSRV, s.ttl()), Priority: 1, Weight: uint16(i.Weight), Port: uint16(i.Port), Target: target,
		})
		if err == nil {
			extra = append(extra, s.addressRecords(target, dns.TypeANY, []found{{address, s.ttl()}})...)
		}
	}
	return records, extra
}

// fill adds as many records as fit, in random order. A truncated UDP response directs the client to TCP.
// Over TCP, the rest is omitted.
func (r request) fill(answer *dns.Msg, records []dns.RR) {
	all := len(records)
	if most := r.size / recordMin; all > most {
		records = prefer(r.client, records, identity)[:most]
	}
	answer.Answer = records
	if answer.Len() > r.size {
		if all == len(records) {
			records = prefer(r.client, records, identity)
		}
		answer.Answer = records[:sort.Search(len(records), func(n int) bool {
			answer.Answer = records[:n+1]
			return answer.Len() > r.size
		})]
	}
	answer.Truncated = r.udp && len(answer.Answer) < all
	rand.Shuffle(len(answer.Answer), func(i, j int) {
		answer.Answer[i], answer.Answer[j] = answer.Answer[j], answer.Answer[i]
	})
}

// add adds what clients can do without, as far as it fits.
func (r request) add(answer *dns.Msg, extra []dns.RR) {
	if answer.Truncated {
		return
	}
	needed := answer.Extra
	extra = extra[:min(len(extra), r.size/recordMin)]
	fits := sort.Search(len(extra), func(n int) bool {
		answer.Extra = slices.Concat(needed, extra[:n+1])
		return answer.Len() > r.size
	})
	answer.Extra = slices.Concat(extra[:fits], needed)
}

// lookUp finds the instances of a service, in memory but for the first time.
func (s *Server) lookUp(ctx context.Context, service string) ([]flotilla.Instance, error) {
	known, parent := s.names.has(service)
	if s.Directory == nil || known {
		done, err := wait(s.looking)
		if err != nil {
			return nil, err
		}
		defer done()
		return s.services.Instances(ctx, service)
	}
	if s.names.isAbsent(service) {
		return nil, nil
	}
	done, err := wait(s.guessing)
	switch {
	case err != nil && parent:
		return nil, nil // it exists, and most parents are nothing else
	case err != nil:
		return nil, err
	}
	defer done()
	if there, err := exists(ctx, s.Directory, service); err == nil && !there { // the API key may not list what it may resolve
		s.names.missed(service)
		return nil, nil
	}
	instances, err := s.services.Instances(ctx, service)
	if len(instances) > 0 {
		s.names.found(service)
	}
	return instances, err
}

// isParent reports whether a name within the domain has others below it. Its error says that this is not known.
func (s *Server) isParent(ctx context.Context, inner string) (bool, error) {
	if inner == "addr" || inner == "_tcp" {
		return true, nil
	}
	if s.Directory == nil {
		return false, nil
	}
	return s.names.isParent(ctx, strings.TrimSuffix(inner, "._tcp"), s.guessing)
}

// wait begins to wait for another server, unless too many queries do.
func wait(places chan struct{}) (done func(), err error) {
	select {
	case places <- struct{}{}:
		return func() { <-places }, nil
	default:
		return nil, errors.New("too many queries are waiting for upstream servers")
	}
}

// literal is the name of an address.
func (s *Server) literal(address netip.Addr) string {
	dashed := strings.ReplaceAll(strings.ReplaceAll(address.WithZone("").StringExpanded(), ".", "-"), ":", "-")
	return dashed + ".addr." + s.domain
}

// parseLiteral is the address that a name within the domain spells, if it is the name of one.
func parseLiteral(inner string) (netip.Addr, bool) {
	spelled, ok := strings.CutSuffix(inner, ".addr")
	if !ok {
		return netip.Addr{}, false
	}
	address, err := netip.ParseAddr(strings.ReplaceAll(spelled, "-", "."))
	if err != nil {
		address, err = netip.ParseAddr(strings.ReplaceAll(spelled, "-", ":"))
	}
	return address, err == nil
}

// ttl is TTL as records have it.
func (s *Server) ttl() uint32 { return uint32(s.TTL / time.Second) }

func header(name string, kind uint16, ttl uint32) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: kind, Class: dns.ClassINET, Ttl: ttl}
}

// addressRecords are the records of the addresses that are of the kind that is asked for, each once.
func (s *Server) addressRecords(name string, kind uint16, addresses []found) []dns.RR {
	var records []dns.RR
	seen := make(map[netip.Addr]bool, len(addresses))
	for _, a := range addresses {
		address := a.address.Unmap().WithZone("")
		if seen[address] {
			continue
		}
		seen[address] = true
		switch {
		case address.Is4() && (kind == dns.TypeA || kind == dns.TypeANY):
			records = append(records, &dns.A{Hdr: header(name, dns.TypeA, a.ttl), A: address.AsSlice()})
		case address.Is6() && (kind == dns.TypeAAAA || kind == dns.TypeANY):
			records = append(records, &dns.AAAA{Hdr: header(name, dns.TypeAAAA, a.ttl), AAAA: address.AsSlice()})
		}
	}
	return records
}

// authority says whose names these are, and for how long others may remember that one is missing.
func (s *Server) authority() dns.RR {
	return &dns.SOA{
		Hdr: header(s.domain, dns.TypeSOA, s.ttl()), Ns: "ns." + s.domain, Mbox: "hostmaster." + s.domain,
		Serial: s.serial, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: s.ttl(),
	}
}
