package links

import (
	"slices"
	"time"
)

// roundTripSamples is the number of probes per link from which its round-trip time is taken.
const roundTripSamples = 10

// RoundTrips returns the round-trip time to each node that has a working direct link, by node ID. It is the duration of the fastest
// recent probe, because the others include the time for which either node was busy.
func (m *Monitor) RoundTrips() map[string]time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	times := make(map[string]time.Duration)
	for to, samples := range m.roundTrips {
		if m.states[to] != (state{}) {
			continue
		}
		fastest := slices.Min(samples)
		if other, ok := times[to.Node]; !ok || fastest < other {
			times[to.Node] = fastest
		}
	}
	return times
}

func (m *Monitor) recordRoundTrip(to Endpoint, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.roundTrips[to] = appendSample(m.roundTrips[to], took)
}

func appendSample(samples []time.Duration, took time.Duration) []time.Duration {
	samples = append(samples, took)
	return samples[max(0, len(samples)-roundTripSamples):]
}
