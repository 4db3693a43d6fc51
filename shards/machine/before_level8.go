package machine

// predatesMoves reports whether namespaces cannot move between shards, and the times of their revisions are not recorded.
func (m *Machine) predatesMoves() bool { return m.ShardLevel() < 8 }
