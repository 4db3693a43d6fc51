package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/placement/plan"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// PreferRegions implements AdminService.
func (h *operatorHandler) PreferRegions(ctx context.Context, req *adminv1.PreferRegionsRequest) (*adminv1.PreferRegionsResponse, error) {
	return &adminv1.PreferRegionsResponse{}, h.steering.PreferRegions(ctx, req.GetRegions())
}

// describeRegions describes the cluster's regions. reports has the nodes' load reports, by node ID.
func describeRegions(view plan.View, reports map[string]*internalv1.LoadResponse) []*adminv1.PlacementRegion {
	regionOf := make(map[string]string)
	for _, n := range view.Nodes {
		if n.Alive {
			regionOf[n.ID] = n.Record.GetRegion()
		}
	}
	type route struct{ from, to string }
	micros := make(map[route][]uint64)
	for from, report := range reports {
		for to, took := range report.GetRoundTripMicros() {
			r := route{regionOf[from], regionOf[to]}
			micros[r] = append(micros[r], took)
		}
	}

	regions := plan.Regions(view)
	var list []*adminv1.PlacementRegion
	for _, from := range regions {
		info := &adminv1.PlacementRegion{Name: from.Name, SurvivesLoss: from.Risk == "", Reason: from.Risk}
		for _, to := range regions {
			if samples := micros[route{from.Name, to.Name}]; len(samples) > 0 {
				slices.Sort(samples)
				median := time.Duration(samples[len(samples)/2]) * time.Microsecond
				info.RoundTrips = append(info.RoundTrips, &adminv1.RegionRoundTrip{Region: to.Name, Time: durationpb.New(median)})
			}
		}
		list = append(list, info)
	}
	return list
}

// regionWarnings reports the nodes that still need a region, and the preferred regions that can no longer lead.
func regionWarnings(view plan.View, policy plan.Policy) (warnings []string) {
	if names := plan.WithoutRegion(view, policy); len(names) > 0 {
		warnings = append(warnings, "replicas are not rebalanced while only some nodes have a region: set --region on "+strings.Join(names, ", "))
	}
	for _, region := range view.PreferredRegions {
		if plan.MayPrefer(view, []string{region}) != nil {
			warnings = append(warnings, fmt.Sprintf("no node in the preferred region %s can host replicas", region))
		}
	}
	return warnings
}

// sameSiteBelow is the round-trip time below which two regions are probably in one place.
const sameSiteBelow = 2 * time.Millisecond

// proximityWarnings reports the regions that are too close to fail independently. The usual cause is a mistyped name, with which
// the cluster seems to survive the loss of a region although it would not.
func proximityWarnings(view plan.View, regions []*adminv1.PlacementRegion) (warnings []string) {
	hosts := make(map[string]bool)
	for _, n := range view.Nodes {
		hosts[n.Record.GetRegion()] = hosts[n.Record.GetRegion()] || n.Alive && n.Record.GetHosts()
	}
	for _, region := range regions {
		var near []string
		for _, trip := range region.GetRoundTrips() {
			if trip.GetRegion() > region.GetName() && hosts[trip.GetRegion()] && trip.GetTime().AsDuration() < sameSiteBelow {
				near = append(near, trip.GetRegion())
			}
		}
		if hosts[region.GetName()] && len(near) > 0 {
			warnings = append(warnings, fmt.Sprintf("region %s is less than %s from %s, so they may fail together: check --region on their nodes",
				region.GetName(), sameSiteBelow, strings.Join(near, " and ")))
		}
	}
	return warnings
}
