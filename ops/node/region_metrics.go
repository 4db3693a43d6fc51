package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// regionCollector exports this node's view of the regions. It uses the link probes, because the catalog is frozen without a quorum.
type regionCollector struct {
	peers        *peerClient
	up, survives *prometheus.Desc
}

func newRegionCollector(peers *peerClient) regionCollector {
	labels := []string{"region_name"} // Prometheus configurations often set "region" themselves
	return regionCollector{
		peers:    peers,
		up:       prometheus.NewDesc("flotilla_cluster_region_up", "For each region, 1 if this node reaches a live node there that hosts replicas.", labels, nil),
		survives: prometheus.NewDesc("flotilla_cluster_region_loss_survivable", "For each region, 1 if every shard would keep a quorum without it.", labels, nil),
	}
}

// Describe implements prometheus.Collector.
func (c regionCollector) Describe(out chan<- *prometheus.Desc) {
	out <- c.up
	out <- c.survives
}

// Collect implements prometheus.Collector.
func (c regionCollector) Collect(out chan<- prometheus.Metric) {
	view := placement.ViewOf(&cluster.Records{Directory: c.peers.directory.Records()}, c.peers.cfg.System.Now())
	up := make(map[string]bool)
	for i := range view.Nodes {
		if n := &view.Nodes[i]; n.Record.GetHosts() && n.Record.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			n.Alive = n.Record.GetDeadSinceMs() == 0 && c.peers.links.Reachable(n.ID)
			up[n.Record.GetRegion()] = up[n.Record.GetRegion()] || n.Alive
		}
	}
	for _, region := range plan.Regions(view) {
		if isUp, hosts := up[region.Name]; hosts {
			out <- prometheus.MustNewConstMetric(c.up, prometheus.GaugeValue, oneIf(isUp), region.Name)
			out <- prometheus.MustNewConstMetric(c.survives, prometheus.GaugeValue, oneIf(region.Risk == ""), region.Name)
		}
	}
}
