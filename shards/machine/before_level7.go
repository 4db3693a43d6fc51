package machine

// predatesDeletions reports whether a purge does not record the key ranges in which it has removed tombstones.
func (m *Machine) predatesDeletions() bool { return m.ShardLevel() < 7 }
