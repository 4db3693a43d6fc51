package machine

// replaysWithoutMoves reports whether namespaces cannot move between shards, and the times of their revisions are not recorded.
func (m *Machine) replaysWithoutMoves() bool { return m.ShardLevel() < 8 }
