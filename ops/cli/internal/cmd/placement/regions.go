package placement

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

func newPreferRegionsCommand(env *term.Env) *cobra.Command {
	var clearList bool
	cmd := &cobra.Command{
		Use:   "prefer-regions [REGION...]",
		Short: "Choose the regions that lead the shards",
		Long: `Sets the regions that should lead all shards, best first, and replaces the previous list. Each shard
is led from the first listed region that has a healthy voter, or from any region if none has.
Leaders move in the background, unless placement is paused. 'placement status' shows the list.`,
		Example: "  $ flotilla placement prefer-regions us-east us-central\n  $ flotilla placement prefer-regions --clear",
		PreRunE: func(_ *cobra.Command, args []string) error {
			if clearList == (len(args) > 0) {
				return exit.Usagef("specify either a list of regions or --clear")
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&clearList, "clear", false, "remove the preference, and balance leaders across all regions")
	return api.AdminAction(env, cmd, func(ctx context.Context, client api.AdminClient, args []string) (string, error) {
		_, err := client.PreferRegions(ctx, &adminv1.PreferRegionsRequest{Regions: args})
		if clearList {
			return "no region is preferred", err
		}
		return "leaders prefer " + strings.Join(args, ", then "), err
	})
}

// Location formats a node's region and zone as REGION/ZONE. A node without a region is shown with only its zone.
func Location(region, zone string) string {
	if region == "" || zone == "" {
		return region + zone
	}
	return region + "/" + zone
}

// drawRegions renders a table of the regions with their round-trip times, and explains which losses the cluster would not survive.
func drawRegions(text *strings.Builder, p *adminv1.GetPlacementResponse) {
	if len(p.GetRegions()) == 0 {
		return
	}
	header := []string{"REGION", "NODES", "LEADS", "PREFERRED", "SURVIVES LOSS"}
	var rows [][]string
	for _, region := range p.GetRegions() {
		header = append(header, "RTT "+region.GetName())
		rows = append(rows, regionRow(p, region))
	}
	text.WriteByte('\n')
	_ = output.Table(text, header, rows) // a strings.Builder does not fail
	for _, region := range p.GetRegions() {
		if !region.GetSurvivesLoss() {
			term.Writef(text, "! without %s, %s\n", region.GetName(), region.GetReason())
		}
	}
}

func regionRow(p *adminv1.GetPlacementResponse, region *adminv1.PlacementRegion) []string {
	nodes, leads := 0, uint32(0)
	for _, n := range p.GetNodes() {
		if n.GetRegion() == region.GetName() {
			nodes, leads = nodes+1, leads+n.GetLeads()
		}
	}
	preferred, survives := "-", "no"
	if i := slices.Index(p.GetPreferredRegions(), region.GetName()); i >= 0 {
		preferred = fmt.Sprintf("#%d", i+1)
	}
	if region.GetSurvivesLoss() {
		survives = "yes"
	}
	row := []string{region.GetName(), output.Int(nodes), output.Int(leads), preferred, survives}
	for _, to := range p.GetRegions() {
		cell := "-"
		for _, trip := range region.GetRoundTrips() {
			if trip.GetRegion() == to.GetName() {
				cell = fmt.Sprintf("%.1f ms", float64(trip.GetTime().AsDuration())/float64(time.Millisecond))
			}
		}
		row = append(row, cell)
	}
	return row
}
