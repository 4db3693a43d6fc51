package flotillagrpc

import (
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/sdk/go/internal/balance"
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
	known := &table{}
	members := make([]balance.Member[balancer.SubConn], 0, len(info.ReadySCs))
	for conn, about := range info.ReadySCs {
		if shared, ok := about.Address.Attributes.Value(tableKey{}).(*table); ok {
			known = shared
		}
		var i flotilla.Instance
		if instances := known.instances.Load(); instances != nil {
			i = (*instances)[about.Address.Addr]
		}
		members = append(members, balance.Member[balancer.SubConn]{
			Target: balance.NewTarget(i.Zone, i.Weight, false, i.Doubtful), Address: about.Address.Addr, Value: conn,
		})
	}
	known.connected.Update(members)
	return known
}

// Pick implements balancer.Picker. It chooses among the instances that are connected.
func (t *table) Pick(call balancer.PickInfo) (balancer.PickResult, error) {
	if call.Ctx.Err() != nil { // gRPC then fails the call, and its expired deadline does not count as a timeout of an instance
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable
	}
	m := t.connected.Pick(t.zone, nil)
	if m == nil {
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable
	}
	return balancer.PickResult{SubConn: m.Value, Done: func(info balancer.DoneInfo) { t.connected.Done(m, outcomeOf(info)) }}, nil
}

func outcomeOf(info balancer.DoneInfo) balance.Outcome {
	switch code := status.Code(info.Err); {
	case info.BytesReceived:
		return balance.Responded
	case code == codes.DeadlineExceeded, code == codes.Unavailable:
		return balance.Failed
	default:
		return balance.Canceled
	}
}
