package schedule

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// ID identifies the procedure. See procedure.Procedure.
const ID = 3

// sends is the permission that all schedule operations require, because a schedule sends messages.
const sends = tenancy.ActionQueueSend

// Procedure returns the schedule procedure for the state machine.
func Procedure() *procedure.Procedure {
	putting := procedure.Declaration[*flotillav1.PutScheduleRequest]{
		Number: 1, Check: checkPut, Fill: fill, Access: func(req *flotillav1.PutScheduleRequest) []procedure.Access {
			return []procedure.Access{procedure.On(sends, req.GetSchedule().GetName()), procedure.On(sends, req.GetSchedule().GetQueue())}
		},
	}

	putting.Attributes = func(req *flotillav1.PutScheduleRequest, visit func(map[string]string)) {
		visit(req.GetSchedule().GetAttributes())
	}
	running := sending(declare(3, checkNamed[*flotillav1.RunScheduleRequest]))
	running.Messages = func(proto.Message) int { return 1 }
	return &procedure.Procedure{
		ID: ID,
		Ops: []*procedure.Op{
			procedure.Write(putting, put),
			procedure.Write(sending(declare(2, checkNamed[*flotillav1.PauseScheduleRequest])), pause),
			procedure.Write(running, runNow),
			procedure.Write(declare(4, checkNamed[*flotillav1.DeleteScheduleRequest]).FreeingSpace(), remove),
			procedure.Read(sending(declare(5, checkGet)).Inspecting(), get),
			procedure.Read(sending(declare(6, checkNamed[*flotillav1.ListRunsRequest])).Inspecting(), runs),
			procedure.Read(sending(procedure.OfPage(7, sends, checkList)).Inspecting(), list),
		},
		Wake:   wake,
		Timers: map[byte]string{timerDue: "due", timerEnded: "run ended", timerSetBack: "clock set back"},
		Rewind: &procedure.Rewind{Issued: issued, Reconcile: reconcile},
	}
}

// named is implemented by the requests that refer to a single schedule by its name.
type named interface {
	proto.Message
	GetName() string
}

func declare[R named](number uint8, check func(R) error) procedure.Declaration[R] {
	return procedure.OfOne(number, sends, R.GetName, check)
}

// sending extends a declaration so that the operation can check which queues its caller may send to. See checkQueue.
func sending[R proto.Message](d procedure.Declaration[R]) procedure.Declaration[R] {
	d.Sends = true
	return d
}

func stateOf(s *flotillav1.Schedule) *internalv1.ScheduleState {
	return &internalv1.ScheduleState{Schedule: s}
}
