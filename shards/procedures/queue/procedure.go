package queue

import (
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// ID identifies the procedure. See procedure.Procedure.
const ID = 2

// level is the feature level that introduced queues.
const level = 5

// These are the permissions that queue operations require.
const (
	sends    = tenancy.ActionQueueSend
	receives = tenancy.ActionQueueReceive
	manages  = sends | receives
)

// Procedure returns the queue procedure for the state machine.
func Procedure() *procedure.Procedure {
	sending := withJobs(newer(billed(accessed(declare(1, sends, checkSend), leaving)), sendHasNewFields), replacing)
	sending.Frequent = true
	sending.Attributes = func(req *flotillav1.SendMessagesRequest, visit func(map[string]string)) {
		for _, m := range req.GetMessages() {
			visit(m.GetAttributes())
		}
	}

	setting := accessed(declare(6, manages, checkSet), setAccess)
	setting.LevelOf, setting.Fills, setting.Fill = setLevel, setsTracking, fillHandleKey
	acking := withJobs(declare(3, receives, checkReceipts[*flotillav1.AckMessagesRequest]), hasResults)
	extending := withJobs(declare(5, receives, checkExtend), hasProgress)
	canceling := withJobs(declare(15, receives, checkNumbered[*flotillav1.CancelMessageRequest]), (*flotillav1.CancelMessageRequest).GetRunning)
	purging := declare(7, manages, checkNamed[*flotillav1.PurgeQueueRequest])
	purging.LevelOf = purgeLevel
	peeking := declare(12, receives, checkPeek)
	peeking.LevelOf = peekLevel
	return &procedure.Procedure{
		ID: ID,
		Ops: []*procedure.Op{
			procedure.WriteOnceReady(sending, sendRetries(), send),
			procedure.WriteOnceReady(newer(billed(declare(2, receives, checkReceive)), receiveHasNewFields).FreeingSpace(), procedure.Poll[*flotillav1.ReceiveMessagesRequest, *flotillav1.ReceiveMessagesResponse]{
				Await: awaitAfter, Keep: kept, Recall: recall,
			}, receive),
			procedure.Write(acking.FreeingSpace(), ack),
			procedure.Write(newer(declare(4, receives, checkNack), explaining).FreeingSpace(), nack),
			procedure.Write(extending.FreeingSpace(), extend),
			procedure.Write(setting, set),
			procedure.Write(purging.FreeingSpace(), purge),
			procedure.Write(newer(accessed(declare(8, receives, checkRedrive), redriving), (*flotillav1.RedriveMessagesRequest).GetExisting), redrive),
			procedure.Write(declare(9, manages, checkResume), resume),
			procedure.Wait(declare(10, receives, checkAwait), func(req *flotillav1.AwaitMessagesRequest) []byte { return stateKey(req.GetQueue()) }, await),
			procedure.Read(declare(11, receives, checkNamed[*flotillav1.GetQueueRequest]).Inspecting(), get),
			procedure.Read(peeking.Inspecting(), peek),
			procedure.Read(procedure.OfPage(13, level, receives, checkList).Inspecting(), list),
			procedure.Read(later(declare(14, receives, checkNumbered[*flotillav1.GetMessageRequest])).Inspecting(), getMessage),
			procedure.Write(searching(canceling.FreeingSpace(),
				func(req *flotillav1.CancelMessageRequest, found []byte) { req.FoundAt = found }), cancel),
			procedure.Write(searching(declare(16, receives, checkReschedule),
				func(req *flotillav1.RescheduleMessageRequest, found []byte) { req.FoundAt = found }), reschedule),
			procedure.Write(searching(accessed(declare(17, receives, checkRedriveOne), redriving),
				func(req *flotillav1.RedriveMessageRequest, found []byte) { req.FoundAt = found }), redriveOne),
			procedure.Internal(procedure.WriteOnceReady(declareChangePush(18), changePushRetries(), changePush)),
			procedure.Internal(procedure.Read(declarePush(19, receives, checkNamed[*internalv1.ReadPushRequest]).Inspecting(), readPush)),
			procedure.Internal(procedure.Read(procedure.OfPage(20, levelPush, receives, checkListPush).Inspecting(), listPush)),
			procedure.Internal(procedure.WriteOnceReady(billed(declarePush(21, receives, checkSyncPush)).FreeingSpace(), syncPushRetries(), syncPush)),
			procedure.Wait(declareGetJob(22), func(req *flotillav1.GetJobRequest) []byte { return jobKey(requestedJob(req)) }, getJob),
			procedure.Read(procedure.OfOne(23, levelJobs, receives, (*flotillav1.ListJobsRequest).GetQueue, checkListJobs).Inspecting(), listJobs),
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
	return procedure.OfOne(number, level, action, R.GetQueue, check)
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

// newer makes a request require the feature level levelLimits if the given predicate returns true for the request. The predicate
// must report whether the request uses any of the fields that this level introduced.
func newer[R proto.Message](d procedure.Declaration[R], is func(R) bool) procedure.Declaration[R] {
	d.LevelOf = func(req R) uint32 {
		if is(req) {
			return levelLimits
		}
		return 0
	}
	return d
}

// withJobs is like newer, for levelJobs.
func withJobs[R proto.Message](d procedure.Declaration[R], is func(R) bool) procedure.Declaration[R] {
	earlier := d.LevelOf
	d.LevelOf = func(req R) uint32 {
		switch {
		case is(req):
			return levelJobs
		case earlier != nil:
			return earlier(req)
		}
		return 0
	}
	return d
}

func replacing(req *flotillav1.SendMessagesRequest) bool {
	return slices.ContainsFunc(req.GetMessages(), asksToReplace)
}

func hasResults(req *flotillav1.AckMessagesRequest) bool { return len(req.GetResults()) > 0 }

func hasProgress(req *flotillav1.ExtendMessagesRequest) bool { return len(req.GetProgress()) > 0 }

func sendHasNewFields(req *flotillav1.SendMessagesRequest) bool {
	return req.GetIfVersion() != 0 || req.GetLarge() || keepingOut(req)
}

func receiveHasNewFields(req *flotillav1.ReceiveMessagesRequest) bool {
	return req.GetIfVersion() != 0 || req.GetRuns() || req.GetDated()
}

func explaining(req *flotillav1.NackMessagesRequest) bool {
	return req.GetReason() != "" || req.GetDeadLetter()
}

// later marks an operation as requiring the feature level levelNumbers, which introduced it.
func later[R proto.Message](d procedure.Declaration[R]) procedure.Declaration[R] {
	d.Level = levelNumbers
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
func redriving[R interface{ GetTo() string }](req R) []procedure.Access {
	if req.GetTo() == "" {
		return []procedure.Access{{Action: sends, Names: tenancy.AllKeys()}}
	}
	return []procedure.Access{procedure.On(sends, req.GetTo())}
}

// awaitAfter returns the request with which the gateway waits for messages after a receive has found none. It returns nil if the
// gateway should not wait, because the receive returned messages or was a retry of a delivery that has already ended.
func awaitAfter(req *flotillav1.ReceiveMessagesRequest, answer *flotillav1.ReceiveMessagesResponse) proto.Message {
	if len(answer.GetMessages()) > 0 || answer.GetOver() {
		return nil
	}
	return &flotillav1.AwaitMessagesRequest{Namespace: req.GetNamespace(), Queue: req.GetQueue(), Wait: req.GetWait()}
}
