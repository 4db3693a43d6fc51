package machine

// predatesProposers reports whether the shard does not record who proposed its entries.
func (m *Machine) predatesProposers() bool { return m.ShardLevel() < 10 }

// predatesBoundedCatchUp reports whether schedules may send any number of messages in one command.
func (m *Machine) predatesBoundedCatchUp() bool { return m.ShardLevel() < 10 }

// predatesTimerSearchOnDrop reports whether dropping a paused namespace does not restart the search for due timers.
func (m *Machine) predatesTimerSearchOnDrop() bool { return m.ShardLevel() < 10 }

// predatesReconcile reports whether a rewind cannot compare the restored copy with the namespace that it replaces.
func (m *Machine) predatesReconcile() bool { return m.ShardLevel() < 10 }

// findSkippedTimers is the migration to level 10. It finds the timers that earlier drops have left behind: see
// predatesTimerSearchOnDrop.
func (m *Machine) findSkippedTimers(b Batch, from uint32) error {
	if from == 0 { // the shard is new
		return nil
	}
	return m.findTimers(b)
}
