package worstcase_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// A trigger with no pending key changes has no timer. It adds only one row access to the cost of writing an unrelated key.
func TestIdleTriggersAddOnlyOneRowAccessToAnUnrelatedWrite(t *testing.T) {
	worstCase{run: func(s *shard, _ int) {
		timers := func() (count int) {
			view := s.rows.NewView()
			it := view.Rows(machine.TableTimers, 0, nil, nil)
			for it.Next() {
				if it.Key()[16] == triggerID {
					count++
				}
			}
			require.NoError(t, errors.Join(it.Close(), view.Close()))
			return count
		}
		s.do(&flotillav1.PutRequest{Key: []byte("a")})
		alone := s.machine.EntryCost()
		batch := s.triggers(tenancy.TriggersMax, name)
		s.do(&flotillav1.PutRequest{Key: []byte(name(0))})
		require.Equal(t, 1, timers())
		s.repeat(batch)
		s.do(&flotillav1.PutRequest{Key: []byte("b")})
		require.Equal(t, alone.Rows+1, s.machine.EntryCost().Rows)
		require.Equal(t, alone.WrittenBytes, s.machine.EntryCost().WrittenBytes)
		require.Zero(t, timers())
	}}.runAt(t, inMemory(), machine.Level, 0)
}
