package machine

import (
	"fmt"

	"github.com/flotillakv/flotilla/shards/work"
)

// predatesTenants reports whether each namespace takes turns like a tenant of its own, and a slice of timers gives only one
// turn.
func (m *Machine) predatesTenants() bool { return m.ShardLevel() < 13 }

// predatesTimerIndex reports whether TableTimerIndex is not maintained.
func (m *Machine) predatesTimerIndex() bool { return m.ShardLevel() < 13 }

// predatesTotals reports whether a namespace counts neither its history, its exempt rows, nor the keys that renewals write
// again.
func (m *Machine) predatesTotals() bool { return m.ShardLevel() < 13 }

// predatesHolders reports whether a rewind or restore takes locks, leaderships and partitions from their holders, and leases
// expire in a restored copy.
func (m *Machine) predatesHolders() bool { return m.ShardLevel() < 13 }

// predatesRecordedSkips reports whether skipping lost writes leaves no trace in the state of the shard or of a paused namespace.
func (m *Machine) predatesRecordedSkips() bool { return m.ShardLevel() < 13 }

// predatesEvictedRequests reports whether a retry is applied again once its response was evicted from memory.
func (m *Machine) predatesEvictedRequests() bool { return m.ShardLevel() < 13 }

// predatesSortedRows reports whether a transaction stores its rows in the order in which it first accessed them. The history hash
// and the change log of a move then depend on that order.
func (m *Machine) predatesSortedRows() bool { return m.ShardLevel() < 13 }

const (
	// indexTimer takes the place of the procedure ID in the key of the timer that indexes the timers from before level 13.
	indexTimer = 0x81
	// indexedTimersMax limits the timers that one firing of that timer indexes.
	indexedTimersMax = work.SliceUnits / 2
)

// startIndexingTimers is the migration to level 13.
func (m *Machine) startIndexingTimers(b Batch, _ uint32) error { return m.indexOldTimers(b, nil) }

// indexOldTimers adds some timers to the index, starting at a key of TableTimers. It sets a timer for the rest.
func (m *Machine) indexOldTimers(b Batch, from []byte) error {
	timers, err := timersIn(b, from, nil, indexedTimersMax+1)
	if err != nil {
		return err
	}
	m.shard.IndexingTimers = len(timers) > indexedTimersMax
	for i, timer := range timers {
		m.meter.Read(len(timer))
		m.meter.Write(len(timer))
		if i == indexedTimersMax {
			err = m.storeTimer(b, timerKey(m.Clock(), shardRows, indexTimer, timer))
		} else {
			err = m.addToIndex(b, timer)
		}
		if err != nil {
			return fmt.Errorf("index a timer: %w", err)
		}
	}
	return nil
}

// predatesBacklogs reports whether a purge discards the changes that triggers have not sent yet.
func (m *Machine) predatesBacklogs() bool { return m.ShardLevel() < 13 }
