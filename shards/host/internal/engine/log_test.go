package engine

import (
	"errors"
	"testing"

	"github.com/lni/dragonboat/v4"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
)

// shortLog has the entries 1 to 10, all from term 3.
type shortLog struct{ dragonboat.ReadonlyLogReader }

func (shortLog) GetRange() (first, last uint64) { return 1, 10 }

func (shortLog) Term(index uint64) (uint64, error) {
	if index > 10 {
		return 0, errors.New("entry unavailable")
	}
	return 3, nil
}

func TestProgressIsKnownWhileAnAppliedEntryIsNotInTheLogYet(t *testing.T) {
	t.Parallel()
	log, end := &Log{shortLog{}}, shards.LogPosition{Term: 3, Index: 10}
	require.Equal(t, shards.LogProgress{End: end, Applied: shards.LogPosition{Term: 3, Index: 8}}, log.Progress(8))
	require.Equal(t, shards.LogProgress{End: end, Applied: end}, log.Progress(11))
}
