package e2e

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// pauseQueue pauses a group of the queue "q", or the whole queue if group is nil.
func (u *pushUser) pauseQueue(group *string) *flotillav1.QueuePause {
	u.t.Helper()
	req := &flotillav1.PauseQueueRequest{Namespace: u.namespace, Queue: "q", Group: group, Reason: "incident", By: "forged"}
	return succeeds(u.PauseQueue(u.t.Context(), req))(u.t).GetPause()
}

func (u *pushUser) unpauseQueue(group *string) {
	u.t.Helper()
	req := &flotillav1.UnpauseQueueRequest{Namespace: u.namespace, Queue: "q", Group: group}
	require.True(u.t, succeeds(u.UnpauseQueue(u.t.Context(), req))(u.t).GetWasPaused())
}

func TestPauseNamesTheAPIKeyAndShowsInTheMetrics(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		key := succeeds(tenantService(dev, dev.Info.APIKey).CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{Description: "on call"}))(t)
		u := newPushUser(t, dev.Info.APIURL, key.GetSecret(), "")
		require.Equal(t, "key:dev/"+key.GetApiKey().GetId()+" (on call)", u.pauseQueue(nil).GetBy())
		u.pauseQueue(new("a"))
		u.pauseQueue(new("b"))
		metrics := curlOf(dev).do(t, http.MethodGet, "/v1/metrics?queue=q", "").ok(t).body
		require.Regexp(t, `(?m)^flotilla_queue_paused\{.*\} 1$`, metrics)
		require.Regexp(t, `(?m)^flotilla_queue_paused_groups\{.*\} 2$`, metrics)
		require.Regexp(t, `(?m)^flotilla_queue_at_limit\{.*\} 0$`, metrics)
	})
}

func TestPauseHoldsForWaitingReceivesAndPushTargets(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		r, u := newPushReceiver(t, nil), newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		for _, group := range []*string{nil, new("")} {
			received := make(chan []*flotillav1.Message, 1)
			go func() {
				response, _ := u.ReceiveMessages(t.Context(), &flotillav1.ReceiveMessagesRequest{Queue: "q", Wait: durationpb.New(time.Minute)})
				received <- response.GetMessages()
			}()
			r.quiet(t) // the receive is parked meanwhile
			u.pauseQueue(group)
			u.send("received")
			require.False(t, succeeds(u.AwaitMessages(t.Context(), &flotillav1.AwaitMessagesRequest{Queue: "q", Wait: durationpb.New(3 * time.Second)}))(t).GetReady())
			require.Empty(t, received)
			u.unpauseQueue(group)
			messages := <-received
			require.Len(t, messages, 1)
			succeeds(u.AckMessages(t.Context(), &flotillav1.AckMessagesRequest{Queue: "q", Receipts: []string{messages[0].GetReceipt()}}))(t)

			u.pauseQueue(group)
			u.set(&flotillav1.PushSettings{Url: r.url})
			u.send("pushed")
			require.NoError(t, u.resume()) // resuming the target does not end the queue's pause
			r.quiet(t)
			u.unpauseQueue(group)
			require.Equal(t, "pushed", r.next(t).Body)
			u.drained()
			succeeds(u.DeletePushTarget(t.Context(), &flotillav1.DeletePushTargetRequest{Queue: "q"}))(t)
		}
	})
}

// holdQueue pauses the queue "q" and its empty group, limits that group, and sends it two messages. It returns the group.
func (u *pushUser) holdQueue() *flotillav1.QueueGroup {
	u.t.Helper()
	ctx := u.t.Context()
	settings := &flotillav1.QueueSettings{Retention: durationpb.New(time.Minute), Visibility: durationpb.New(time.Hour)}
	succeeds(u.SetQueue(ctx, &flotillav1.SetQueueRequest{Namespace: u.namespace, Queue: "q", Settings: settings}))(u.t)
	u.pauseQueue(nil)
	u.pauseQueue(new(""))
	succeeds(u.SetGroupLimits(ctx, &flotillav1.SetGroupLimitsRequest{Namespace: u.namespace, Queue: "q", InFlightMax: new(uint32(1))}))(u.t)
	u.send("a", "b")
	return u.onlyGroup()
}

func (u *pushUser) onlyGroup() *flotillav1.QueueGroup {
	u.t.Helper()
	groups := succeeds(u.ListGroups(u.t.Context(), &flotillav1.ListGroupsRequest{Namespace: u.namespace, Queue: "q"}))(u.t).GetGroups()
	require.Len(u.t, groups, 1)
	return groups[0]
}

// requireHeld requires that the queue is as holdQueue left it. It then ends both pauses.
func (u *pushUser) requireHeld(want *flotillav1.QueueGroup) {
	u.t.Helper()
	got := u.onlyGroup()
	require.True(u.t, proto.Equal(want, got), "expected %v, got %v", want, got)
	receive := &flotillav1.ReceiveMessagesRequest{Namespace: u.namespace, Queue: "q", Limit: 10}
	for _, group := range []*string{new(""), nil} {
		require.Empty(u.t, succeeds(u.ReceiveMessages(u.t.Context(), receive))(u.t).GetMessages())
		u.unpauseQueue(group)
	}
	require.Len(u.t, succeeds(u.ReceiveMessages(u.t.Context(), receive))(u.t).GetMessages(), 1)
}

func TestPausesAndGroupLimitsSurviveMovesAndBackups(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t, "--data-shards", "2")
		u := newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "")
		group := u.holdQueue()
		for _, shard := range []string{"3", "2"} {
			operate(t, dev, done, "placement move-namespace dev/default --wait "+shard)
		}
		if fakeclock.Active() {
			<-time.After(2 * time.Minute) // longer than the retention period
		}
		operate(t, dev, done, "backup create dev/default backups")
		operate(t, dev, done, "backup restore backups dev/restored --from dev/default")
		u.requireHeld(group)
		newPushUser(t, dev.Info.APIURL, dev.Info.APIKey, "restored").requireHeld(group)
	})
}
