package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// compact compacts the whole history, and returns the compact revision.
func (u triggerUser) compact() uint64 {
	u.t.Helper()
	revision := u.put("other", "")
	require.NoError(u.t, u.KV.Compact(u.t.Context(), revision))
	return revision
}

// requireNext requires the next messages, each given as "kind key=value". A queue does not order the messages of different keys.
func (u triggerUser) requireNext(name string, want ...string) {
	u.t.Helper()
	var got []string
	for range want {
		c := u.next(name)
		got = append(got, fmt.Sprintf("%s %s=%s", c.Kind, c.Key, c.Value))
	}
	require.ElementsMatch(u.t, want, got)
}

func saved(changes uint64) func(*flotilla.Trigger) bool {
	return func(t *flotilla.Trigger) bool { return t.BacklogChanges == changes }
}

func TestUnsentChangesSurviveCompactionAndCopies(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t, "--data-shards", "2")
		ctx, u := t.Context(), newTriggerUser(t, dev, dev.Info.APIKey, "default")
		u.put("k/old", "0")
		operate(t, dev, done, "trigger set q k/ q --include-values --paused")
		operate(t, dev, done, "backup create dev/default backups")
		u.put("k/a", "1")
		u.put("k/a", "2")
		succeeds(u.KV.Delete(ctx, "k/old", nil))(t)
		u.compact()
		u.await("q", saved(3))
		u.put("k/b", "3")

		operate(t, dev, done, "placement move-namespace dev/default 3 --wait")
		operate(t, dev, done, "backup create dev/default backups")
		operate(t, dev, done, "backup fork dev/default dev/fork")
		operate(t, dev, done, "backup restore backups dev/restored --from dev/default")
		operate(t, dev, done, fmt.Sprint("backup rewind dev/default --revision ", u.put("other", "")))
		dev.Stop(t)
		dev.Start(t)
		for _, namespace := range []string{"fork", "restored", "default"} {
			u := newTriggerUser(t, dev, dev.Info.APIKey, namespace)
			require.NoError(t, u.Triggers.Resume(ctx, "q"))
			u.requireNext("q", "put k/a=1", "put k/a=2", "delete k/old=0", "put k/b=3")
			u.await("q", func(t *flotilla.Trigger) bool { return t.Lag == 0 })
			require.Zero(t, u.get("q").Gaps+u.get("q").BacklogBytes, namespace)
		}
	})
}

func TestNewTriggerSettingsApplyOnlyToLaterChanges(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		ctx, u := t.Context(), newTriggerUser(t, dev, dev.Info.APIKey, "default")
		operate(t, dev, done, "queue set q --fifo")
		operate(t, dev, done, "trigger set q k/ q --paused")
		const count = 1000 // more than one request saves
		for i := range count / 100 {
			var txn flotilla.Txn
			for j := range 100 {
				txn.Then = append(txn.Then, flotilla.OpPut(fmt.Sprint("k/", 100*i+j), nil, nil))
			}
			succeeds(u.KV.Txn(ctx, txn))(t)
		}
		u.put("new/early", "")

		narrow := strings.TrimSpace(dev.Home.Run(t, "key", "create", "--allow", "watch:default:new/", "--allow", "queue-send").Stdout)
		takeOver := func() error {
			_, err := newTriggerUser(t, dev, narrow, "default").Triggers.Set(ctx, "q", flotilla.TriggerSettings{Prefix: "new/", Queue: "q"}, nil)
			return err
		}
		require.ErrorIs(t, takeOver(), flotilla.ErrPermissionDenied)
		operate(t, dev, done, "trigger set q new/ q")
		u.put("k/late", "")
		u.put("new/late", "")
		u.await("q", saved(count))
		require.ErrorIs(t, takeOver(), flotilla.ErrPermissionDenied)

		operate(t, dev, done, "trigger resume q")
		u.await("q", func(t *flotilla.Trigger) bool { return t.Lag == 0 })
		require.EqualValues(t, count+1, u.get("q").Sent)
		u.requireNext("q", "put k/0=")
		require.NoError(t, takeOver())
	})
}

func TestTriggerThatOverflowsFailsUntilTheGapIsAccepted(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		operate(t, dev, done, "tenant set-limits dev --limit stored_bytes_max=100000")
		ctx, u := t.Context(), newTriggerUser(t, dev, dev.Info.APIKey, "default")
		require.NoError(t, errors.Join(u.Queue("q").Set(ctx, flotilla.QueueSettings{MessagesMax: 1}), u.set("q")))
		operate(t, dev, done, "trigger set small s/ small --paused")
		var revisions []uint64
		for range 10 {
			revisions = append(revisions, u.put("k/a", strings.Repeat("x", 9000)))
		}
		u.put("s/a", "")
		u.await("q", func(t *flotilla.Trigger) bool { return t.Sent == 1 })
		compacted := u.compact()
		u.await("q", func(t *flotilla.Trigger) bool { return t.State == flotilla.TriggerOverflowed })
		require.EqualValues(t, 5, u.get("q").BacklogChanges)
		u.await("small", saved(1))
		later := u.put("k/later", "")

		require.Contains(t, operate(t, dev, done, "trigger list"), "overflowed")
		require.Contains(t, curlOf(dev).get(t, "/v1/metrics").ok(t).body, `flotilla_trigger_overflowed{tenant="dev",ns="default",trigger="q"} 1`)
		require.Contains(t, operate(t, dev, done, "trigger set q k/ q"), "still overflowed")
		require.ErrorContains(t, u.Triggers.Resume(ctx, "q"), "--accept-gap")
		for _, revision := range revisions[:6] {
			require.Equal(t, revision, u.next("q").Revision)
		}
		u.await("q", func(t *flotilla.Trigger) bool { return t.Lag > 30*time.Second })
		require.EqualValues(t, 6, u.get("q").Sent)

		operate(t, dev, done, "trigger resume q --accept-gap")
		require.Equal(t, &flotilla.KeyChange{Trigger: "q", Kind: flotilla.ChangeGap, Key: "k/", Revision: revisions[6], LastRevision: compacted - 1}, u.next("q"))
		require.Equal(t, later, u.next("q").Revision)
	})
}

func TestDeploymentKeepsATriggerRunning(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		ctx, u, tenant := t.Context(), newTriggerUser(t, dev, dev.Info.APIKey, "default"), tenantService(dev, dev.Info.APIKey)
		deploy := func() (triggerUser, string) {
			key := succeeds(tenant.CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{
				Permissions: tenancy.Permissions{{Actions: tenancy.ActionWatch | tenancy.ActionQueueSend}}.Proto(),
			}))(t)
			owner := newTriggerUser(t, dev, key.GetSecret(), "default")
			require.NoError(t, owner.set("q"))
			return owner, key.GetApiKey().GetId()
		}
		revoke := func(id string) {
			succeeds(tenant.RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: id}))(t)
			u.put("k/revoked", "")
			u.await("q", func(t *flotilla.Trigger) bool { return t.PauseReason == triggerRevoked && t.Lag > 2*time.Second })
		}
		_, id := deploy()
		revoke(id)
		operate(t, dev, done, "backup fork dev/default dev/fork")
		owner, id := deploy()
		u.requireNext("q", "put k/revoked=")

		fork := newTriggerUser(t, dev, dev.Info.APIKey, "fork")
		require.NoError(t, fork.set("q"))
		require.Equal(t, triggerRestored, fork.get("q").PauseReason)

		operate(t, dev, done, "key update "+id+" --limit requests_per_second=50")
		require.Eventually(t, func() bool { return owner.set("another") != nil }, time.Minute, time.Second)
		require.NoError(t, owner.set("q"))
		u.put("k/limited", "")
		u.requireNext("q", "put k/limited=")

		revoke(id)
		require.NoError(t, u.Triggers.Pause(ctx, "q"))
		deploy()
		require.Equal(t, flotilla.TriggerPaused, u.get("q").State)
	})
}
