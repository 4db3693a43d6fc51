package flotillagrpc

import (
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// policy is the name of the load balancing policy.
const policy = "flotilla_weighted"

func init() { //nolint:gochecknoinits // grpc-go requires registration during init
	balancer.Register(base.NewBalancerBuilder(policy, pickers{}, base.Config{HealthCheck: true}))
}

// pickers implements base.PickerBuilder.
type pickers struct{}

// Build implements base.PickerBuilder.
func (pickers) Build(info base.PickerBuildInfo) balancer.Picker {
	if len(info.ReadySCs) == 0 {
		return base.NewErrPicker(balancer.ErrNoSubConnAvailable)
	}
	p := &picker{}
	for conn, about := range info.ReadySCs {
		instance := flotilla.Instance{}
		if known, ok := about.Address.Attributes.Value(tableKey{}).(*table); ok {
			p.zone = known.zone
			if instances := known.instances.Load(); instances != nil {
				instance = (*instances)[about.Address.Addr]
			}
		}
		p.conns, p.instances = append(p.conns, conn), append(p.instances, instance)
	}
	return p
}

// picker chooses among the instances that are connected.
type picker struct {
	zone      string
	conns     []balancer.SubConn
	instances []flotilla.Instance // in the same order
}

// Pick implements balancer.Picker.
func (p *picker) Pick(balancer.PickInfo) (balancer.PickResult, error) {
	place := flotilla.Pick(p.instances, p.zone)
	if place < 0 {
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable
	}
	return balancer.PickResult{SubConn: p.conns[place]}, nil
}
