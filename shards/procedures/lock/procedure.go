package lock

import (
	"time"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// ID identifies the procedure. See procedure.Procedure.
const ID = 1

// Procedure returns the lock and election procedure for the state machine.
func Procedure() *procedure.Procedure {
	return &procedure.Procedure{
		ID: ID,
		Ops: []*procedure.Op{
			procedure.WriteInLine(recordingActor(declare(1, checkAcquire)), procedure.Line[*flotillav1.AcquireLockRequest, *flotillav1.AcquireLockResponse]{
				Wait: waitOf[*flotillav1.AcquireLockRequest], Await: awaitAfter, Again: acquireAgain, Leave: releaseAfter, Late: ErrHeld,
			}, acquire),
			procedure.Write(declare(2, checkNamed[*flotillav1.ReleaseLockRequest]).FreeingSpace(), releaseLock),
			procedure.Read(declare(3, checkNamed[*flotillav1.GetLockRequest]).Inspecting(), get),
			procedure.Read(procedure.OfPage(4, tenancy.ActionLock, checkList).Inspecting(), list),
			procedure.Write(procedure.Declaration[*flotillav1.ForceReleaseLockRequest]{
				Number: 5, Access: administered, Check: checkNamed[*flotillav1.ForceReleaseLockRequest], FreesSpace: true, Audit: forced,
			}, forceRelease),
			procedure.Wait(declare(6, checkAwait[*flotillav1.AwaitLockRequest]), claimOf[*flotillav1.AwaitLockRequest], await),
			procedure.WriteInLine(recordingActor(declare(7, checkCampaign)), procedure.Line[*flotillav1.CampaignRequest, *flotillav1.CampaignResponse]{
				Wait: waitOf[*flotillav1.CampaignRequest], Await: awaitAfterCampaign, Again: campaignAgain, Leave: resignAfter, Late: ErrLed,
			}, campaign),
			procedure.Write(declare(8, checkNamed[*flotillav1.ResignRequest]).FreeingSpace(), resign),
			procedure.Write(declare(9, checkProclaim), proclaim),
			procedure.Wait(declare(10, checkAwait[*flotillav1.LeaderRequest]).Inspecting(), func(req *flotillav1.LeaderRequest) []byte { return queueKey(req.GetName()) }, leader),
			procedure.Wait(declare(11, checkAwait[*flotillav1.AwaitLeadershipRequest]), claimOf[*flotillav1.AwaitLeadershipRequest], awaitLeadership),
		},
		OnLease:      tenancy.ActionLock,
		Fence:        CheckFence,
		LeaseEnded:   leaseEnded,
		Rewind:       &procedure.Rewind{Holder: holder, Keep: keep},
		RestoredHeld: restored,
		Wake:         wake,
		Timers:       map[byte]string{timerLapse: "wait timeout", timerGrant: "grant"},
		TimerKind:    timerKind,
	}
}

// named is a request about one lock.
type named interface {
	proto.Message
	GetName() string
}

// declare declares an operation on one lock, which requires permission for the lock's name.
func declare[R named](number uint8, check func(R) error) procedure.Declaration[R] {
	return procedure.OfOne(number, tenancy.ActionLock, R.GetName, check)
}

func administered(*flotillav1.ForceReleaseLockRequest) []procedure.Access {
	return []procedure.Access{{Action: tenancy.ActionAdmin, Names: tenancy.AllKeys(), Tenant: true}}
}

func waitOf[R waitRequest](req R) time.Duration { return req.GetWait().AsDuration() }
