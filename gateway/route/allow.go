package route

import (
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// allow checks what a principal may do against all that a request does, the
// operations inside transactions included. The request was checked before, so
// it is well-formed.
func (a *admitted) allow() error {
	for op, part := range machine.Parts(a.op, a.request) {
		if err := op.Allow(a.principal, a.namespace, part); err != nil {
			return err
		}
	}
	return nil
}

// allowResponse checks what only the answer tells: which keys a lease has.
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
