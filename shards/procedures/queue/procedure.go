package queue

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// ID identifies the procedure. See procedure.Procedure.
const ID = 2

// SendNumber is the number of the operation that sends messages.
const SendNumber = 1

// LevelParking is the feature level from which receives can prefetch, and can be parked at the leader.
const LevelParking = 13

// These are the permissions that queue operations require.
const (
	sends    = tenancy.ActionQueueSend
	receives = tenancy.ActionQueueReceive
	manages  = sends | receives
)

// Procedure returns the queue procedure for the state machine.
func Procedure() *procedure.Procedure {
	sending := billed(accessed(declare(SendNumber, sends, checkSend), leaving))
	sending.Frequent = true
	sending.Attributes = func(req *flotillav1.SendMessagesRequest, visit func(map[string]string)) {
		for _, m := range req.GetMessages() {
			visit(m.GetAttributes())
		}
	}

	nacking := declare(4, receives, checkNack).FreeingSpace()
	nacking.LevelOf = func(req *flotillav1.NackMessagesRequest) uint32 {
		if req.GetUnlessRetried() {
			return LevelParking
		}
		return 0
	}

	setting := accessed(declare(6, manages, checkSet), setAccess)
	setting.Fills, setting.Fill = setsTracking, fillHandleKey
	setting.LevelOf = func(req *flotillav1.SetQueueRequest) uint32 {
		if req.GetSettings().GetAttemptTimeout() != nil {
			return LevelAttemptTimeouts
		}
		return 0
	}
	return &procedure.Procedure{
		ID: ID,
		Ops: []*procedure.Op{
			procedure.WriteOnceReady(sending, sendRetries(), send),
			procedure.WriteOnceReady(billed(declare(2, receives, checkReceive)).FreeingSpace(), procedure.Poll[*flotillav1.ReceiveMessagesRequest, *flotillav1.ReceiveMessagesResponse]{
				Await: awaitAfter, Keep: kept, Recall: recall, Undo: undoReceive, Takes: takes,
			}, receive),
			procedure.Write(declare(3, receives, checkReceipts[*flotillav1.AckMessagesRequest]).FreeingSpace(), ack),
			procedure.Write(nacking, nack),
			procedure.Write(declare(5, receives, checkExtend).FreeingSpace(), extend),
			procedure.Write(setting, set),
			procedure.Write(declare(7, manages, checkNamed[*flotillav1.PurgeQueueRequest]).FreeingSpace(), purge),
			procedure.Write(declareRedrive(8), redrive),
			procedure.Write(declare(9, manages, checkGrouped[*flotillav1.ResumeGroupRequest]), resume),
			procedure.Wait(declare(10, receives, checkAwait), func(req *flotillav1.AwaitMessagesRequest) []byte { return stateKey(req.GetQueue()) }, await),
			procedure.Read(declare(11, receives, checkNamed[*flotillav1.GetQueueRequest]).Inspecting(), get),
			procedure.Read(declare(12, receives, checkPeek).Inspecting(), peek),
			procedure.Read(procedure.OfPage(13, receives, checkList).Inspecting(), list),
			procedure.Read(declare(14, receives, checkNumbered[*flotillav1.GetMessageRequest]).Inspecting(), getMessage),
			procedure.Write(searching(declare(15, receives, checkNumbered[*flotillav1.CancelMessageRequest]).FreeingSpace(),
				func(req *flotillav1.CancelMessageRequest, found []byte) { req.FoundAt = found }), cancel),
			procedure.Write(searching(declare(16, receives, checkReschedule),
				func(req *flotillav1.RescheduleMessageRequest, found []byte) { req.FoundAt = found }), reschedule),
			procedure.Write(searching(accessed(declare(17, receives, checkRedriveOne), redrivingOne),
				func(req *flotillav1.RedriveMessageRequest, found []byte) { req.FoundAt = found }), redriveOne),
			procedure.Internal(procedure.WriteOnceReady(declareChangePush(18), changePushRetries(), changePush)),
			procedure.Internal(procedure.Read(declare(19, receives, checkNamed[*internalv1.ReadPushRequest]).Inspecting(), readPush)),
			procedure.Internal(procedure.Read(procedure.OfPage(20, receives, checkListPush).Inspecting(), listPush)),
			procedure.Internal(procedure.WriteOnceReady(billed(declare(21, receives, checkSyncPush)).FreeingSpace(), syncPushRetries(), syncPush)),
			procedure.Wait(declareGetJob(22), func(req *flotillav1.GetJobRequest) []byte { return jobKey(requestedJob(req)) }, getJob),
			procedure.Read(procedure.OfOne(23, receives, (*flotillav1.ListJobsRequest).GetQueue, checkListJobs).Inspecting(), listJobs),
			procedure.Write(declarePause(24), pauseQueue),
			procedure.Write(declareControl(25, checkGrouped[*flotillav1.UnpauseQueueRequest]), unpauseQueue),
			procedure.Write(declareControl(26, checkSetGroupLimits), setGroupLimits),
			procedure.Read(declareListGroups(27), listGroups),
		},
		Present:      present,
		IsMark:       isExempt,
		OnLease:      receives,
		LeaseEnded:   leaseEnded,
		Follows:      waitsForLease,
		LeaseChanged: leaseChanged,
		Rewind:       &procedure.Rewind{Issued: issued, Reconcile: reconcile, CoversHeld: true},
		RestoredRow:  restored,
		Wake:         wake,
		Timers:       timerKinds(),
	}
}

// named is implemented by the requests that refer to a single queue by its name.
type named interface {
	proto.Message
	GetQueue() string
}

func declare[R named](number uint8, action tenancy.Action, check func(R) error) procedure.Declaration[R] {
	return procedure.OfOne(number, action, R.GetQueue, check)
}

// billed extends a declaration so that the messages that the operation sends or receives are counted for billing.
func billed[R proto.Message](d procedure.Declaration[R]) procedure.Declaration[R] {
	d.Messages = func(answer proto.Message) (count int) {
		switch a := answer.(type) {
		case *flotillav1.ReceiveMessagesResponse:
			count = len(a.GetMessages())
		case *internalv1.SyncPushResponse:
			count = len(a.GetMessages())
		case *flotillav1.SendMessagesResponse:
			for _, result := range a.GetResults() {
				if result.GetError() == nil {
					count++
				}
			}
		}
		return count
	}
	return d
}

// accessed extends a declaration with further required permissions, which the given function computes from the request. They
// cover the operation's side effects, including effects that happen later.
func accessed[R proto.Message](d procedure.Declaration[R], more func(R) []procedure.Access) procedure.Declaration[R] {
	first := d.Access
	d.Access = func(req R) []procedure.Access { return append(first(req), more(req)...) }
	return d
}

// leaving returns the extra permission that a send needs if one of its messages sets after_lease or replace. Attaching a message
// to a lease, like canceling one, requires the receive permission on the queue.
func leaving(req *flotillav1.SendMessagesRequest) []procedure.Access {
	for _, m := range req.GetMessages() {
		if m.GetAfterLease() != 0 || m.GetReplace() {
			return []procedure.Access{procedure.On(receives, req.GetQueue())}
		}
	}
	return nil
}

// redriving returns the extra permission that a redrive of dead letters needs. The caller must be allowed to send to the target
// queue. If the request names no target, each message returns to the queue that it came from, so the caller must be allowed to
// send to all queues.
func redriving(to string) []procedure.Access {
	if to == "" {
		return []procedure.Access{{Action: sends, Names: tenancy.AllKeys()}}
	}
	return []procedure.Access{procedure.On(sends, to)}
}

func redrivingOne(req *flotillav1.RedriveMessageRequest) []procedure.Access {
	return redriving(req.GetTo())
}

// awaitAfter returns the request with which the gateway waits for messages after a receive has found none. It returns nil if the
// gateway should not wait, because the receive returned messages or was a retry of a delivery that has already ended.
func awaitAfter(req *flotillav1.ReceiveMessagesRequest, answer *flotillav1.ReceiveMessagesResponse) proto.Message {
	if len(answer.GetMessages()) > 0 || answer.GetOver() {
		return nil
	}
	return &flotillav1.AwaitMessagesRequest{Namespace: req.GetNamespace(), Queue: req.GetQueue(), Wait: req.GetWait()}
}
