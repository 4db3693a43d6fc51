package flotilla

import mathrand "math/rand/v2"

// Pick returns the index of a weighted random instance, or -1 if none is usable. It skips critical instances,
// and uses other zones only if the given zone has no usable instance.
func Pick(instances []Instance, zone string) int {
	local, all := 0, 0
	for i := range instances {
		if weight := weightOf(&instances[i]); weight > 0 {
			all += weight
			if zone != "" && instances[i].Zone == zone {
				local += weight
			}
		}
	}
	if all == 0 {
		return -1
	}
	total := all
	if local > 0 {
		total = local
	}
	left := mathrand.IntN(total) //nolint:gosec // not security-sensitive
	for i := range instances {
		if local > 0 && instances[i].Zone != zone {
			continue
		}
		if left -= weightOf(&instances[i]); left < 0 {
			return i
		}
	}
	return -1
}

// weightOf returns an instance's effective weight, which is 0 if it is critical.
func weightOf(i *Instance) int {
	if i.Health == HealthCritical {
		return 0
	}
	if i.Weight <= 0 {
		return 100
	}
	return i.Weight
}
