package chaos

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestUpgradeKeepsKeyExpiryTimes first stores keys with a TTL, using the released version's server and CLI.
func TestUpgradeKeepsKeyExpiryTimes(t *testing.T) {
	t.Parallel()
	home := process.NewHome(t)
	home.Program = releasedProgram(t)
	if !strings.Contains(home.Run(t, "kv", "put", "--help").Stdout, "--ttl") {
		t.Skip("the release's CLI cannot set a TTL")
	}
	node := home.Dev(t, filepath.Join(t.TempDir(), "data"), "--data-shards", "1")
	ns, written := node.Client(t).Namespace(node.Info.Namespace), time.Now()
	for _, key := range [][2]string{{"long", "1h"}, {"short", "10s"}} {
		put := home.Run(t, "kv", "put", key[0], "v", "--ttl", key[1])
		require.Zero(t, put.Code, put.Stderr)
	}
	before, err := ns.KV.Get(t.Context(), "long", nil)
	require.NoError(t, err)

	node.Stop(t)
	node.Home.Program = ""
	node.Start(t)
	require.Eventually(t, func() bool {
		_, err := ns.KV.GetWithTTL(t.Context(), "short")
		return errors.Is(err, flotilla.ErrKeyNotFound)
	}, 2*time.Minute, 100*time.Millisecond)
	require.Greater(t, time.Since(written), 10*time.Second)

	after, err := ns.KV.GetWithTTL(t.Context(), "long")
	require.NoError(t, err)
	require.Equal(t, before.Lease, after.Lease)
	require.GreaterOrEqual(t, after.RemainingTTL, time.Hour-time.Since(written))
	require.Less(t, after.RemainingTTL, time.Hour-9*time.Second)
}
