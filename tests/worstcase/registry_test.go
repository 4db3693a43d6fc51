package worstcase_test

import (
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

func registryCases() []worstCase {
	return []worstCase{
		{
			name: "lease with the largest instances", n: 50, full: 10_000,
			bounds: bounds{
				"RegisterInstance": few, "SetHealth": few, "DeregisterInstance": few, "AwaitInstance": few, "SetService": few,
				"ListServices": few, "registry lease": few, "registry timer: removal": few, "ResolveService": largeSlice,
				"ReadService": largeSlice, "RevokeLease": few * machine.LeaseKeysMax,
			},
			run: func(s *shard, n int) {
				lease, metadata, first := s.lease(), pairs(64, 50), name(0)
				s.measure()
				for i := range n {
					instance := &flotillav1.Instance{Service: name(i / 400), Id: name(i), Address: "192.0.2.1", Metadata: metadata}
					s.do(&flotillav1.SetServiceRequest{Service: instance.GetService(), Settings: &flotillav1.ServiceSettings{KeepPercent: 50}})
					s.do(&flotillav1.RegisterInstanceRequest{Instance: instance, Lease: lease})
				}
				s.do(&flotillav1.ResolveServiceRequest{Service: first}, &flotillav1.ListServicesRequest{}, &flotillav1.AwaitInstanceRequest{Service: first, Id: first, Token: 1})
				s.do(&internalv1.ReadServiceRequest{Service: first})
				s.do(&flotillav1.SetHealthRequest{Service: first, Id: first, Note: "busy"}, &flotillav1.DeregisterInstanceRequest{Service: first, Id: first})
				for i := 1; i < n; i++ { // an override outlives its instance
					s.do(&flotillav1.SetHealthRequest{Service: name(i / 400), Id: name(i), Health: flotillav1.Health_HEALTH_CRITICAL})
				}
				s.do(&flotillav1.RevokeLeaseRequest{Id: lease})
				s.pass(time.Minute)
				s.pass(time.Hour)
				s.pass(24 * time.Hour)
			},
		},
	}
}
