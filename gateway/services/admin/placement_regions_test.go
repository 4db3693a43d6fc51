package admin

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// Two regions with a very short round trip between them are reported, because they are probably one region whose name was mistyped. A
// region that has only gateways is not reported.
func TestRegionsWithAVeryShortRoundTripAreReported(t *testing.T) {
	t.Parallel()
	var view plan.View
	for id, region := range map[string]string{"n1": "east", "n2": "eats", "n3": "west", "gateway": "office"} {
		record := &internalv1.NodeRecord{Name: id, Region: region, Hosts: id != "gateway", State: internalv1.NodeState_NODE_STATE_ACTIVE}
		view.Nodes = append(view.Nodes, plan.Node{ID: id, Alive: true, Record: record})
	}
	regions := describeRegions(view, map[string]*internalv1.LoadResponse{
		"n1":      {RoundTripMicros: map[string]uint64{"n2": 400, "n3": 20_000, "gateway": 20_000}},
		"n2":      {RoundTripMicros: map[string]uint64{"n1": 400, "n3": 20_000, "gateway": 20_000}},
		"n3":      {RoundTripMicros: map[string]uint64{"n1": 20_000, "n2": 20_000, "gateway": 300}},
		"gateway": {RoundTripMicros: map[string]uint64{"n1": 20_000, "n2": 20_000, "n3": 300}},
	})
	require.Equal(t, []string{"region east is less than 2ms from eats, so they may fail together: check --region on their nodes"},
		proximityWarnings(view, regions))
}
