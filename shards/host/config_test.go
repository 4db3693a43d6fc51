package host

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/host/internal/engine"
)

func TestRaftTimeoutsMatchTheManual(t *testing.T) {
	tick := Config{Transport: new(engine.Gate)}.WithDefaults().tick()
	require.Equal(t, 75*time.Millisecond, heartbeatTicks*tick)
	require.Equal(t, 300*time.Millisecond, (electionTicks-1)*tick)
	require.Equal(t, 675*time.Millisecond, stallTicks*tick)
	require.Less(t, Config{}.WithDefaults().tick(), tick, "a node without peers")
}
