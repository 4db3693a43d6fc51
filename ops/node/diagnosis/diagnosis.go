// Package diagnosis turns the reports of a cluster's nodes into the response of `flotilla status`, which the console shows too.
// It does no I/O. Its texts never name a tenant, because they are served without authentication.
package diagnosis

import (
	"cmp"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/ops/node/links"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// The verdicts. All except Healthy are also the severities of problems.
const (
	Healthy  = "healthy"
	Warning  = "warning"
	Degraded = "degraded"
	Critical = "critical"
)

// A Survey is what one node has found out about the cluster.
type Survey struct {
	// Self is the ID of the node that asked the others.
	Self string
	Now  time.Time
	// Directory is the cluster's layout. It may be outdated unless Confirmed is set.
	Directory *internalv1.Directory
	Confirmed bool
	// Reports has an entry for each node that was asked, by ID.
	Reports map[string]Report
	Links   []links.Broken
	Moves   []*internalv1.NamespaceMoveRecord
}

// A Report is a node's response to a survey.
type Report struct {
	// Health is nil if the node did not respond. Failure then says why.
	Health  *internalv1.NodeHealth
	Failure string
	// Partial is set for an older version, which reports only its replicas and damage.
	Partial bool
	// Skew is how far the node's clock is ahead of the asking node's.
	Skew time.Duration
}

type problem = adminv1.StatusProblem

// Diagnose returns the cluster's status. Only the Namespaces field of a problem can name a tenant.
func Diagnose(survey Survey) *adminv1.GetStatusResponse {
	c := newCluster(survey)
	status := &adminv1.GetStatusResponse{
		Verdict: Healthy, ReportedBy: c.node(c.Self).name, Regions: c.regions(), ToleratedNodeFailures: uint32(c.toleratedFailures()),
	}
	for _, n := range c.nodes {
		reason := c.riskOfStopping(n)
		status.Nodes = append(status.Nodes, &adminv1.StatusNode{Id: n.id, Name: n.name, Reachable: n.responds(), OkToStop: reason == "", Reason: reason})
	}

	// Within a severity, causes come before their symptoms.
	c.checkReachability(status.GetRegions())
	c.checkDisks()
	c.checkRestraints()
	c.checkLinks()
	c.checkClocks()
	c.checkReliability()
	c.checkShards()
	c.checkReplicas()
	c.checkRegions(status.GetRegions())
	c.checkCertificates()
	c.checkRestarts()
	c.checkBackups()
	c.checkMoves()
	c.checkUpgrade()

	order := []string{Critical, Degraded, Warning}
	slices.SortStableFunc(c.problems, func(a, b *problem) int {
		return cmp.Compare(slices.Index(order, a.GetSeverity()), slices.Index(order, b.GetSeverity()))
	})
	if status.Problems = c.problems; len(c.problems) > 0 {
		status.Verdict = c.problems[0].GetSeverity()
	}
	status.Summaries = c.summaries(status)
	return status
}
