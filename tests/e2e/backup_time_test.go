package e2e

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestPointInTimeRestore restores to a time between a full and an incremental backup, and also to a given revision. Keys are restored to
// exactly that point. All other state comes from the preceding backup.
func TestPointInTimeRestore(t *testing.T) {
	t.Parallel()
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 1, Flags: []string{"--data-shards", "1"}, Faults: true})
	run, ctx := operatorOf(t, c, 0), t.Context()
	live := c.Client(t, 0).Namespace("default")
	type backup struct {
		madeBackup
		Time time.Time `json:"time"`
		Base string    `json:"base"`
	}
	create := func(args string) (made backup) {
		t.Helper()
		result := run("backup create test/default " + args + " -o json")
		require.Equal(t, done, result.Code, result.Stderr)
		require.NoError(t, json.Unmarshal([]byte(result.Stdout), &made))
		return made
	}
	put := func(key, value string, lease int64) uint64 {
		t.Helper()
		written, err := live.KV.Put(ctx, key, []byte(value), &flotilla.PutOptions{Lease: lease})
		require.NoError(t, err)
		return written.Revision
	}
	// later is a helper that sets the node's clock ahead by the given number of minutes.
	later := func(minutes int64) {
		t.Helper()
		c.SetFaults(t, 0, process.Faults{ClockStepSeconds: 60 * minutes})
		ahead := time.Now().Add(time.Duration(minutes) * time.Minute).Add(-time.Second)
		require.Eventually(t, func() bool { return create("probes").Time.After(ahead) }, time.Minute, 10*time.Millisecond)
	}

	kept, err := live.Leases.Grant(ctx, 2*time.Hour, nil)
	require.NoError(t, err)
	for i := range 50 {
		put(fmt.Sprint("still/", i), "the same", 0)
	}
	put("a", "first", 0)
	put("b", "first", 0)
	_, err = live.Queue("mails").Send(ctx, []byte("hello"), nil)
	require.NoError(t, err)
	first := create("backups")
	later(1)
	ended, err := live.Leases.Grant(ctx, 2*time.Hour, nil)
	require.NoError(t, err)
	put("leased", "by one that the backup has", kept.ID)
	put("lost", "by one that it has not", ended.ID)
	put("new", "good", 0)
	good := put("a", "good", 0)
	at := time.Now().Add(90 * time.Second).UTC().Format(time.RFC3339)
	later(2)
	put("a", "bad", 0)
	put("late", "bad", 0)
	_, err = live.KV.Delete(ctx, "b", nil)
	require.NoError(t, err)
	mails, err := live.Queue("mails").Receive(ctx, nil)
	require.NoError(t, err)
	require.NoError(t, mails[0].Ack(ctx))
	second := create("backups --incremental")
	require.NotEmpty(t, second.Base)
	require.Contains(t, first.Path, second.Base)
	require.Equal(t, done, c.Home.Run(t, "backup", "verify", "backups").Code)

	values := func(namespace string) map[string]string {
		t.Helper()
		keys := make(map[string]string)
		for kv, err := range c.Client(t, 0).Namespace(namespace).KV.Range(ctx, flotilla.Prefix(""), nil) {
			require.NoError(t, err)
			keys[kv.Key] = string(kv.Value)
		}
		require.Equal(t, "the same", keys["still/49"])
		for i := range 50 {
			delete(keys, fmt.Sprint("still/", i))
		}
		return keys
	}
	then := map[string]string{"a": "good", "b": "first", "new": "good", "leased": "by one that the backup has"}
	for _, tt := range []struct {
		name, args string
		want       map[string]string
		mails      int
	}{
		{"newest", "backup restore backups test/newest", map[string]string{
			"a": "bad", "late": "bad", "new": "good", "leased": "by one that the backup has", "lost": "by one that it has not",
		}, 0},
		{"then", "backup restore backups test/then --at " + at, then, 1},
		{"forked", fmt.Sprint("backup fork test/default test/forked --revision ", good), map[string]string{
			"a": "good", "b": "first", "new": "good", "leased": "by one that the backup has", "lost": "by one that it has not",
		}, 0},
		{"now", "backup fork test/default test/now", values("default"), 0},
	} {
		result := run(tt.args)
		require.Equal(t, done, result.Code, "%s: %s", tt.args, result.Stderr)
		require.Equal(t, tt.want, values(tt.name), tt.args)
		mails, err := c.Client(t, 0).Namespace(tt.name).Queue("mails").TryReceive(ctx, nil)
		require.NoError(t, err)
		require.Len(t, mails, tt.mails, tt.args)
	}
	for args, want := range map[string]string{
		"backup restore backups test/other --at 2020-01-01":                     "the oldest backup, test.default.",
		"backup restore backups test/other --at 2100-01-01":                     "restore it, or take a new backup",
		"backup restore backups test/other --at yesterday":                      "invalid time",
		"backup fork test/default test/other --revision 99999":                  "so revision 99999 does not exist yet",
		"backup fork test/default test/other --at 2020-01-01":                   "test/default has no history for 2020-01-01T00:00:00Z: its history starts at 20",
		"backup rewind test/default --at 2100-01-01 --yes":                      "is in the future",
		"backup rewind test/default backups --at 2100-01-01 --or-earlier --yes": "is in the future",
		"backup fork test/default test/default":                                 "needs a different name",
		"backup fork test/default test/forked":                                  "restore under another name, or delete it first",
		"backup fork test/nothing test/other":                                   "namespace",
	} {
		result := run(args)
		require.NotZero(t, result.Code, args)
		require.Contains(t, result.Stderr, want, args)
	}
	require.NotContains(t, run("namespace list --tenant test").Stdout, "other")
}
