package dns

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/miekg/dns"
)

// prefer returns a list in the order in which a client prefers it, for answers that have no room for all. The same
// client prefers the same ones, at whichever server it asks, and keeps them when others come or go. Other clients
// prefer others, so that each is used about as much.
func prefer[T any](client []byte, list []T, identity func(T) []byte) []T {
	type scored struct {
		one   T
		score uint64
	}
	scores := make([]scored, len(list))
	for i, one := range list {
		scores[i] = scored{one, xxhash.Sum64(slices.Concat(client, identity(one)))}
	}
	slices.SortStableFunc(scores, func(a, b scored) int { return cmp.Compare(a.score, b.score) })
	ordered := make([]T, len(list))
	for i, s := range scores {
		ordered[i] = s.one
	}
	return ordered
}

// identity is what a record says apart from others of its name and kind.
func identity(record dns.RR) []byte {
	switch r := record.(type) {
	case *dns.A:
		return r.A
	case *dns.AAAA:
		return r.AAAA
	case *dns.SRV:
		return binary.BigEndian.AppendUint16([]byte(r.Target), r.Port)
	default:
		return nil
	}
}
