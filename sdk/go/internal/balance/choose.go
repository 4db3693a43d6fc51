// Package balance chooses the instance of a service for each call. The HTTP transport and the gRPC balancer share it, and
// sdk/ts/src/balance.ts has the same rules.
package balance

import (
	"math/rand/v2"
	"slices"
)

// A Target is an instance that may get calls.
type Target struct {
	Zone string
	// Weight is 0 if the instance must get no calls.
	Weight   int
	Doubtful bool
}

const (
	weightDefault = 100
	// doubtfulDivisor reduces the share of an instance that may be gone, so that a few calls find out.
	doubtfulDivisor = 100
	// zoneLoadMax is how many times the average load an instance may get, if each zone makes the same number of calls.
	zoneLoadMax = 2
	// zonesMax bounds the work of counting the zones.
	zonesMax = 16
)

// NewTarget returns the target for an instance's registration.
func NewTarget(zone string, weight int, critical, doubtful bool) Target {
	if critical {
		return Target{}
	}
	if weight <= 0 {
		weight = weightDefault
	}
	return Target{Zone: zone, Weight: weight, Doubtful: doubtful}
}

func (t Target) share() int64 {
	if t.Doubtful {
		return int64(t.Weight)
	}
	return int64(t.Weight) * doubtfulDivisor
}

// Choose returns the indexes of two random targets by weight, which may be the same, or -1 if no target has a weight. Both are in
// the caller's zone, unless that zone has too little of the total weight for all of its callers.
func Choose(count int, target func(i int) Target, zone string) (first, second int) {
	var local, total int64
	zones := make([]string, 0, zonesMax)
	for i := range count {
		t := target(i)
		if total += t.share(); zone != "" && t.Zone == zone {
			local += t.share()
		}
		if t.Weight > 0 && len(zones) < zonesMax && !slices.Contains(zones, t.Zone) {
			zones = append(zones, t.Zone)
		}
	}
	if total == 0 {
		return -1, -1
	}
	isLocal := random(total) < zoneLoadMax*int64(len(zones))*local
	if isLocal {
		total = local
	} else {
		total -= local
	}
	a, b := random(total), random(total)
	for i := range count {
		if t := target(i); (zone != "" && t.Zone == zone) == isLocal {
			if a >= 0 {
				first, a = i, a-t.share()
			}
			if b >= 0 {
				second, b = i, b-t.share()
			}
		}
	}
	return first, second
}

func random(n int64) int64 { return rand.Int64N(n) } //nolint:gosec // not security-sensitive
