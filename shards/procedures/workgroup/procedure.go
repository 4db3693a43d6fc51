package workgroup

import (
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// ID identifies the procedure. See procedure.Procedure.
const ID = 6

// Procedure returns the work group procedure for the state machine.
func Procedure() *procedure.Procedure {
	return &procedure.Procedure{
		ID: ID,
		Ops: []*procedure.Op{
			procedure.Write(declare(1, checkSet), set),
			procedure.Write(declare(2, checkJoin), join),
			procedure.Write(declare(3, checkRelease).FreeingSpace(), release),
			procedure.Write(declare(4, checkReport).FreeingSpace(), report),
			procedure.Write(declare(5, checkNamed[*flotillav1.LeaveWorkGroupRequest]).FreeingSpace(), leave),
			procedure.Write(declare(6, checkNamed[*flotillav1.DeleteWorkGroupRequest]).FreeingSpace(), remove),
			procedure.Wait(declare(7, checkAwait), func(req *flotillav1.AwaitAssignmentRequest) []byte {
				return workerName(req.GetName(), req.GetToken())
			}, assignment),
			procedure.Read(declare(8, checkNamed[*flotillav1.GetWorkGroupRequest]).Inspecting(), get),
			procedure.Read(procedure.OfPage(9, tenancy.ActionWorkGroup, checkList).Inspecting(), list),
		},
		OnLease:      tenancy.ActionWorkGroup,
		Fence:        checkFence,
		LeaseEnded:   leaseEnded,
		RestoredHeld: restored,
		Wake:         wake,
		Timers:       map[byte]string{timerAway: "grace period", timerProgress: "progress", timerExpired: "expired workers"},
		Rewind:       &procedure.Rewind{Issued: issued, Reconcile: reconcile, Holder: holder, Keep: keep},
	}
}

// named is implemented by the requests that refer to a single work group by its name.
type named interface {
	proto.Message
	GetName() string
}

func declare[R named](number uint8, check func(R) error) procedure.Declaration[R] {
	return procedure.OfOne(number, tenancy.ActionWorkGroup, R.GetName, check)
}
