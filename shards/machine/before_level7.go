package machine

// replaysWithoutDeletions reports whether a purge does not record the key ranges in which it has removed tombstones.
func (m *Machine) replaysWithoutDeletions() bool { return m.ShardLevel() < 7 }
