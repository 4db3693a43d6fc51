package allowlist

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestInvalidAllowListsAreRejected(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", "example.com", "10.0.0.1/8", "10.0.0.0/33", "010.0.0.1", "::ffff:10.0.0.1", "fe80::1%eth0", "10.0.0.1:80", strings.Repeat("1", 1<<20)} {
		_, err := Parse([]string{text})
		require.Error(t, err)
		require.Less(t, len(err.Error()), 200)
	}
	_, err := Parse(slices.Repeat([]string{"::1"}, RangesMax+1))
	require.ErrorContains(t, err, "the limit is 100")
}

// An allow list must behave like a set of addresses. The random ranges come from two blocks of 16 addresses, so that the test
// can check every address.
func TestAllowListsBehaveLikeSetsOfAddresses(t *testing.T) {
	t.Parallel()
	var all []netip.Addr
	for i := range 16 {
		all = append(all, netip.MustParseAddr(fmt.Sprint("192.0.2.", i)), netip.MustParseAddr(fmt.Sprintf("2001:db8::%x", i)))
	}
	ranges := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) string {
		a := rapid.SampledFrom(all).Draw(t, "address")
		return netip.PrefixFrom(a, a.BitLen()-rapid.IntRange(0, 4).Draw(t, "host bits")).Masked().String()
	}), 1, 20)
	rapid.Check(t, func(t *rapid.T) {
		inner, err := Parse(ranges.Draw(t, "inner"))
		require.NoError(t, err)
		outer, err := Parse(ranges.Draw(t, "outer"))
		require.NoError(t, err)
		within := true
		for _, a := range all {
			require.Equal(t, contains(inner.Ranges(), a), inner.Allows(a))
			within = within && (!contains(inner.Ranges(), a) || contains(outer.Ranges(), a))
		}
		require.Equal(t, within, inner.Within(outer))
		require.True(t, inner.Within(nil))
		require.False(t, (*List)(nil).Within(inner))
	})
}

func FuzzAllows(f *testing.F) {
	f.Add("0.0.0.0/0", "::1")
	f.Add("::/0,0.0.0.0/1,128.0.0.0/1", "")
	f.Add("10.0.0.0/8,10.1.0.0/16,2001:DB8::1", "10.2.0.0")
	f.Fuzz(func(t *testing.T, ranges, client string) {
		if list, err := Parse(strings.Split(ranges, ",")); err == nil {
			address, _ := netip.ParseAddr(client)
			require.Equal(t, contains(list.Ranges(), address), list.Allows(address))
			require.True(t, list.Within(list))
		}
	})
}

func contains(ranges []string, address netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(text string) bool {
		prefix, _ := ParseRange(text)
		return prefix.Contains(address)
	})
}
