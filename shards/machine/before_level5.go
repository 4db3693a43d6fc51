package machine

// predatesStoredLimits reports whether a namespace does not store the limits that its commands carry.
func (m *Machine) predatesStoredLimits() bool { return m.ShardLevel() < 5 }
