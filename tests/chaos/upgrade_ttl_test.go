package chaos

import (
	"errors"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestUpgradeNeverDropsATTL writes keys with TTLs while an upgrade is put on hold, rolled back and finalized.
func TestUpgradeNeverDropsATTL(t *testing.T) {
	t.Parallel()
	before := releasedProgram(t)
	home, commands := process.NewHome(t), process.NewHome(t)
	home.Program = before
	node := home.Dev(t, filepath.Join(t.TempDir(), "data"), "--data-shards", "1")
	kv := node.Client(t).Namespace(node.Info.Namespace).KV
	u := &heldUpgrade{operate: func(args ...string) process.Result {
		return commands.Run(t, append(args, "--ops-url", node.Info.OpsURL, "--operator-token-file", filepath.Join(node.DataDir, "operator.token"))...)
	}}
	restart := func(program string, flags ...string) {
		node.Stop(t)
		u.start(t, node, program, flags...)
		node.WaitReady(t)
	}
	requireExpiring := func(key string) {
		got, err := kv.Get(t.Context(), key, nil)
		require.NoError(t, err)
		require.NotZero(t, got.Lease, key)
		require.EqualValues(t, 1, got.Version, key)
	}
	put := func(key string) {
		_, err := kv.Put(t.Context(), key, nil, &flotilla.PutOptions{TTL: time.Hour, RequestID: key})
		require.NoError(t, err)
		requireExpiring(key)
	}
	putOverHTTP := func() {
		req, err := http.NewRequest(http.MethodPut, node.Info.APIURL+"/v1/kv/http?ttl=1h", nil)
		require.NoError(t, err)
		req.Header = http.Header{"Authorization": {"Bearer " + node.Info.APIKey}, "Idempotency-Key": {"http"}}
		response, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		defer response.Body.Close()
		require.Equal(t, http.StatusOK, response.StatusCode)
		requireExpiring("http")
	}
	txn := func() error {
		_, err := kv.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{flotilla.OpPut("new", nil, &flotilla.PutOptions{TTL: time.Hour})}})
		return err
	}
	requireNewFormsFail := func() {
		require.ErrorIs(t, txn(), flotilla.ErrUnimplemented)
		_, err := kv.Add(t.Context(), "new", 1, &flotilla.AddOptions{TTL: time.Hour})
		require.Error(t, err) // the reason depends on whether the release has Add
		_, err = kv.Get(t.Context(), "new", nil)
		require.ErrorIs(t, err, flotilla.ErrKeyNotFound)
	}

	restart("", "--hold-upgrade")
	if u.status(t).Level >= machine.LevelKeyTTLs {
		t.Skip("the release supports TTLs in writes")
	}
	put("held")
	putOverHTTP()
	requireNewFormsFail()

	restart(before)
	put("rolled back")
	requireNewFormsFail()

	restart("")
	u.awaitUpgraded(t)
	u.must(t, "upgrade", "finalize")
	require.Eventually(t, func() bool { return txn() == nil }, time.Minute, 10*time.Millisecond)
	requireExpiring("new")
	put("rolled back") // these retries use the new request format, and must still match the original requests
	putOverHTTP()
}

// TestUpgradeNeverDropsATTLInAMixedCluster writes through each node while only the first one is upgraded.
func TestUpgradeNeverDropsATTLInAMixedCluster(t *testing.T) {
	t.Parallel()
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Flags: []string{"--data-shards", "1"}, Program: releasedProgram(t)})
	c.WaitReplicated(t, 0, 3, replicatedMax)
	stopReleased(t, c.Nodes[0])
	new(heldUpgrade).start(t, c.Nodes[0], "")
	c.Nodes[0].WaitReady(t)
	withTTL := &flotilla.PutOptions{TTL: time.Hour}
	for _, url := range c.APIURLs(0) {
		client, err := flotilla.New(flotilla.Config{URL: url, APIKey: c.Info.APIKey})
		require.NoError(t, err)
		t.Cleanup(func() { client.Close() })
		kv := client.Namespace(c.Info.Namespace).KV
		_, err = kv.Put(t.Context(), url, nil, withTTL)
		require.NoError(t, err)
		if _, err = kv.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{flotilla.OpPut(url, nil, withTTL)}}); !errors.Is(err, flotilla.ErrUnimplemented) {
			require.NoError(t, err)
		}
		got, err := kv.Get(t.Context(), url, nil)
		require.NoError(t, err)
		require.NotZero(t, got.Lease)
	}
}

// TestUpgradeKeepsKeyExpiryTimes first stores keys with a TTL, using the released version's server and CLI.
func TestUpgradeKeepsKeyExpiryTimes(t *testing.T) {
	t.Parallel()
	home, commands := process.NewHome(t), process.NewHome(t)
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

	u := &heldUpgrade{operate: func(args ...string) process.Result {
		return commands.Run(t, append(args, "--ops-url", node.Info.OpsURL, "--operator-token-file", filepath.Join(node.DataDir, "operator.token"))...)
	}}
	node.Stop(t)
	u.start(t, node, "", "--hold-upgrade")
	node.WaitReady(t)
	u.awaitUpgraded(t)
	u.must(t, "upgrade", "finalize")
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
