package diagnosis

import (
	"fmt"
	"strings"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

const (
	day       = 24 * time.Hour
	nobodyYet = "nobody yet"
	// listedMax limits the items that a sentence names.
	listedMax = 4
)

func (c *cluster) summaries(status *adminv1.GetStatusResponse) []*adminv1.StatusSummary {
	nodes := fmt.Sprintf("%d of %d responding", len(c.names((*node).responds)), len(c.nodes))
	if regions := status.GetRegions(); len(regions) > 1 {
		nodes += fmt.Sprintf(", in %d of %d regions", len(where(regions, (*adminv1.StatusRegion).GetReachable)), len(regions))
	}
	certificates := "none reported"
	if left, found := c.certificateLife(c.nodes...); left > 0 {
		certificates = "valid for at least " + duration(left)
	} else if found {
		certificates = "expired"
	}
	version := fmt.Sprintf("%s, feature level %d", list(c.versions()), c.Directory.GetCluster().GetLevel())
	if older := c.names(func(n *node) bool { return n.Partial }); len(older) > 0 {
		version += "; only replicas were checked on " + list(older)
	}
	return []*adminv1.StatusSummary{
		{Topic: "Nodes", Text: nodes},
		{Topic: "Shards", Text: fmt.Sprintf("%d of %d available", len(c.shardIDs((*shard).isAvailable)), len(c.shards))},
		{Topic: "Can survive", Text: c.toleranceText(status)},
		{Topic: "Backups", Text: c.backupText()},
		{Topic: "Certificates", Text: certificates},
		{Topic: "Version", Text: version},
	}
}

func (c *cluster) toleranceText(status *adminv1.GetStatusResponse) string {
	var losses, spare []string
	for _, n := range status.GetNodes() {
		if n.GetReachable() && n.GetOkToStop() && c.node(n.GetId()).record.GetHosts() {
			spare = append(spare, n.GetName())
		}
	}
	switch tolerated := int(status.GetToleratedNodeFailures()); {
	case tolerated > 0:
		losses = append(losses, "any "+count(tolerated, "node"))
	case len(spare) == 1:
		losses = append(losses, spare[0])
	case len(spare) > 0:
		losses = append(losses, "one of the nodes "+list(spare))
	}
	switch regions := regionNames(status.GetRegions(), func(r *adminv1.StatusRegion) bool { return r.GetReachable() && r.GetSurvivesLoss() }); len(regions) {
	case 0:
	case len(status.GetRegions()):
		losses = append(losses, "any 1 region")
	case 1:
		losses = append(losses, "region "+regions[0])
	default:
		losses = append(losses, "one of the regions "+list(regions))
	}
	if len(losses) == 0 {
		return "no further failure"
	}
	return "the loss of " + strings.Join(losses, ", or of ")
}

func list[T any](items []T) string {
	var words []string
	for _, item := range items {
		words = append(words, fmt.Sprint(item))
	}
	if len(words) > listedMax {
		words = append(words[:listedMax-1], fmt.Sprint(len(words)-listedMax+1, " more"))
	}
	if len(words) < 2 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:len(words)-1], ", ") + " and " + words[len(words)-1]
}

func shardList(ids []uint64) string {
	if len(ids) == 1 {
		return "shard " + list(ids)
	}
	return "shards " + list(ids)
}

func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

func duration(d time.Duration) string {
	switch {
	case d < time.Minute:
		return "less than a minute"
	case d >= 2*day:
		return count(int(d/day), "day")
	case d >= 2*time.Hour:
		return count(int(d/time.Hour), "hour")
	default:
		return count(int(d/time.Minute), "minute")
	}
}

// literal escapes text for use in a format string.
func literal(text string) string { return strings.ReplaceAll(text, "%", "%%") }
