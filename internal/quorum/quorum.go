// Package quorum defines how many voters a Raft group needs, and which failures it survives. Placement, the repair tools, the
// metrics and `flotilla status` all use it, so that they cannot disagree.
package quorum

// Size returns the number of voters that form a majority.
func Size(voters int) int { return voters/2 + 1 }

// Reached reports whether some of a group's voters are a majority. A group without voters has no majority.
func Reached(some, voters int) bool { return some >= Size(voters) }

// Tolerated returns how many of a group's voters can fail together.
func Tolerated(voters int) int { return max(0, voters-Size(voters)) }

// A Voter is a replica that votes, or that may do so.
type Voter struct {
	// Works is true if the replica would be available in the situation that is being examined.
	Works bool
	// ReadOnly is true if the replica would reject writes as the leader.
	ReadOnly bool
	// Changing is true while the replica is being promoted or removed, so that it may or may not have a vote.
	Changing bool
}

// A Group is the voters of one shard.
type Group []Voter

// Spare returns by how many the working voters exceed a majority. It is negative if they are too few. A changing replica counts as
// a voter only if it does not work, which is the worse case.
func (g Group) Spare() int {
	voters, working := 0, 0
	for _, v := range g {
		switch {
		case !v.Works:
			voters++
		case !v.Changing:
			voters++
			working++
		}
	}
	return working - Size(voters)
}

// AcceptsWrites reports whether a majority works, and one of its members can lead.
func (g Group) AcceptsWrites() bool {
	for _, v := range g {
		if v.Works && !v.Changing && !v.ReadOnly {
			return g.Spare() >= 0
		}
	}
	return false
}

// FailsWith reports whether the loss of a region can take down a node in nodeRegion. A node without a region could be in any region.
func FailsWith(region, nodeRegion string) bool { return nodeRegion == region || nodeRegion == "" }
