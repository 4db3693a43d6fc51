package backup

import (
	"context"
	"slices"
	"strings"
	"time"
)

// Failed lists the members of a set that could not be backed up, whether or not the set has an older copy of them.
func (m *Manifest) Failed() []string { return slices.Concat(m.Missing, m.Stale) }

// protectedUntil returns the time before which all of a cluster's changes were backed up, or zero if there is no such time.
func (m *Manifest) protectedUntil() time.Time { return m.memberProtectedUntil(anyMember) }

// memberProtectedUntil is like protectedUntil for one member.
func (m *Manifest) memberProtectedUntil(member string) time.Time {
	until := m.Time
	for _, failed := range m.Failed() {
		if since := m.FailingSince[failed]; mayOverlap(failed, member) && since.Before(until) {
			until = since
		}
	}
	return until
}

// anyMember is not part of any name. An entry of Missing that contains it describes unknown namespaces, such as those of a shard.
const anyMember = " "

// ShardGap and a number form the entry of Missing for a shard that did not report its changes.
const ShardGap = "recent changes on shard "

// mayOverlap reports whether two entries of Failed can refer to the same data.
func mayOverlap(a, b string) bool {
	return strings.Contains(a+b, anyMember) || strings.HasPrefix(a+"/", b+"/") || strings.HasPrefix(b+"/", a+"/")
}

// dateFailures fills in FailingSince of a new cluster set, from the previous set.
func (s *saving) dateFailures(ctx context.Context, set *Manifest) error {
	failed := set.Failed()
	if len(failed) == 0 {
		return nil
	}
	previous, err := s.copier.lastOfCluster(ctx)
	if previous == nil {
		return err
	}
	set.FailingSince = make(map[string]time.Time, len(failed))
	for _, member := range failed {
		set.FailingSince[member] = previous.memberProtectedUntil(member)
	}
	return nil
}
