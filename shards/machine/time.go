package machine

// The machine has two clocks. The shard clock (see Clock) measures durations, and cannot be set. The machine's time (see Now)
// follows the leader's wall clock. It is used for timestamps, calendar schedules and the age of revisions.

// timeSlackMS is the tolerance for an entry whose wall clock is behind the machine's time. If the entry is behind by no more than
// this, the machine's time stays unchanged instead of going backwards. That covers the usual skew between nodes whose clocks are
// synchronized over the network.
const timeSlackMS = 10_000

// timeAfter returns the machine's time after an entry with the wall clock proposedMS.
func (m *Machine) timeAfter(proposedMS uint64) uint64 {
	now := m.shard.GetTimeMs()
	if proposedMS < now && (m.predatesReversibleTime() || now-proposedMS <= timeSlackMS) {
		return now
	}
	return proposedMS
}

// A moment holds the values of the shard clock and of the machine's time when a log entry is applied.
type moment struct {
	timeMS, clockMS uint64
}

func (m *Machine) moment() moment { return moment{m.Now(), m.Clock()} }

// Now returns the machine's time in milliseconds since 1970. It goes backwards only in steps larger than timeSlackMS.
func (m *Machine) Now() uint64 { return m.shard.GetTimeMs() }
