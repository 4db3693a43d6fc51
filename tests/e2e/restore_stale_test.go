package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestRestoredNamespaceRejectsOldFencingTokensAndReceipts(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("measuring a TTL requires the fake clock")
		}
		const ttl = 30 * time.Second
		dev, ctx, place := process.Dev(t), t.Context(), t.TempDir()
		original, restored := dev.Client(t).Namespace("default"), dev.Client(t).Namespace("copy")
		as := connect.WithInterceptors(process.Bearer(dev.Info.APIKey))
		leases := flotillav1connect.NewLeaseServiceClient(http.DefaultClient, dev.Info.APIURL, as)
		locks := flotillav1connect.NewLockServiceClient(http.DefaultClient, dev.Info.APIURL, as)
		groups := flotillav1connect.NewWorkGroupServiceClient(http.DefaultClient, dev.Info.APIURL, as)
		queues := flotillav1connect.NewQueueServiceClient(http.DefaultClient, dev.Info.APIURL, as)
		grant := func() int64 {
			return succeeds(leases.GrantLease(ctx, &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(ttl)}))(t).GetId()
		}
		renews := func(id int64) bool {
			kept := succeeds(leases.KeepAlive(ctx, &flotillav1.KeepAliveRequest{Namespace: "copy", Ids: []int64{id}}))(t)
			return kept.GetLeases()[0].GetTtl().GetSeconds() > 0
		}
		acquire := func(name string, lease int64) flotilla.Fence {
			claim := succeeds(locks.AcquireLock(ctx, &flotillav1.AcquireLockRequest{Name: name, Lease: lease, LineUp: true}))(t)
			return flotilla.Fence{Lock: name, Token: claim.GetToken()}
		}

		session, onlyLock := grant(), grant()
		planeOf(t, dev, dev, "dev/default", dev.Info.APIKey).put("leased", "", session)
		claims := []flotilla.Fence{acquire("a", session), acquire("a", session), acquire("b", onlyLock)}
		worker := succeeds(groups.JoinWorkGroup(ctx, &flotillav1.JoinWorkGroupRequest{Name: "g", Worker: "w", Lease: session, Partitions: 1}))(t).GetToken()
		partition := succeeds(groups.AwaitAssignment(ctx, &flotillav1.AwaitAssignmentRequest{Name: "g", Token: worker}))(t).GetPartitions()[0]
		succeeds(original.Queue("q").Send(ctx, []byte("in flight"), nil))(t)
		message := succeeds(queues.ReceiveMessages(ctx, &flotillav1.ReceiveMessagesRequest{Queue: "q", Visibility: durationpb.New(time.Hour)}))(t).GetMessages()[0]
		operate(t, dev, done, "backup create dev/default "+place)
		began := time.Now()
		operate(t, dev, done, "backup restore "+place+" dev/copy --from dev/default")
		require.True(t, renews(session))
		require.False(t, renews(onlyLock))

		for _, claim := range claims {
			_, err := locks.AwaitLock(ctx, &flotillav1.AwaitLockRequest{Namespace: "copy", Name: claim.Lock, Token: claim.Token})
			require.Equal(t, connect.CodeFailedPrecondition, connect.CodeOf(err))
			_, err = locks.ReleaseLock(ctx, &flotillav1.ReleaseLockRequest{Namespace: "copy", Name: claim.Lock, Token: claim.Token})
			require.Equal(t, connect.CodeFailedPrecondition, connect.CodeOf(err))
		}
		for _, fence := range append(claims, flotilla.Fence{Lock: "g/0", Token: partition.GetToken()}) {
			_, err := restored.KV.Put(ctx, "fenced", nil, &flotilla.PutOptions{Fence: &fence})
			require.ErrorIs(t, err, flotilla.ErrFencingTokenStale, fence.Lock)
		}
		ack := succeeds(queues.AckMessages(ctx, &flotillav1.AckMessagesRequest{Namespace: "copy", Queue: "q", Receipts: []string{message.GetReceipt()}}))(t)
		require.NotNil(t, ack.GetResults()[0].GetError())
		require.Len(t, succeeds(restored.Queue("q").TryReceive(ctx, nil))(t), 1)
		require.Len(t, succeeds(restored.WorkGroups.Get(ctx, "g"))(t).Workers[0].Partitions, 1)

		// Renewing the restored lease keeps its key alive. The restored locks must still expire one TTL after the restore.
		<-time.After(ttl / 2)
		require.True(t, renews(session))
		for _, name := range []string{"a", "b"} {
			require.NoError(t, succeeds(restored.Locks.Acquire(ctx, name, nil))(t).Release(ctx))
			require.WithinRange(t, time.Now(), began.Add(ttl), began.Add(ttl+ttl/3))
		}
		require.Empty(t, succeeds(restored.WorkGroups.Get(ctx, "g"))(t).Workers)
		require.Equal(t, session, succeeds(restored.KV.Get(ctx, "leased", nil))(t).Lease)
	})
}

func TestLeasedKeysSurviveASlowTenantRestore(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("measuring a TTL requires the fake clock")
		}
		const ttl = 5 * time.Second
		dev, target, ctx, place := process.Dev(t), process.Dev(t), t.Context(), t.TempDir()
		operate(t, dev, done, "namespace create large --tenant dev")
		client := dev.Client(t)
		for i := range 15 {
			succeeds(client.Namespace("large").KV.Put(ctx, fmt.Sprint("key-", i), make([]byte, 100_000), nil))(t)
		}
		succeeds(client.Namespace("default").KV.Put(ctx, "leased", nil, &flotilla.PutOptions{TTL: ttl}))(t)
		lease := succeeds(client.Namespace("default").Leases.Grant(ctx, ttl, nil))(t)
		succeeds(client.Namespace("default").KV.Put(ctx, "attached", nil, &flotilla.PutOptions{Lease: lease.ID}))(t)
		operate(t, dev, done, "backup create dev "+place)

		began := time.Now()
		operate(t, target, done, "backup restore "+place+" copy --from dev --rate 100KB/s")
		require.Greater(t, time.Since(began), 2*ttl)
		restored := planeOf(t, target, target, "copy/default", dev.Info.APIKey)
		require.NotContains(t, operate(t, target, done, "namespace list --tenant copy"), "asleep")
		<-time.After(ttl / 2)
		require.Len(t, restored.values(0), 2)
		<-time.After(2 * ttl)
		require.Empty(t, restored.values(0))
	})
}

func TestRestoreRejectsABackupOfADifferentTenantOrNamespace(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev, place := process.Dev(t), t.TempDir()
		operate(t, dev, done, "backup create dev "+place)
		require.Contains(t, operate(t, dev, usage, "backup restore "+place+" dev/copy --from acme/live"), "no backup of acme/live, only of dev/default")
		set := succeeds(filepath.Glob(filepath.Join(place, "dev.[0-9]*")))(t)[0]
		require.Contains(t, operate(t, dev, usage, "backup restore "+set+" copy --from acme --api-keys new"), "no backup of acme, only of dev")
	})
}

func TestRestoreNeverReusesAConfigVersionOrScheduleRunNumber(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev, ctx, place := process.Dev(t), t.Context(), t.TempDir()
		client := dev.Client(t)
		schedules := flotillav1connect.NewScheduleServiceClient(http.DefaultClient, dev.Info.APIURL, connect.WithInterceptors(process.Bearer(dev.Info.APIKey)))
		// The issue function runs the schedule "s", and publishes two config documents: "old", and a second document with the given name.
		// It returns the new version of "old", the schedule's run number, and the new version of the second document.
		issue := func(namespace, name string) []uint64 {
			ns := client.Namespace(namespace)
			succeeds(ns.Schedules.Run(ctx, "s"))(t)
			return []uint64{
				succeeds(ns.Configs.Publish(ctx, "old", fmt.Appendf(nil, "%q", name), nil))(t),
				succeeds(schedules.ListRuns(ctx, &flotillav1.ListRunsRequest{Namespace: namespace, Name: "s"}))(t).GetRuns()[0].GetNumber(),
				succeeds(ns.Configs.Publish(ctx, name, []byte("1"), nil))(t),
			}
		}
		ns := client.Namespace("default")
		succeeds(ns.Schedules.Put(ctx, flotilla.Schedule{Name: "s", Queue: "runs", Every: 24 * time.Hour, Paused: true, Overlap: flotilla.OverlapAllow}))(t)
		issue("default", "first")
		operate(t, dev, done, "backup create dev/default "+place)
		lost := issue("default", "new")

		for _, name := range []string{"copy", "second-copy"} {
			operate(t, dev, done, "backup restore "+place+" dev/"+name+" --from dev/default")
			ns = client.Namespace(name)
			issued := issue(name, "new")
			for i := range issued {
				require.Greater(t, issued[i], lost[i])
			}
			lost = issued

			var history []uint64
			for version, err := range ns.Configs.History(ctx, "old") {
				require.NoError(t, err)
				history = append(history, version.Version)
			}
			require.Equal(t, []uint64{issued[0], 1}, history)
			require.Contains(t, succeeds(ns.Configs.Diff(ctx, "old", 0, 0))(t), `-"first"`)
			require.Contains(t, succeeds(ns.Configs.Diff(ctx, "new", 0, 0))(t), "+1")
			require.Len(t, succeeds(ns.Schedules.Runs(ctx, "s"))(t), 2)
			require.True(t, succeeds(ns.Configs.Delete(ctx, "old"))(t))
			require.True(t, succeeds(ns.Schedules.Delete(ctx, "s"))(t))
		}

		// A restore advances the counters for config versions and schedule runs, so that no number is reused. Rewinding to the same
		// backup must not reset those counters.
		folders := succeeds(filepath.Glob(filepath.Join(place, "dev.default.*")))(t)
		operate(t, dev, done, "namespace delete --tenant dev default --yes")
		operate(t, dev, done, "backup restore "+folders[0]+" dev/default")
		operate(t, dev, done, "backup rewind dev/default "+folders[0])
		for i, number := range issue("default", "new") {
			require.Greater(t, number, lost[i])
		}
	})
}
