package worstcase_test

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/work"
)

func configCases() []worstCase {
	return []worstCase{
		{
			name: "document with a full history", n: 15, full: 1100,
			bounds: bounds{
				"PublishConfig": largeSlice, "RollbackConfig": largeSlice, "GetConfig": largeSlice, "FetchConfigs": largeSlice,
				"DiffConfig": largeSlice, "ListConfigVersions": largeSlice, "EndRollout": largeSlice, "SetRollout": few,
				"ReadServed": largeSlice, "ListConfigs": few, "DeleteConfig": 3 * work.EntryUnits,
			},
			run: func(s *shard, n int) {
				for range n {
					s.do(&flotillav1.PublishConfigRequest{Name: "c", Body: make([]byte, 64<<10)})
				}
				s.measure()
				rollout := &flotillav1.Rollout{Percent: new(50.0)}
				publish := &flotillav1.PublishConfigRequest{Name: "c", Body: make([]byte, 1<<20), Rollout: rollout}
				rollout.Version = call[*flotillav1.PublishConfigResponse](s, publish).GetVersion()
				s.do(&flotillav1.SetRolloutRequest{Name: "c", Rollout: rollout}, &flotillav1.EndRolloutRequest{Name: "c", Version: rollout.GetVersion()})
				s.do(&flotillav1.RollbackConfigRequest{Name: "c", Version: rollout.GetVersion()}, &flotillav1.DiffConfigRequest{Name: "c"})
				s.do(&flotillav1.GetConfigRequest{Name: "c"}, &flotillav1.FetchConfigsRequest{Names: []string{"c"}}, &flotillav1.ListConfigsRequest{})
				s.do(&internalv1.ReadServedRequest{Names: []string{"c"}})
				s.do(&flotillav1.ListConfigVersionsRequest{Name: "c"}, &flotillav1.DeleteConfigRequest{Name: "c"})
			},
		},
	}
}
