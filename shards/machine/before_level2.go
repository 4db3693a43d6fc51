package machine

import "cmp"

// startAccounting is the migration to level 2. The shard records storage usage from now on.
func (m *Machine) startAccounting(Batch, uint32) error {
	m.shard.AccountedFromMs = cmp.Or(m.shard.GetAccountedFromMs(), m.Now(), 1) // 0 means that accounting has not started
	return nil
}
