package flotilla

import (
	"net"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/sdk/go/internal/balance"
)

// Pick returns the index of a weighted random instance, or -1 if none is usable. It skips critical instances, and rarely picks
// doubtful ones. It stays in the given zone, unless that zone has less than half of the average zone's weight. Unlike a Transport, it
// does not know which instances have failed.
func Pick(instances []Instance, zone string) int {
	index, _ := balance.Choose(len(instances), func(i int) balance.Target { return targetOf(&instances[i]) }, zone)
	return index
}

func targetOf(i *Instance) balance.Target {
	return balance.NewTarget(i.Zone, i.Weight, i.Health == HealthCritical, i.Doubtful)
}

// poolMembers returns the members of a pool that sends HTTP requests to the instances. Their addresses are the hosts of the URLs.
func poolMembers(instances []Instance) []balance.Member[struct{}] {
	members := make([]balance.Member[struct{}], len(instances))
	for n := range instances {
		i := &instances[n]
		members[n].Target, members[n].Address = targetOf(i), i.Address
		if i.Port != 0 {
			members[n].Address = net.JoinHostPort(i.Address, strconv.Itoa(i.Port))
		} else if strings.Contains(i.Address, ":") {
			members[n].Address = "[" + i.Address + "]"
		}
	}
	return members
}
