package procedure

import "google.golang.org/protobuf/proto"

// numberBytes is what a request counts for that has a revision, or the id of a lease.
const numberBytes = 8

// Request declares a request to keys or leases. It is a command or a query of its own, and not a Call. The answer is
// billed as use says, which is nil if it returns nothing that is stored.
func Request[R, A proto.Message](d Declaration[R], use func(R, A) Use) *Op {
	op := declared[R, A](d)
	op.IsCall, op.StoresNothing, op.Limits, op.FenceLevel = false, d.StoresNothing, d.Limits|d.Tells, d.FenceLevel
	op.reads, op.endsLease, op.Tells = d.Reads, d.EndsLease, op.Limits
	op.Use = func(req, answer proto.Message) Use {
		if use == nil {
			return Use{Returned: -1}
		}
		return use(typed[R](req), typed[A](answer))
	}
	if d.Bytes == nil {
		op.Bytes = func(proto.Message) int { return numberBytes }
	}
	return op
}
