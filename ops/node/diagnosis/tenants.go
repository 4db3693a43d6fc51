package diagnosis

import (
	"slices"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// checkRestraints reports the tenants that fill a disk, and those whose shortened history leaves gaps between backups.
func (c *cluster) checkRestraints() {
	c.addForTenants(&problem{
		Kind: "disk_filled_by_tenant", Severity: Warning, Summary: "tenants use more than their share of the disk on %s",
		Impact:   "their history is shortened, and then their writes are slowed or rejected",
		NextStep: "expand the volume, add nodes, or have the tenants delete data",
	}, (*internalv1.RestrainedTenant).GetFillsDisk)

	for _, n := range c.nodes {
		if b := n.Health.GetBackup(); b.GetResponsible() {
			c.addForTenants(&problem{
				Kind: "backup_history_gap", Severity: Warning, Summary: "history was shortened on %s before it was backed up",
				Impact:   "point-in-time recovery has gaps between backups",
				NextStep: "take backups more often, raise the tenant's total_history_bytes_max, or expand a disk that is short of space",
			}, func(t *internalv1.RestrainedTenant) bool {
				lastBackup := c.Now.Add(-time.Duration(b.GetAgeMs()) * time.Millisecond)
				return t.GetShortenedMs() != 0 && (t.GetKeptMs() < b.GetIntervalMs() || b.GetAgeMs() >= 0 && t.GetShortenedMs() > lastBackup.UnixMilli())
			})
			return
		}
	}
}

// addForTenants adds a problem for the nodes that report a matching tenant, and names those tenants as TENANT/*.
func (c *cluster) addForTenants(p *problem, match func(*internalv1.RestrainedTenant) bool) {
	var names []string
	for _, n := range c.nodes {
		for _, t := range where(n.Health.GetRestrained(), match) {
			names = append(names, t.GetName()+"/*")
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	p.Namespaces, p.MoreNamespaces = names[:min(len(names), NamespacesMax)], len(names) > NamespacesMax
	c.addForNodes(p, func(n *node) bool { return slices.ContainsFunc(n.Health.GetRestrained(), match) })
}
