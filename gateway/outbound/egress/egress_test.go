package egress

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGuard(t *testing.T) {
	for _, address := range []string{
		"127.0.0.1", "0.0.0.0", "10.0.0.1", "172.16.0.1", "192.168.0.1", "169.254.1.1", "100.64.0.1", "224.0.0.1", "255.255.255.255",
		"::", "::1", "::ffff:10.0.0.1", "::ffff:0:a00:1", "fe80::1%eth0", "fd00::1", "64:ff9b::a00:1", "2002:a00:1::%eth0",
		"192.88.99.1", "100::1", "2001:2::1", "3fff::1", "5f00::1",
	} {
		require.ErrorIs(t, Guard{}.Check(netip.MustParseAddr(address)), ErrNotPublic, address)
	}
	guard := Guard{Allowed: []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16")}}
	for _, address := range []string{"10.1.2.3:443", "[::ffff:10.1.2.3]:443", "1.2.3.4:443", "[2600::1]:443"} {
		require.NoError(t, guard.Control("tcp", address, nil), address)
	}
	require.ErrorIs(t, guard.Control("tcp", "10.2.0.1:443", nil), ErrNotPublic)
	require.Error(t, guard.Control("tcp", "unresolved.test:443", nil))
	guard.AllowedOnly = true
	require.ErrorIs(t, guard.Control("tcp", "1.2.3.4:80", nil), ErrNotAllowed)
}
