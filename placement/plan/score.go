package plan

import (
	"fmt"
	"math"
	"strings"
)

// A Score measures how far a cluster is from its desired state. In a converged cluster, Missing and Leaving are 0. Replicas and
// Leads are then 0 or 1, if the shards can be spread evenly.
type Score struct {
	// Missing is how many more live voters the shards need.
	Missing int
	// Leaving is how many replicas are on nodes that should have none.
	Leaving int
	// Replicas is the difference between the highest and the lowest number of replicas on a node. Leads is the same difference
	// for the number of shards that a node leads, among the nodes with the best LeaderRank.
	Replicas, Leads int
}

// String describes the score.
func (s Score) String() string {
	var parts []string
	if s.Missing > 0 {
		parts = append(parts, count(s.Missing, "voter")+" missing")
	}
	if s.Leaving > 0 {
		parts = append(parts, count(s.Leaving, "replica")+" to leave")
	}
	return strings.Join(append(parts, fmt.Sprintf("nodes differ by %d in replicas and by %d in leaders", s.Replicas, s.Leads)), ", ")
}

// ScoreOf returns the score of a view.
func ScoreOf(v View) Score {
	b := newBoard(v)
	var score Score
	for i := range b.groups {
		g := &b.groups[i]
		score.Missing += max(0, g.wanted-g.living())
		for _, m := range g.members {
			score.Leaving += one(m.node.lost)
		}
		if m, ok := leaderOf(g); ok {
			m.node.leads++
		}
	}
	replicas, leads := newSpread(), newSpread()
	bestRank := len(v.PreferredRegions)
	for _, n := range b.sorted {
		if n.sound {
			replicas.add(n.replicas)
			bestRank = min(bestRank, n.rank)
		}
	}
	for _, n := range b.sorted {
		if n.sound && n.rank == bestRank {
			leads.add(n.leads)
		}
	}
	score.Replicas, score.Leads = replicas.width(), leads.width()
	return score
}

// spread tracks the minimum and maximum of a set of counts.
type spread struct{ least, most int }

func newSpread() spread { return spread{math.MaxInt, 0} }

func (s *spread) add(n int) { s.least, s.most = min(s.least, n), max(s.most, n) }

func (s *spread) width() int { return max(0, s.most-s.least) }
