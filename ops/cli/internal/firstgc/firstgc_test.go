package firstgc

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func currentPercent() int {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}

func TestPaceIsRestoredOnce(t *testing.T) {
	const usual, chosen = 100, 50
	Restore()
	defer debug.SetGCPercent(debug.SetGCPercent(usual))

	t.Setenv("GOGC", "100")
	postpone()
	require.Equal(t, usual, currentPercent(), "the user's setting applies from the start")

	require.NoError(t, os.Unsetenv("GOGC"))
	restore := postpone()
	require.Equal(t, percent, currentPercent())
	runtime.GC()
	require.Eventually(t, func() bool { return currentPercent() == usual }, time.Minute, time.Millisecond)

	debug.SetGCPercent(chosen)
	restore()
	require.Equal(t, chosen, currentPercent())
}
