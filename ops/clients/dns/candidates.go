package dns

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"strconv"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/miekg/dns"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A query must not visit every instance of a large service. The instances are therefore placed on a consistent hash ring once per
// change, and a response is built from those that follow the client's position.
const (
	// ringPoints is the number of positions per instance. More spread the clients more evenly, but make each change cost more.
	ringPoints = 8
	// indexMask selects the bits of a position that hold the instance's index. The others are a hash.
	indexMask = 1<<24 - 1
	// indexesMax limits the indexed services, like the cache of their instances.
	indexesMax = 1000
)

// indexes has an index for each large service that was recently queried. It is safe for concurrent use.
type indexes struct {
	mu        sync.Mutex
	byService map[string]*index
}

// An index has the rings for one list of instances. Each is built by the first query that needs it.
type index struct {
	instances             []flotilla.Instance
	endpoints, ipv4, ipv6 func() *ring
}

// A ring has the working instances that can contribute a record of one type, without duplicates.
type ring struct {
	instances []flotilla.Instance
	positions []uint64 // sorted
	// otherFamily is an instance with an address of the other IP version, if there is one. It prevents an alias in the response.
	otherFamily []flotilla.Instance
}

// candidates returns the working instances from which to build the response to a request. If they do not all fit, it returns more
// than fit, so that the response is truncated.
func (x *indexes) candidates(service string, instances []flotilla.Instance, r request) []flotilla.Instance {
	wanted := r.size/recordMin + 1
	if len(instances) <= wanted {
		return working(instances)
	}
	switch of := x.of(service, instances); r.Qtype {
	case dns.TypeSRV, dns.TypeANY:
		return of.endpoints().after(r.client, wanted)
	case dns.TypeAAAA:
		return of.ipv6().after(r.client, wanted)
	default:
		return of.ipv4().after(r.client, wanted)
	}
}

// of returns the index of a list that is not empty. Lists are never modified, so their address identifies them.
func (x *indexes) of(service string, instances []flotilla.Instance) *index {
	x.mu.Lock()
	defer x.mu.Unlock()
	known := x.byService[service]
	if known != nil && len(known.instances) == len(instances) && &known.instances[0] == &instances[0] {
		return known
	}
	if x.byService == nil || known == nil && len(x.byService) >= indexesMax {
		x.byService = make(map[string]*index)
	}
	lazy := func(kind uint16) func() *ring {
		return sync.OnceValue(func() *ring { return newRing(instances, kind) })
	}
	known = &index{instances: instances, endpoints: lazy(dns.TypeSRV), ipv4: lazy(dns.TypeA), ipv6: lazy(dns.TypeAAAA)}
	x.byService[service] = known
	return known
}

func newRing(instances []flotilla.Instance, kind uint16) *ring {
	r := &ring{instances: instances, positions: make([]uint64, 0, ringPoints*len(instances))}
	seen := make(map[string]bool, len(instances))
	for n := range instances {
		i := &instances[n]
		if i.Health == flotilla.HealthCritical {
			continue
		}
		name := dns.Fqdn(i.Address)
		if address, err := netip.ParseAddr(i.Address); err == nil {
			if address = address.Unmap(); kind != dns.TypeSRV && address.Is4() != (kind == dns.TypeA) {
				r.otherFamily = instances[n : n+1]
				continue
			}
			name = address.String()
		}
		if kind == dns.TypeSRV {
			name += " " + strconv.Itoa(i.Port)
		}
		if seen[name] {
			continue
		}
		seen[name] = true
		var next [8]byte
		for point, hash := 0, xxhash.Sum64String(name); point < ringPoints; point++ {
			r.positions = append(r.positions, hash&^indexMask|uint64(n))
			binary.BigEndian.PutUint64(next[:], hash)
			hash = xxhash.Sum64(next[:])
		}
	}
	slices.Sort(r.positions)
	return r
}

// after returns the instances that follow a client's position, up to the wanted number, and otherFamily.
func (r *ring) after(client []byte, wanted int) []flotilla.Instance {
	start, _ := slices.BinarySearch(r.positions, xxhash.Sum64(client))
	list, taken := make([]flotilla.Instance, 0, wanted+1), make(map[uint64]bool, wanted)
	for step := 0; step < len(r.positions) && len(list) < wanted; step++ {
		if n := r.positions[(start+step)%len(r.positions)] & indexMask; !taken[n] {
			taken[n] = true
			list = append(list, r.instances[n])
		}
	}
	return append(list, r.otherFamily...)
}
