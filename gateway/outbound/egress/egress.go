// Package egress decides which addresses a node may connect to on behalf of a tenant, so that tenants cannot reach
// internal services.
package egress

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
)

var (
	// ErrNotPublic means that an address is neither public nor in an allowed range.
	ErrNotPublic = errors.New("the address is not public")
	// ErrNotAllowed means that a Guard with AllowedOnly rejected an address.
	ErrNotAllowed = errors.New("the address is not in a range that the operator allows")
)

// Guard checks addresses. The zero value accepts only public addresses.
type Guard struct {
	// Allowed lists additional ranges to accept.
	Allowed []netip.Prefix
	// AllowedOnly also rejects public addresses outside Allowed.
	AllowedOnly bool
}

// Check returns an error if connections to ip are forbidden.
func (g Guard) Check(ip netip.Addr) error {
	ip = ip.Unmap().WithZone("")
	contains := func(p netip.Prefix) bool { return p.Contains(ip) }
	switch {
	case slices.ContainsFunc(g.Allowed, contains):
		return nil
	case g.AllowedOnly:
		return ErrNotAllowed
	case !ip.IsGlobalUnicast() || ip.IsPrivate() || slices.ContainsFunc(specialSpaces, contains):
		return ErrNotPublic
	}
	return nil
}

// Control is a net.Dialer.Control function. It checks the resolved address, which prevents DNS rebinding.
func (g Guard) Control(_, address string, _ syscall.RawConn) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", address, err)
	}
	return g.Check(at.Addr())
}

// specialSpaces are the special-purpose ranges that net/netip treats as public.
//
//nolint:gochecknoglobals // constants in all but their type
var specialSpaces = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"),     // this network
	netip.MustParsePrefix("100.64.0.0/10"), // between a provider and its customers
	netip.MustParsePrefix("192.0.0.0/24"),  // protocols
	netip.MustParsePrefix("192.0.2.0/24"),  // documentation, as are the next two
	netip.MustParsePrefix("198.51.100.0/24"),
	netip.MustParsePrefix("203.0.113.0/24"),
	netip.MustParsePrefix("198.18.0.0/15"),    // benchmarks
	netip.MustParsePrefix("240.0.0.0/4"),      // reserved
	netip.MustParsePrefix("168.63.129.16/32"), // Azure's host agent
	netip.MustParsePrefix("192.88.99.0/24"),   // 6to4 relays
	netip.MustParsePrefix("100::/63"),         // discarded traffic
	netip.MustParsePrefix("2001:2::/48"),      // benchmarks
	netip.MustParsePrefix("3fff::/20"),        // documentation
	netip.MustParsePrefix("5f00::/16"),        // segment routing within a network
	// These embed an arbitrary IPv4 address.
	netip.MustParsePrefix("::ffff:0:0:0/96"),
	netip.MustParsePrefix("::/96"),
	netip.MustParsePrefix("64:ff9b::/96"),
	netip.MustParsePrefix("64:ff9b:1::/48"),
	netip.MustParsePrefix("2002::/16"),
	netip.MustParsePrefix("2001::/32"),
	netip.MustParsePrefix("2001:db8::/32"), // documentation
	netip.MustParsePrefix("fec0::/10"),     // sites, which are private now
}
