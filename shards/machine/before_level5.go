package machine

// replaysWithoutStoredLimits reports whether a namespace does not store the limits that its commands carry.
func (m *Machine) replaysWithoutStoredLimits() bool { return m.ShardLevel() < 5 }
