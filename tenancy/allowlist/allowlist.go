// Package allowlist parses and matches lists of allowed client addresses.
package allowlist

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

const (
	// RangesMax limits the entries of a list.
	RangesMax = 100
	// rangeBytesMax is longer than any CIDR range.
	rangeBytesMax = 64
)

// A List is an immutable set of addresses. The nil List allows every address.
type List struct {
	ranges []string
	// merged is the shortest sorted list of prefixes that covers the ranges.
	merged []netip.Prefix
}

// Parse parses IP addresses and CIDR ranges. It returns nil if there are none.
func Parse(ranges []string) (*List, error) {
	if len(ranges) == 0 {
		return nil, nil
	}
	if len(ranges) > RangesMax {
		return nil, fmt.Errorf("too many ranges: got %d, the limit is %d", len(ranges), RangesMax)
	}
	prefixes := make([]netip.Prefix, len(ranges))
	for i, text := range ranges {
		var err error
		if prefixes[i], err = ParseRange(text); err != nil {
			return nil, err
		}
	}
	return &List{slices.Clone(ranges), merge(prefixes)}, nil
}

// ParseRange parses an IP address or a CIDR range. It rejects ambiguous forms instead of guessing.
func ParseRange(text string) (netip.Prefix, error) {
	if len(text) > rangeBytesMax {
		return netip.Prefix{}, fmt.Errorf("invalid address of %d bytes: expected one IP address or range", len(text))
	}
	prefix, err := netip.ParsePrefix(text)
	if err != nil {
		address, notAddress := netip.ParseAddr(text)
		if notAddress != nil || address.Zone() != "" {
			return netip.Prefix{}, fmt.Errorf("invalid address %q: expected an IP address, or a range such as 10.0.0.0/8 or 2001:db8::/32", text)
		}
		prefix = netip.PrefixFrom(address, address.BitLen())
	}
	switch {
	case prefix.Addr().Is4In6():
		return netip.Prefix{}, fmt.Errorf("%q is an IPv4-mapped IPv6 address: write it as IPv4", text)
	case prefix != prefix.Masked():
		return netip.Prefix{}, fmt.Errorf("%q has host bits set: use %s for the range, or %s for the address", text, prefix.Masked(), prefix.Addr())
	}
	return prefix, nil
}

// Ranges returns the entries as they were given to Parse. The caller must not modify them.
func (l *List) Ranges() []string {
	if l == nil {
		return nil
	}
	return l.ranges
}

// Allows reports whether the list contains an address. Only the nil List allows the zero Addr.
func (l *List) Allows(address netip.Addr) bool {
	return l == nil || l.find(address).IsValid()
}

// Within reports whether outer allows every address that l allows.
func (l *List) Within(outer *List) bool {
	if l == nil || outer == nil {
		return outer == nil
	}
	for _, prefix := range l.merged {
		if found := outer.find(prefix.Addr()); !found.IsValid() || found.Bits() > prefix.Bits() {
			return false
		}
	}
	return true
}

// find returns the prefix that contains an address, or the zero Prefix.
func (l *List) find(address netip.Addr) netip.Prefix {
	i, exact := slices.BinarySearchFunc(l.merged, address, func(p netip.Prefix, a netip.Addr) int { return p.Addr().Compare(a) })
	if !exact {
		i--
	}
	if i < 0 || !l.merged[i].Contains(address) {
		return netip.Prefix{}
	}
	return l.merged[i]
}

// merge drops nested prefixes and joins the two halves of a prefix.
func merge(prefixes []netip.Prefix) (merged []netip.Prefix) {
	slices.SortFunc(prefixes, func(a, b netip.Prefix) int { return cmp.Or(a.Addr().Compare(b.Addr()), a.Bits()-b.Bits()) })
	for _, next := range prefixes {
		if len(merged) > 0 && merged[len(merged)-1].Contains(next.Addr()) {
			continue
		}
		for len(merged) > 0 && next.Bits() > 0 {
			parent := netip.PrefixFrom(next.Addr(), next.Bits()-1).Masked()
			if merged[len(merged)-1] != netip.PrefixFrom(parent.Addr(), next.Bits()) {
				break
			}
			merged, next = merged[:len(merged)-1], parent
		}
		merged = append(merged, next)
	}
	return merged
}
