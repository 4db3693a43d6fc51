package simulate

import (
	"math"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/placement/plan"
)

// NoRest is the value of Phase.Rest if the cluster did not converge during the phase.
const NoRest = time.Duration(-1)

// initialPhase labels the phase before the first event.
const initialPhase = "as it is"

// Result is the outcome of a simulation.
type Result struct {
	// Duration is the simulated time.
	Duration time.Duration
	// Phases are the periods between events. The first one begins with the simulation.
	Phases []Phase
	// Points is a time series of the cluster's state. Every is the interval between two points.
	Points []Point
	Every  time.Duration
	// End is the final score, and NoQuorum is the final number of shards without a quorum.
	End      plan.Score
	NoQuorum int
	// Notes are additional remarks for the operator.
	Notes []string
	// Plans counts the planner's runs, and Steps the steps that it took.
	Plans, Steps int
}

// A Phase is the period from one event until the next. Events that happen at the same time begin a single phase.
type Phase struct {
	At   time.Duration
	What []string
	// Rest is how long the cluster took to converge, or NoRest.
	Rest time.Duration
	// Added is the number of replicas that were added, and Bytes is their total size.
	Added int
	Bytes uint64
	// Replicas and Leads are the largest differences in replica and leader counts between running nodes.
	Replicas, Leads int
	// Missing is the total time for which shards had too few live voters. NoQuorum is the total time for which they had no
	// quorum. Both are summed over all shards.
	Missing, NoQuorum time.Duration
}

// Point holds the worst values within one interval of the time series.
type Point struct {
	// Replicas and Leads are the differences in replica and leader counts between nodes.
	Replicas, Leads int
	// Missing is the number of shards that have too few live voters. NoQuorum is the number of shards that have no quorum.
	Missing, NoQuorum int
	// Bytes is the total amount of data that has been copied since the start of the simulation.
	Bytes uint64
}

func (p Point) worst(other Point) Point {
	return Point{
		max(p.Replicas, other.Replicas), max(p.Leads, other.Leads),
		max(p.Missing, other.Missing), max(p.NoQuorum, other.NoQuorum), max(p.Bytes, other.Bytes),
	}
}

// tally holds the cluster's current statistics. It is updated incrementally whenever a record changes.
type tally struct {
	replicas, leads []int // the replica and leader counts of each node
	Point
	stale bool // true if Point.Replicas and Point.Leads must be recomputed
}

// usable reports whether a node is running and is eligible to host replicas.
func (c *cluster) usable(i int) bool {
	record := c.view.Nodes[i].Record
	return c.nodes[i].up && record.GetHosts() && record.GetState() == active && record.GetDrain() == nil
}

// recount rebuilds the tally. It is needed after nodes have changed.
func (c *cluster) recount() {
	c.tally = tally{replicas: make([]int, len(c.nodes)), leads: make([]int, len(c.nodes)), Bytes: c.tally.Bytes}
	for i := range c.shards {
		c.count(i, 1)
	}
}

// count adds a shard to the tally if sign is 1, and subtracts it if sign is -1.
func (c *cluster) count(i, sign int) {
	s := c.view.Shards[i]
	leader, last, voters := -1, -1, 0
	for _, r := range s.Record.GetReplicas() {
		n, ok := c.places[r.GetNodeId()]
		if !ok {
			continue
		}
		if r.GetState() != removing {
			c.tally.replicas[n] += sign
		}
		if r.GetState() == voter || r.GetState() == first {
			voters, last = voters+1, n
			if r.GetNodeId() == s.Record.GetLeaderNodeId() {
				leader = n
			}
		}
	}

	if voters == 1 {
		leader = last
	}
	if leader >= 0 {
		c.tally.leads[leader] += sign
	}

	if living, _ := c.voters(s.Record); living < plan.Wanted(c.view, s) {
		c.tally.Missing += sign
	}
	if !c.quorate(s.Record) {
		c.tally.NoQuorum += sign
	}
	c.tally.stale = true
}

// came adds a replica that has finished copying, and its size, to the statistics of the current phase.
func (c *cluster) came(bytes uint64) {
	phase := &c.result.Phases[len(c.result.Phases)-1]
	phase.Added++
	phase.Bytes += bytes
	c.tally.Bytes += bytes
}

// differ recomputes the differences in replica and leader counts between nodes, if they are stale. Leader counts are compared
// only between the nodes of the most preferred region that has running nodes.
func (c *cluster) differ() {
	if !c.tally.stale {
		return
	}
	c.tally.stale = false
	rank := func(i int) int { return plan.LeaderRank(c.view.PreferredRegions, c.view.Nodes[i].Record) }
	bestRank := len(c.view.PreferredRegions)
	for i := range c.nodes {
		if c.usable(i) {
			bestRank = min(bestRank, rank(i))
		}
	}
	width := func(counts []int, rankMax int) int {
		least, most := math.MaxInt, 0
		for i, n := range counts {
			if c.usable(i) && rank(i) <= rankMax {
				least, most = min(least, n), max(most, n)
			}
		}
		return max(0, most-least)
	}
	c.tally.Replicas, c.tally.Leads = width(c.tally.replicas, math.MaxInt), width(c.tally.leads, bestRank)
}

// pass advances the clock over a period without changes, and adds that period to the result.
func (c *cluster) pass(to time.Duration) {
	if to <= c.now {
		return
	}
	c.differ()
	phase, p := &c.result.Phases[len(c.result.Phases)-1], c.tally.Point
	phase.Replicas, phase.Leads = max(phase.Replicas, p.Replicas), max(phase.Leads, p.Leads)
	phase.Missing += time.Duration(p.Missing) * (to - c.now)
	phase.NoQuorum += time.Duration(p.NoQuorum) * (to - c.now)
	c.result.draw(c.now, to, p)
	c.now = to
}

// pointsMax limits a result's points to about as many as a plot can show.
const pointsMax = 800

// draw records the cluster's state for a period. Whenever the series would exceed pointsMax, it halves the resolution.
func (r *Result) draw(from, to time.Duration, p Point) {
	r.Every = max(r.Every, 100*time.Millisecond)
	for to/r.Every >= pointsMax {
		for i := range (len(r.Points) + 1) / 2 {
			r.Points[i] = r.Points[2*i]
			if 2*i+1 < len(r.Points) {
				r.Points[i] = r.Points[2*i].worst(r.Points[2*i+1])
			}
		}
		r.Points = r.Points[:(len(r.Points)+1)/2]
		r.Every *= 2
	}
	for i := int(from / r.Every); i <= int((to-1)/r.Every); i++ {
		if i == len(r.Points) {
			r.Points = append(r.Points, p)
		}
		r.Points[i] = r.Points[i].worst(p)
	}
}

// rest records that the cluster has converged in the current phase.
func (c *cluster) rest() {
	if phase := &c.result.Phases[len(c.result.Phases)-1]; phase.Rest == NoRest {
		phase.Rest = max(0, c.changed-phase.At)
	}
}

// phase starts a new phase for an event.
func (c *cluster) phase() {
	if c.now == 0 {
		c.result.Phases = nil // discard the initial phase, because its length is zero
	}
	c.result.Phases = append(c.result.Phases, Phase{At: c.now, Rest: NoRest})
}

func (c *cluster) finish() *Result {
	c.view.Now = c.time()
	c.endOutage()
	c.result.Duration, c.result.End, c.result.NoQuorum = c.now, plan.ScoreOf(c.view), c.tally.NoQuorum
	if name, part := c.busiest(); c.measured && part > 0 {
		c.remark("at the end %s leads the shards with %.0f %% of all writes, more than any other node", name, 100*part)
	}
	for _, region := range plan.Regions(c.view) {
		if region.Risk != "" {
			c.remark("at the end, without %s, %s", region.Name, region.Risk)
		}
	}
	c.result.Notes = slices.Compact(c.result.Notes)
	return c.result
}
