package process

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// Seed returns FLOTILLA_SEED or a random seed, and logs the command that reruns the test with it. The seed determines the
// requests, but not how they interleave.
func Seed(t *testing.T) uint64 {
	t.Helper()
	seed := rand.Uint64()
	if text := os.Getenv("FLOTILLA_SEED"); text != "" {
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "FLOTILLA_SEED")
	}
	t.Logf("to run it again: FLOTILLA_SEED=%d go test -count 1 -run '^%s$'", seed, t.Name())
	return seed
}

// Slow reports whether slow tests are enabled.
func Slow() bool { return os.Getenv("FLOTILLA_SLOW_TESTS") != "" }

// Keys returns the number of keys for slow tests with large data sets. The default is small enough to run alongside other tests. Set
// FLOTILLA_KEYS to override it for measurements.
func Keys() int {
	if n, err := strconv.Atoi(os.Getenv("FLOTILLA_KEYS")); err == nil && n > 0 {
		return n
	}
	return 200_000
}
