package gateway_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func onQueues(prefix string, actions ...flotillav1.Action) *flotillav1.Permission {
	return &flotillav1.Permission{Actions: actions, Prefix: []byte(prefix)}
}

func TestSenderAttributeCannotBeForged(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	ctx, queues := t.Context(), s.queues()
	forged := map[string]string{"aws.sender": "somebody else"}
	send := &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{Attributes: forged}}}
	_, err := queues.SendMessages(ctx, send)
	require.NoError(t, err)
	_, err = s.kv().Txn(ctx, &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{
		{Operation: &flotillav1.TxnOperation_SendMessages{SendMessages: send}},
		{Operation: &flotillav1.TxnOperation_PutSchedule{PutSchedule: &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
			Name: "daily", Queue: "q", Attributes: forged, When: &flotillav1.Schedule_Every{Every: durationpb.New(24 * time.Hour)},
		}}}},
	}})
	require.NoError(t, err)
	status, _ := s.ask(http.MethodPost, "/flotilla.v1.ScheduleService/RunSchedule", `{"name":"daily"}`, "Content-Type", "application/json")
	require.Equal(t, http.StatusOK, status)

	peeked, err := queues.PeekMessages(ctx, &flotillav1.PeekMessagesRequest{Queue: "q"})
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(peeked.GetMessages()), 3)
	for _, m := range peeked.GetMessages() {
		require.Regexp(t, `^FLKA[A-Z2-7]{16}$`, m.GetAttributes()["aws.sender"])
	}
}

func TestDeadLetterCountRequiresPermissionOnTheDeadLetterQueue(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.makeQueues("default", 1)
	own := onQueues("mine", flotillav1.Action_ACTION_QUEUE_SEND, flotillav1.Action_ACTION_QUEUE_RECEIVE)
	_, err := s.queues().SetQueue(t.Context(), &flotillav1.SetQueueRequest{Queue: "mine", Settings: &flotillav1.QueueSettings{DeadLetterQueue: "q0000"}})
	require.NoError(t, err)
	for action, want := range map[flotillav1.Action]int{
		flotillav1.Action_ACTION_QUEUE_SEND: 0, flotillav1.Action_ACTION_QUEUE_RECEIVE: 1, flotillav1.Action_ACTION_INSPECT: 1,
	} {
		s.key = s.newKey(own, onQueues("q", action))
		got, err := s.queues().GetQueue(t.Context(), &flotillav1.GetQueueRequest{Queue: "mine"})
		require.NoError(t, err)
		require.EqualValues(t, want, got.GetQueue().GetDead(), action)
		listed, err := s.queues().ListQueues(t.Context(), &flotillav1.ListQueuesRequest{Prefix: "mine"})
		require.NoError(t, err)
		require.EqualValues(t, want, listed.GetQueues()[0].GetDead(), action)
		require.Equal(t, want, s.scrape("?queue=mine").count("queue_dead_letters"), action)
	}
}

func TestInspectPermissionAllowsReadingQueueMetrics(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.makeQueues("default", 11)
	s.key = s.newKey(onQueues("q000", flotillav1.Action_ACTION_INSPECT))
	for _, query := range []string{"", "?namespace=default", "?prefix=q000"} {
		require.Equal(t, 10, s.scrape(query).count("queue_backlog_messages"), query)
	}
}

func TestQueueReadsAreBilledByRowsScanned(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	send := &flotillav1.SendMessagesRequest{Queue: "q"}
	for i := range 950 {
		send.Messages = append(send.Messages, &flotillav1.NewMessage{Group: fmt.Sprint("g", i%50)})
	}
	_, err := s.queues().SendMessages(t.Context(), send)
	require.NoError(t, err)
	for _, c := range []struct{ method, body, want string }{
		{"GetMessage", `{"queue":"q","id":1000000}`, "10"},
		{"CancelMessage", `{"queue":"q","id":1000000}`, "10"},
		{"GetMessage", `{"queue":"empty","id":1000000}`, "1"},
		{"GetQueue", `{"queue":"empty"}`, "1"},
	} {
		_, header := s.ask(http.MethodPost, "/flotilla.v1.QueueService/"+c.method, c.body, "Content-Type", "application/json")
		require.Equal(t, c.want, header.Get(meter.ReadUnitsHeader), c)
	}
}
