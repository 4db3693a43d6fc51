package route

import (
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// allow checks the principal's permissions for a validated request, including the operations in
// transactions.
func (a *admitted) allow() error {
	for op, part := range machine.Parts(a.op, a.request) {
		if err := op.Allow(a.principal, a.namespace, part); err != nil {
			return err
		}
	}
	return nil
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
