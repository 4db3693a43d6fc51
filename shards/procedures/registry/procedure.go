package registry

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// ID identifies the procedure. See procedure.Procedure.
const ID = 4

// Procedure returns the service registry procedure for the state machine.
func Procedure() *procedure.Procedure {
	reading := declare(8, tenancy.ActionServiceResolve, func(req *internalv1.ReadServiceRequest) error { return checkName(req.GetService()) })
	reading.Level = LevelChanges
	return &procedure.Procedure{
		ID: ID,
		Ops: []*procedure.Op{
			procedure.Write(procedure.OfOne(1, tenancy.ActionServiceRegister, func(req *flotillav1.RegisterInstanceRequest) string {
				return req.GetInstance().GetService()
			}, checkRegister), register),
			procedure.Write(declare(2, tenancy.ActionServiceRegister, checkSetHealth).FreeingSpace(), setHealth),
			procedure.Write(declare(3, tenancy.ActionServiceRegister, checkOne[*flotillav1.DeregisterInstanceRequest]).FreeingSpace(), deregister),
			procedure.Wait(declare(4, tenancy.ActionServiceResolve, checkResolve), func(req *flotillav1.ResolveServiceRequest) []byte {
				return serviceKey(req.GetService())
			}, resolve),
			procedure.Read(procedure.OfPage(5, tenancy.ActionServiceResolve, checkList), list),
			procedure.Write(declare(6, tenancy.ActionServiceRegister, checkSet), set),
			procedure.Wait(declare(7, tenancy.ActionServiceRegister, checkAwait), func(req *flotillav1.AwaitInstanceRequest) []byte {
				return attachmentName(req.GetService(), req.GetId(), req.GetToken())
			}, await),
			procedure.Internal(procedure.Wait(reading, func(req *internalv1.ReadServiceRequest) []byte {
				return serviceKey(req.GetService())
			}, readService)),
		},
		OnLease:    tenancy.ActionServiceRegister,
		LeaseEnded: leaseEnded,
		Wake:       wake,
		Timers:     map[byte]string{0: "removal"},
		TimerKind:  func([]byte) byte { return 0 },
	}
}

// request is implemented by the requests that refer to a single service by its name.
type request interface {
	proto.Message
	GetService() string
}

func declare[R request](number uint8, action tenancy.Action, check func(R) error) procedure.Declaration[R] {
	return procedure.OfOne(number, action, R.GetService, check)
}
