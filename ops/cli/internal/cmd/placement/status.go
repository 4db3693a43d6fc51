package placement

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

func newStatusCommand(env *term.Env) *cobra.Command {
	var watch bool
	cmd := &cobra.Command{
		Use:     "status",
		Aliases: []string{"get"},
		Short:   "Show a map of nodes, shards and ongoing moves",
		Long: `Shows a map of nodes and shards, with resource usage, load, replica lag and warnings. Load covers
the last minute, for nodes that report it. The queried node reports the actual leader of the shards
it hosts, and the intended leader of the others. If nodes have regions, it also shows the round-trip
times between the regions, and whether the cluster survives the loss of each. For each hot shard, a
warning says whether a namespace will move, or whether to add shards or nodes.`,
		Example: "  $ flotilla placement status --watch",
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "refresh every second until interrupted")
	return api.LongAdminCommand(env, cmd, func(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
		screen := output.NewScreen(out.Out)
		for {
			if err := showPlacement(ctx, out, client, screen); err != nil || !watch || !pacing.Sleep(ctx, PollInterval) {
				return err
			}
		}
	})
}

func showPlacement(ctx context.Context, out *output.Printer, client api.AdminClient, screen *output.Screen) error {
	ctx, cancel := context.WithTimeout(ctx, api.OpsTimeout)
	defer cancel()
	placement, err := client.GetPlacement(ctx, &adminv1.GetPlacementRequest{})
	if exit.Code(err) == exit.TryAgain {
		return exit.WithHint(err, "Run 'flotilla status', which works without a quorum.")
	}
	if err != nil {
		return err
	}
	if out.JSON {
		return out.PrintJSON(placement)
	}
	screen.Draw(drawPlacement(placement))
	return screen.Err
}

// shardsByLine is the number of shard columns in the map.
const shardsByLine = 20

// drawPlacement renders the cluster map, with load and warnings.
func drawPlacement(p *adminv1.GetPlacementResponse) string {
	var text strings.Builder
	if pause := p.GetPause(); pause != nil {
		fmt.Fprintln(&text, PausedText(pause))
	}
	widest, replicas, leads := len("SHARD"), uint32(1), uint32(1)
	for _, n := range p.GetNodes() {
		widest, replicas, leads = max(widest, len(n.GetName())), max(replicas, n.GetReplicas()), max(leads, n.GetLeads())
	}
	measured := slices.ContainsFunc(p.GetShards(), func(s *adminv1.PlacementShard) bool { return s.GetLoad() != nil })
	if measured {
		widest = max(widest, len(writesRow))
	}
	zoneTitle, zoneWidth := "ZONE", 10
	if len(p.GetRegions()) > 0 {
		zoneTitle, zoneWidth = "REGION/ZONE", len("REGION/ZONE")
		for _, n := range p.GetNodes() {
			zoneWidth = max(zoneWidth, len(Location(n.GetRegion(), n.GetZone())))
		}
	}
	const line = "%-*s  %-*s  %5v %-*s  %5v %-*s  %s\n"
	fmt.Fprintf(&text, line, widest, "NODE", zoneWidth, zoneTitle, "", output.BarWidth, "REPLICAS", "", output.BarWidth, "LEADS", "STATE")
	for _, n := range p.GetNodes() {
		state := n.GetState()
		switch {
		case n.GetDeadSince() != nil:
			state = "dead since " + output.Timestamp(n.GetDeadSince())
		case n.GetDrain() != nil:
			state = fmt.Sprintf("drained, %d left", n.GetDrain().GetLeft())
		case !n.GetHosts():
			state += ", gateway"
		}
		term.Writef(&text, line, widest, n.GetName(), zoneWidth, Location(n.GetRegion(), n.GetZone()),
			n.GetReplicas(), output.BarWidth, output.Bar(uint64(n.GetReplicas()), uint64(replicas)),
			n.GetLeads(), output.BarWidth, output.Bar(uint64(n.GetLeads()), uint64(leads)), state)
	}
	drawRegions(&text, p)
	drawNodeLoads(&text, p.GetNodes(), widest)
	for from := 0; from < len(p.GetShards()); from += shardsByLine {
		drawShards(&text, p.GetNodes(), p.GetShards()[from:min(from+shardsByLine, len(p.GetShards()))], widest)
	}
	fmt.Fprint(&text, "\n◆ leader  ● voter  + joining  - leaving")
	if measured {
		fmt.Fprint(&text, "  2k● is 2,000 log entries behind")
	}
	text.WriteByte('\n')
	for _, line := range movesInProgress(p) {
		term.Writef(&text, "→ %s\n", line)
	}
	for _, line := range waitTexts(p, p.GetWaits()) {
		term.Writef(&text, "… %s\n", line)
	}
	for _, warning := range p.GetWarnings() {
		term.Writef(&text, "! %s\n", warning)
	}
	return text.String()
}

// movesInProgress describes ongoing namespace moves and shard removals.
func movesInProgress(p *adminv1.GetPlacementResponse) (lines []string) {
	for _, s := range p.GetShards() {
		if r := s.GetRemoval(); r != nil {
			line := fmt.Sprintf("shard %d is being removed: %d namespaces left", s.GetId(), r.GetLeft())
			if p.GetPause() != nil && !p.GetPause().GetLifted() {
				line += ", waiting because placement is paused"
			}
			lines = append(lines, line)
		}
	}
	for _, m := range p.GetMoves() {
		what := fmt.Sprintf("%s/%s is moving from shard %d to shard %d", m.GetTenant(), m.GetNamespace(), m.GetFromShard(), m.GetToShard())
		switch {
		case m.GetState() == "moved":
			what += ": moved, cleaning up the source"
		case m.GetState() == "given_up":
			what = fmt.Sprintf("%s/%s stays on shard %d: %s", m.GetTenant(), m.GetNamespace(), m.GetFromShard(), m.GetReason())
		case m.GetKeys() > 0:
			what += fmt.Sprintf(": %d of %d keys", m.GetKeysDone(), m.GetKeys())
		}
		lines = append(lines, what)
	}
	return lines
}

func drawShards(text *strings.Builder, nodes []*adminv1.PlacementNode, list []*adminv1.PlacementShard, widest int) {
	fmt.Fprintf(text, "\n%-*s", widest, "SHARD")
	for _, s := range list {
		fmt.Fprintf(text, "%5d", s.GetId())
	}
	text.WriteByte('\n')
	for _, n := range nodes {
		if !n.GetHosts() {
			continue
		}
		var line strings.Builder
		term.Writef(&line, "%-*s", widest, n.GetName())
		for _, s := range list {
			fmt.Fprintf(&line, "%4s%s", lagOf(s, n.GetId()), markOf(s, n.GetId()))
		}
		text.WriteString(strings.TrimRight(line.String(), " ") + "\n")
	}
	drawShardLoads(text, list, widest)
}

// markOf returns the map symbol for a node's replica of a shard.
func markOf(s *adminv1.PlacementShard, node string) string {
	for _, r := range s.GetReplicas() {
		switch {
		case r.GetNodeId() != node:
		case r.GetState() == "removing":
			return "-"
		case r.GetState() != "voter":
			return "+"
		case s.GetLeaderNodeId() == node:
			return "◆"
		default:
			return "●"
		}
	}
	return " "
}

// levelCells is the width of a utilization bar.
const levelCells = 10

// drawNodeLoads renders the CPU, memory and disk usage of the nodes that report it.
func drawNodeLoads(text *strings.Builder, nodes []*adminv1.PlacementNode, widest int) {
	const head = levelCells + len("100 % ")
	titled := false
	for _, n := range nodes {
		load := n.GetLoad()
		if load == nil {
			continue
		}
		if !titled {
			titled = true
			fmt.Fprintf(text, "\n%-*s  %-*s  %-*s  %s\n", widest, "NODE", head, "CPU", head+len("  1023MiB"), "MEMORY", "DISK")
		}
		term.Writef(text, "%-*s  %s  %s  %7s  %s  %s of data, %s free\n", widest, n.GetName(), level(load.GetProcessor()),
			level(load.GetMemory()), output.ShortBytes(load.GetMemoryBytes()), level(load.GetDisk()), output.ShortBytes(load.GetDataBytes()), output.ShortBytes(load.GetDiskFreeBytes()))
	}
}

// level renders a fraction as a percentage and a bar.
func level(part float64) string {
	filled := min(max(int(part*levelCells+0.5), 0), levelCells)
	return fmt.Sprintf("%3.0f %% %s%s", 100*part, strings.Repeat("█", filled), strings.Repeat("░", levelCells-filled))
}

// drawShardLoads renders the request rates below the map.
func drawShardLoads(text *strings.Builder, list []*adminv1.PlacementShard, widest int) {
	for _, row := range []struct {
		name string
		of   func(*adminv1.ShardLoad) float64
	}{{writesRow, (*adminv1.ShardLoad).GetWrites}, {"reads/s", (*adminv1.ShardLoad).GetReads}} {
		var line strings.Builder
		known := false
		fmt.Fprintf(&line, "%-*s", widest, row.name)
		for _, s := range list {
			cell := ""
			if s.GetLoad() != nil {
				known, cell = true, output.ShortNumber(row.of(s.GetLoad()))
			}
			fmt.Fprintf(&line, "%5s", cell)
		}
		if known {
			text.WriteString(strings.TrimRight(line.String(), " ") + "\n")
		}
	}
}

// writesRow is the longest label of those rows.
const writesRow = "writes/s"

// lagShown is the smallest lag to display, in log entries. A shard that receives writes always has some lag.
const lagShown = 100

// lagOf formats a replica's lag for the map.
func lagOf(s *adminv1.PlacementShard, node string) string {
	for _, r := range s.GetReplicas() {
		if behind := r.GetLoad().GetBehind(); r.GetNodeId() == node && behind >= lagShown {
			return output.ShortNumber(float64(behind))
		}
	}
	return ""
}
