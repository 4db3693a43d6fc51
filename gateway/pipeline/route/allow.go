package route

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// errLimitedSchedule keeps an API key from escaping its rates through a schedule, whose runs are charged only to the tenant.
var errLimitedSchedule = &refusal.Error{
	Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
	Message: "an API key with its own rate limits cannot create, change or resume schedules",
	Advice:  "use a credential without rate limits",
}

// allow checks the principal's permissions for a validated request, including the operations in
// transactions.
func (a *admitted) allow() error {
	for op, part := range machine.Parts(a.op, a.request) {
		if err := op.Allow(a.principal, a.namespace, part); err != nil {
			return err
		}
		if hasRate(a.principal.KeyLimits) && startsSchedule(part) {
			return errLimitedSchedule
		}
	}
	return nil
}

func hasRate(l *tenancy.KeyLimits) bool {
	return l != nil && (l.RequestsPerSecond > 0 || l.BytesPerSecond > 0)
}

func startsSchedule(part proto.Message) bool {
	switch part := part.(type) {
	case *flotillav1.PutScheduleRequest:
		return true
	case *flotillav1.PauseScheduleRequest:
		return part.GetResume()
	default:
		return false
	}
}

// allowResponse checks a lease's keys, which only the response reveals.
func (a *admitted) allowResponse(response proto.Message) error {
	lease, ok := response.(*flotillav1.GetLeaseResponse)
	if !ok || len(lease.GetKeys()) == 0 {
		return nil
	}
	readable := a.allowed.Prefixes(tenancy.ActionRead, a.namespace)
	for _, key := range lease.GetKeys() {
		if _, ok := readable.Has(key); !ok {
			return &tenancy.LeaseKeysError{Action: tenancy.ActionRead}
		}
	}
	return nil
}
