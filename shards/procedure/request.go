package procedure

import "google.golang.org/protobuf/proto"

// numberBytes is the billed size of a request with a revision or lease ID.
const numberBytes = 8

// Request declares a key or lease request, which has its own command or query instead of a Call. use bills
// the response, and is nil if no stored data is returned.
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
