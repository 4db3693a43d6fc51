package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	triggerRevoked  = flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_CREDENTIAL_REVOKED
	triggerRestored = flotillav1.TriggerPauseReason_TRIGGER_PAUSE_REASON_RESTORED
)

// triggerUser manages triggers for a test. Each trigger is named after its queue, and watches the prefix "k/".
type triggerUser struct {
	*flotilla.Namespace
	t *testing.T
}

func newTriggerUser(t *testing.T, node *process.Process, key, namespace string) triggerUser {
	t.Helper()
	return triggerUser{clientOf(t, node, key).Namespace(namespace), t}
}

func (u triggerUser) set(name string) error {
	_, err := u.Triggers.Set(u.t.Context(), name, flotilla.TriggerSettings{Prefix: "k/", Queue: name, IncludeValues: true}, nil)
	return err
}

func (u triggerUser) get(name string) *flotilla.Trigger {
	u.t.Helper()
	return succeeds(u.Triggers.Get(u.t.Context(), name))(u.t)
}

func (u triggerUser) put(key, value string) uint64 {
	u.t.Helper()
	return succeeds(u.KV.Put(u.t.Context(), key, []byte(value), nil))(u.t).Revision
}

func (u triggerUser) await(name string, holds func(*flotilla.Trigger) bool) {
	u.t.Helper()
	require.Eventually(u.t, func() bool {
		found, err := u.Triggers.Get(u.t.Context(), name)
		return err == nil && holds(found)
	}, time.Minute, 100*time.Millisecond)
}

func caughtUp(t *flotilla.Trigger) bool { return t.LagRevisions == 0 }

// next receives and acknowledges a trigger's next message, and returns the key change that it describes.
func (u triggerUser) next(name string) *flotilla.KeyChange {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(u.t.Context(), time.Minute)
	defer cancel()
	m := succeeds(u.Queue(name).Receive(ctx, nil))(u.t)[0]
	require.NoError(u.t, m.Ack(ctx))
	return succeeds(flotilla.ParseKeyChange(m.Body))(u.t)
}

// requireHeld checks that a trigger is paused for the given reason, and delivers a new change only after it is resumed. It returns the
// number of messages that arrived before that change.
func (u triggerUser) requireHeld(name string, reason flotillav1.TriggerPauseReason) (earlier int) {
	u.t.Helper()
	u.await(name, func(t *flotilla.Trigger) bool { return t.PauseReason == reason })
	revision := u.put("k/held", "")
	u.await(name, func(t *flotilla.Trigger) bool { return t.Lag > 2*time.Second })
	require.Empty(u.t, succeeds(u.Queue(name).Peek(u.t.Context(), 1))(u.t))
	require.NoError(u.t, u.Triggers.Resume(u.t.Context(), name))
	for u.next(name).Revision != revision {
		earlier++
	}
	return earlier
}

func TestTriggersEnqueueKeyChangesMadeOverAnyProtocol(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev, r := process.Dev(t), newPushReceiver(t, nil)
		ctx, u := t.Context(), newTriggerUser(t, dev, dev.Info.APIKey, "default")
		u.put("k/earlier", "")
		operate(t, dev, done, "trigger set all k/ all --include-values")
		operate(t, dev, done, "trigger set expiry k/ q --kinds expire")
		operate(t, dev, done, "push set q "+r.url)
		operate(t, dev, usage, "trigger set wrong k/ q --kinds gap")

		long := "k/" + strings.Repeat("\xff", 4000)
		for key, value := range map[string]string{"k/a b": "\"\\\n\x00é", long: "\xfe", "k/empty": "", "k/largest": strings.Repeat("\x00", 16<<10)} {
			revision := u.put(key, value)
			require.Equal(t, &flotilla.KeyChange{Trigger: "all", Kind: flotilla.ChangePut, Key: key, Revision: revision, Value: []byte(value)}, u.next("all"))
		}
		u.put("k/large", strings.Repeat("x", 16<<10+1))
		require.True(t, u.next("all").ValueOmitted)
		planeOf(t, dev, dev, "dev/default", dev.Info.APIKey).put("k/etcd", "", 0)
		require.Equal(t, "k/etcd", u.next("all").Key)
		succeeds(u.KV.Delete(ctx, long, nil))(t)
		require.Equal(t, flotilla.ChangeDelete, u.next("all").Kind)

		revision := succeeds(u.KV.Put(ctx, "k/cart", []byte("last"), &flotilla.PutOptions{TTL: time.Second}))(t).Revision
		u.next("all")
		require.Equal(t, &flotilla.KeyChange{Trigger: "all", Kind: flotilla.ChangeExpire, Key: "k/cart", Revision: revision + 1, Value: []byte("last")}, u.next("all"))
		require.JSONEq(t, fmt.Sprintf(`{"trigger":"expiry","kind":"expire","key":"k/cart","revision":"%d"}`, revision+1), r.next(t).Body)

		require.Regexp(t, `expiry +k/ +q +active +0s +1\n`, operate(t, dev, done, "trigger list"))
		require.Contains(t, operate(t, dev, done, "trigger get expiry -o json"), `"prefix":"k/","queue":"q","kinds":["expire"]`)
		operate(t, dev, done, "trigger delete expiry")
		operate(t, dev, notFound, "trigger get expiry")
		require.Contains(t, operate(t, dev, done, "audit list"), "TriggerService.DeleteTrigger")
	})
}

func TestTriggersWaitWhileTheirQueueIsFull(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		operate(t, dev, done, "tenant set-limits dev --limit keys_max=200 --limit triggers_max=2")
		ctx, u := t.Context(), newTriggerUser(t, dev, dev.Info.APIKey, "default")
		require.NoError(t, errors.Join(u.Queue("small").Set(ctx, flotilla.QueueSettings{MessagesMax: 1}), u.set("small"), u.set("large"), u.set("large")))
		require.ErrorContains(t, u.set("third"), "triggers_max")
		first := u.put("k/a", "")
		u.put("k/a", "")
		u.put("k/a", "")
		last := u.put("k/a", "")
		u.await("large", caughtUp)
		require.Equal(t, flotilla.TriggerQueueFull, u.get("small").State)
		metrics := curlOf(dev).get(t, "/v1/metrics").ok(t).body
		require.Contains(t, metrics, `flotilla_trigger_lag_revisions{tenant="dev",ns="default",trigger="small"} 3`)
		require.Contains(t, metrics, `flotilla_tenant_quota_used{tenant="dev",limit="triggers_max"} 2`)
		scraper := curlOf(dev)
		scraper.key = strings.TrimSpace(dev.Home.Run(t, "key", "create", "--allow", "metrics").Stdout)
		require.Contains(t, scraper.get(t, "/v1/metrics").ok(t).body, `flotilla_trigger_lag_revisions{tenant="dev",ns="default",trigger="small"} 3`)
		require.Contains(t, dev.Home.Run(t, "namespace", "sleep", "dev/default").Stderr, "still have changes to send")

		require.NoError(t, errors.Join(u.KV.Compact(ctx, last-1), u.KV.Compact(ctx, last)))
		require.Equal(t, first, u.next("small").Revision)
		for revision := first + 1; revision <= last; revision++ {
			require.Equal(t, &flotilla.KeyChange{Trigger: "small", Kind: flotilla.ChangePut, Key: "k/a", Revision: revision, Value: []byte{}}, u.next("small"))
		}

		// Putting an idle namespace to sleep must keep the revision history that a paused trigger still needs.
		operate(t, dev, done, "trigger pause small")
		held := u.put("k/a", "")
		u.put("other", "")
		operate(t, dev, done, "namespace sleep dev/default")
		operate(t, dev, done, "trigger resume small")
		change := u.next("small")
		require.Equal(t, []any{flotilla.ChangePut, held}, []any{change.Kind, change.Revision})

		for range 200 {
			u.put("k/a", "")
		}
		u.await("large", func(t *flotilla.Trigger) bool { return t.State == flotilla.TriggerNamespaceFull })
		for i := range 20 {
			u.put(fmt.Sprint("new/", i), "")
		}
		require.NoError(t, succeeds(u.Locks.Acquire(ctx, "lock", nil))(t).Release(ctx))
		for range 3 { // the trigger with the short queue must keep delivering
			u.next("small")
		}
		succeeds(u.Queue("large").Purge(ctx))(t)
		u.await("large", func(t *flotilla.Trigger) bool { return t.Sent == 205 })
	})
}

func TestTriggerIsPausedAfterARestoreOrWhenItsAPIKeyIsRevoked(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		ctx, u, tenant := t.Context(), newTriggerUser(t, dev, dev.Info.APIKey, "default"), tenantService(dev, dev.Info.APIKey)
		with := func(actions tenancy.Action, limits *flotillav1.APIKeyLimits) (triggerUser, string) {
			key := succeeds(tenant.CreateAPIKey(ctx, &flotillav1.CreateAPIKeyRequest{Permissions: tenancy.Permissions{{Actions: actions}}.Proto(), Limits: limits}))(t)
			return newTriggerUser(t, dev, key.GetSecret(), "default"), key.GetApiKey().GetId()
		}
		const both = tenancy.ActionWatch | tenancy.ActionQueueSend
		owner, id := with(both, nil)
		require.NoError(t, owner.set("q"))
		sender, _ := with(tenancy.ActionQueueSend, nil)
		limited, _ := with(both, &flotillav1.APIKeyLimits{RequestsPerSecond: new(uint64(100))})
		for _, other := range []triggerUser{sender, limited} {
			require.ErrorIs(t, other.set("q"), flotilla.ErrPermissionDenied)
			require.ErrorIs(t, other.Triggers.Resume(ctx, "q"), flotilla.ErrPermissionDenied)
		}
		_, err := sender.Triggers.Get(ctx, "q")
		require.ErrorIs(t, err, flotilla.ErrPermissionDenied)

		successor := succeeds(tenant.RotateAPIKey(ctx, &flotillav1.RotateAPIKeyRequest{Id: id}))(t).GetApiKey().GetId()
		succeeds(tenant.RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: id}))(t)
		require.Equal(t, u.put("k/rotated", ""), u.next("q").Revision)
		succeeds(tenant.RevokeAPIKey(ctx, &flotillav1.RevokeAPIKeyRequest{Id: successor}))(t)
		require.Zero(t, u.requireHeld("q", triggerRevoked))

		operate(t, dev, done, "backup create dev/default backups")
		for _, step := range [][2]string{
			{"fork", "backup fork dev/default dev/fork"},
			{"restored", "backup restore backups dev/restored --from dev/default"},
			{"default", fmt.Sprint("backup rewind dev/default --revision ", u.put("other", ""))},
		} {
			require.Contains(t, operate(t, dev, done, step[1]), "warning: triggers are paused")
			earlier := newTriggerUser(t, dev, dev.Info.APIKey, step[0]).requireHeld("q", triggerRestored)
			require.Equal(t, step[0] == "default", earlier > 0, "only a rewind writes the keys again")
		}
	})
}

func TestTriggersCountTowardTheByteRateLimitAndTenantUsage(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		operate(t, dev, done, "tenant set-limits dev --limit bytes_per_second=100000")
		u := newTriggerUser(t, dev, dev.Info.APIKey, "default")
		require.NoError(t, u.set("q"))
		began := time.Now()
		for range 21 {
			u.put("k/a", strings.Repeat("x", 10_000))
		}
		u.await("q", caughtUp)
		require.Greater(t, time.Since(began), 4*time.Second, "triggers get half of the byte rate")
		require.Eventually(t, func() bool {
			used, err := tenantService(dev, dev.Info.APIKey).GetUsage(t.Context(), &flotillav1.GetUsageRequest{})
			return err == nil && used.GetTotal().GetMessages() == 21
		}, 2*time.Minute, time.Second)
	})
}

// TestTriggersEnqueueEachKeyChangeOnceDespiteFaults writes 2,000 changes per second around the start of each fault.
func TestTriggersEnqueueEachKeyChangeOnceDespiteFaults(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "2")
		c.WaitReplicated(t, 0, 3, time.Minute)
		ctx, u := t.Context(), triggerUser{c.Client(t, 0).Namespace("default"), t}
		run := func(args ...string) {
			result := c.Operate(t, 0, args...)
			require.Zero(t, result.Code, result.Stderr)
		}
		moveTo := func(shard string) { run("placement", "move-namespace", c.Info.Tenant+"/default", shard, "--wait") }
		killLeader := func(shard uint64) {
			leader := c.Nodes[c.WaitLeader(t, shard, time.Minute)]
			leader.Kill(t)
			leader.Start(t)
			c.WaitCaughtUp(t, shard, time.Minute)
		}
		moveTo("3")
		require.NoError(t, errors.Join(u.Queue("q").Set(ctx, flotilla.QueueSettings{FIFO: true}), u.set("q")))

		const keys, writesPerFault = 20, 100
		var txn flotilla.Txn
		for i := range keys {
			txn.Then = append(txn.Then, flotilla.OpPut(fmt.Sprint("k/", i), nil, nil))
		}
		var written []uint64
		for _, fault := range []func(){
			func() { killLeader(3) },
			func() { run("backup", "create", c.Info.Tenant+"/default", t.TempDir()) },
			func() { moveTo("2") },
			func() { killLeader(2) },
		} {
			var writers errgroup.Group
			revisions, underWay := make([]uint64, writesPerFault), make(chan struct{})
			for i := range revisions {
				writers.Go(func() error {
					<-time.After(time.Duration(i) * keys * time.Second / 2000)
					ctx, cancel := context.WithTimeout(ctx, time.Minute)
					defer cancel()
					result, err := u.KV.Txn(ctx, txn)
					if err == nil {
						revisions[i] = result.Revision
					}
					if i == writesPerFault/4 {
						close(underWay)
					}
					return err
				})
			}
			<-underWay
			fault()
			require.NoError(t, writers.Wait())
			written = append(written, revisions...)
		}
		u.await("q", caughtUp)
		slices.Sort(written)

		queues := bearerClient(flotillav1connect.NewQueueServiceClient, c.Info.APIURL, c.Info.APIKey)
		received := make(map[string][]uint64)
		for {
			ack := &flotillav1.AckMessagesRequest{Queue: "q"}
			for _, m := range succeeds(queues.ReceiveMessages(ctx, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 100, Runs: true}))(t).GetMessages() {
				change := succeeds(flotilla.ParseKeyChange(m.GetBody()))(t)
				require.Equal(t, change.Key, m.GetGroup())
				received[change.Key], ack.Receipts = append(received[change.Key], change.Revision), append(ack.Receipts, m.GetReceipt())
			}
			if len(ack.GetReceipts()) == 0 {
				break
			}
			succeeds(queues.AckMessages(ctx, ack))(t)
		}
		require.Len(t, received, keys)
		for key, revisions := range received {
			require.Equal(t, written, revisions, key)
		}
	})
}
