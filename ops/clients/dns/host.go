package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	// hostsMax limits the host lookups per response.
	hostsMax = 16
	// aliasesMax is how many services may be named by the instances of one another until the one with addresses.
	aliasesMax = 4
	// resolverPort is where resolvers listen.
	resolverPort = 53
)

// found is an address that a name has, and for how many seconds others may keep it.
type found struct {
	address netip.Addr
	ttl     uint32
}

// errOutside means that a name is outside the domain, and no resolver is set.
var errOutside = errors.New("the name is outside the domain, and no resolver is configured")

// ParseResolver completes the address of a resolver, which may leave out the port.
func ParseResolver(text string) (string, error) {
	if address, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(address, resolverPort).String(), nil
	}
	address, err := netip.ParseAddrPort(text)
	if err != nil || address.Port() == 0 {
		return "", fmt.Errorf("invalid resolver %q: expected an address such as 10.0.0.2 or 10.0.0.2:53", text)
	}
	return address.String(), nil
}

// addressesOf returns the addresses of instances. It resolves host names, because applications treat a bare
// alias as no result. If no name can be resolved, one becomes the alias, for resolvers to follow. An error
// means that some lookups failed.
func (s *Server) addressesOf(ctx context.Context, instances []flotilla.Instance, r request, aliases int) (list []found, alias string, err error) {
	var hosts []string
	for n := range instances {
		if address, err := netip.ParseAddr(instances[n].Address); err == nil {
			list = append(list, found{address, s.ttl()})
		} else {
			hosts = append(hosts, dns.Fqdn(instances[n].Address))
		}
	}
	if len(hosts) == 0 {
		return list, "", nil
	}
	slices.Sort(hosts)
	hosts = prefer(r.client, slices.Compact(hosts), func(host string) []byte { return []byte(host) })
	hosts = hosts[:min(len(hosts), hostsMax)]
	each, errs := make([][]found, len(hosts)), make([]error, len(hosts))
	var looking sync.WaitGroup
	for i, host := range hosts {
		looking.Go(func() { each[i], errs[i] = s.addressesOfHost(ctx, host, r, aliases) })
	}
	looking.Wait()
	outside := func(err error) bool { return errors.Is(err, errOutside) }
	if len(list) == 0 && !slices.ContainsFunc(errs, func(err error) bool { return !outside(err) }) {
		return nil, hosts[0], nil
	}
	return slices.Concat(list, slices.Concat(each...)), "", errors.Join(slices.DeleteFunc(errs, outside)...)
}

func (s *Server) addressesOfHost(ctx context.Context, host string, r request, aliases int) ([]found, error) {
	name := dns.CanonicalName(host)
	inner, inside := strings.CutSuffix(name, "."+s.domain)
	switch {
	case name == "localhost." || strings.HasSuffix(name, ".localhost."): // no server is to be asked for it (RFC 6761)
		return []found{{netip.AddrFrom4([4]byte{127, 0, 0, 1}), s.ttl()}, {netip.IPv6Loopback(), s.ttl()}}, nil
	case !inside && len(s.Resolvers) == 0:
		return nil, errOutside
	case !inside:
		return s.resolve(ctx, host, r.Qtype)
	case aliases == 0:
		return nil, fmt.Errorf("%s: instances refer to each other's services in a loop", host)
	}
	if address, ok := parseLiteral(inner); ok {
		return []found{{address, s.ttl()}}, nil
	}
	instances, err := s.lookUp(ctx, serviceOf(inner))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", host, err)
	}
	list, alias, err := s.addressesOf(ctx, s.indexes.candidates(serviceOf(inner), instances, r), r, aliases-1)
	if alias != "" {
		return nil, errOutside
	}
	return list, err
}

// resolve looks up a host's addresses, trying each resolver until one responds.
func (s *Server) resolve(ctx context.Context, host string, kind uint16) ([]found, error) {
	done, err := wait(s.looking)
	if err != nil {
		return nil, err
	}
	defer done()
	if kind != dns.TypeAAAA { // an alias query only needs to know if one exists
		kind = dns.TypeA
	}
	query := new(dns.Msg).SetQuestion(host, kind)
	query.SetEdns0(datagramMax, false)
	var errs []error
	for i, resolver := range s.Resolvers {
		answer, err := exchange(ctx, query, resolver, len(s.Resolvers)-i)
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("query %s for %s: %w", resolver, host, err))
		case answer.Rcode == dns.RcodeSuccess || answer.Rcode == dns.RcodeNameError:
			return s.addressesIn(answer), nil
		default:
			errs = append(errs, fmt.Errorf("query %s for %s: got %s", resolver, host, dns.RcodeToString[answer.Rcode]))
		}
	}
	return nil, errors.Join(errs...)
}

// exchange asks one resolver. left is how many are still to be asked, this one included: each gets an equal part of the
// remaining time.
func exchange(ctx context.Context, query *dns.Msg, resolver string, left int) (*dns.Msg, error) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/time.Duration(left))
		defer cancel()
	}
	answer, _, err := (&dns.Client{Net: "udp"}).ExchangeContext(ctx, query, resolver)
	if err == nil && answer.Truncated {
		answer, _, err = (&dns.Client{Net: "tcp"}).ExchangeContext(ctx, query, resolver)
	}
	return answer, err
}

// addressesIn returns a response's addresses, after any aliases.
func (s *Server) addressesIn(answer *dns.Msg) []found {
	var list []found
	ttl := s.ttl()
	for _, record := range answer.Answer { // an alias that ends sooner ends what it leads to
		ttl = min(ttl, record.Header().Ttl)
	}
	for _, record := range answer.Answer {
		var ip net.IP
		switch r := record.(type) {
		case *dns.A:
			ip = r.A
		case *dns.AAAA:
			ip = r.AAAA
		}
		if address, ok := netip.AddrFromSlice(ip); ok {
			list = append(list, found{address.Unmap(), ttl})
		}
	}
	return list
}
