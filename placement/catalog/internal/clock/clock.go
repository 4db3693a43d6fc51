// Package clock provides the time for the catalog's timestamps and automatic deletions.
package clock

import (
	"time"

	"github.com/flotillakv/flotilla/internal/clustertime"
)

// A Clock knows the time, and whether it can be trusted with deleting data.
type Clock struct {
	now     func() time.Time
	cluster *clustertime.Clock
}

// New returns a clock that follows cluster. If that is nil, it follows now, and is always trusted.
func New(cluster *clustertime.Clock, now func() time.Time) *Clock {
	if cluster != nil {
		now = cluster.Now
	}
	return &Clock{now: now, cluster: cluster}
}

// Now returns the current time.
func (c *Clock) Now() time.Time { return c.now() }

// NowMS returns the current time in Unix milliseconds.
func (c *Clock) NowMS() uint64 { return uint64(c.now().UnixMilli()) }

// MayDelete reports whether the deadline of an automatic deletion has passed on a clock that can be trusted.
func (c *Clock) MayDelete(deadlineMS uint64) bool {
	return deadlineMS <= c.NowMS() && !c.cluster.Defers(time.UnixMilli(int64(deadlineMS)))
}

// DefersBefore returns the earliest deadline that an automatic deletion may act on, or zero once the time is confirmed.
func (c *Clock) DefersBefore() time.Time { return c.cluster.DefersBefore() }

// Confirms reports whether a time in Unix milliseconds is known to have passed, while no deletions are deferred.
func (c *Clock) Confirms(timeMS uint64) bool {
	return c.cluster == nil || timeMS <= c.NowMS() && c.DefersBefore().IsZero()
}
