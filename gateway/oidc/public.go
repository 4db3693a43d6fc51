package oidc

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
)

// publicOnly rejects connections to non-public addresses, so that tenants cannot reach internal services.
// It checks the resolved address, which prevents DNS rebinding.
func publicOnly(_, address string, _ syscall.RawConn) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", address, err)
	}
	ip := at.Addr().Unmap()
	special := slices.ContainsFunc(specialSpaces, func(p netip.Prefix) bool { return p.Contains(ip.WithZone("")) })
	if !ip.IsGlobalUnicast() || ip.IsPrivate() || special {
		return errors.New("the address is not public")
	}
	return nil
}

// specialSpaces are the IANA special-purpose ranges that net/netip treats as public.
//
//nolint:gochecknoglobals // constants in all but their type
var specialSpaces = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"),     // this network
	netip.MustParsePrefix("100.64.0.0/10"), // between a provider and its customers
	netip.MustParsePrefix("192.0.0.0/24"),  // protocols
	netip.MustParsePrefix("192.0.2.0/24"),  // documentation, as are the next two
	netip.MustParsePrefix("198.51.100.0/24"),
	netip.MustParsePrefix("203.0.113.0/24"),
	netip.MustParsePrefix("198.18.0.0/15"), // benchmarks
	netip.MustParsePrefix("240.0.0.0/4"),   // reserved
	// These embed an arbitrary IPv4 address.
	netip.MustParsePrefix("::/96"),
	netip.MustParsePrefix("64:ff9b::/96"),
	netip.MustParsePrefix("64:ff9b:1::/48"),
	netip.MustParsePrefix("2002::/16"),
	netip.MustParsePrefix("2001::/32"),
	netip.MustParsePrefix("2001:db8::/32"), // documentation
	netip.MustParsePrefix("fec0::/10"),     // sites, which are private now
}
