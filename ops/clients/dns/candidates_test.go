package dns

import (
	"fmt"
	"slices"
	"testing"

	"github.com/miekg/dns"
	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func fleet(n int) []flotilla.Instance {
	instances := make([]flotilla.Instance, n)
	for i := range instances {
		instances[i] = flotilla.Instance{Address: fmt.Sprintf("10.1.%d.%d", i/250, i%250), Port: 80}
	}
	return instances
}

func addressesFor(x *indexes, instances []flotilla.Instance, kind uint16, client int) (addresses []string) {
	r := request{Qtype: kind, client: fmt.Append(nil, client), size: dns.MinMsgSize}
	for _, i := range x.candidates("orders", instances, r) {
		addresses = append(addresses, i.Address)
	}
	return addresses
}

func TestQueriesShareAnIndexUntilTheServiceChanges(t *testing.T) {
	t.Parallel()
	x, instances := new(indexes), fleet(10_000)
	before := addressesFor(x, instances, dns.TypeSRV, 1)
	require.Len(t, before, dns.MinMsgSize/recordMin+1)
	built := x.of("orders", instances).endpoints()
	addressesFor(x, instances, dns.TypeSRV, 2)
	require.Same(t, built, x.of("orders", instances).endpoints())

	changed := slices.Clone(instances)
	changed[slices.IndexFunc(changed, func(i flotilla.Instance) bool { return i.Address == before[0] })].Health = flotilla.HealthCritical
	after := addressesFor(x, changed, dns.TypeSRV, 1)
	require.Equal(t, before[1:], after[:len(after)-1], "the client keeps its other instances")
}

func TestCandidatesAreSpreadEvenly(t *testing.T) {
	t.Parallel()
	x, instances, clients := new(indexes), fleet(200), map[string]int{}
	for client := range 4000 {
		for _, address := range addressesFor(x, instances, dns.TypeA, client) {
			clients[address]++
		}
	}
	require.Len(t, clients, 200)
	for address, n := range clients {
		require.InEpsilon(t, 4000*33/200, n, 0.35, address)
	}
}

func TestRareAddressesAreAlwaysCandidates(t *testing.T) {
	t.Parallel()
	instances := append(fleet(1000), flotilla.Instance{Address: "2001:db8::1"})
	require.Contains(t, addressesFor(new(indexes), instances, dns.TypeAAAA, 1), "2001:db8::1")
	for i := range 999 {
		instances[i].Address = "10.0.0.1"
	}
	require.ElementsMatch(t, []string{"10.0.0.1", "10.1.3.249", "2001:db8::1"}, addressesFor(new(indexes), instances, dns.TypeA, 1))
}
