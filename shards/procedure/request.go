package procedure

import "google.golang.org/protobuf/proto"

// numberBytes is the size that is billed for a request that contains only a number, such as a revision or a lease ID.
const numberBytes = 8

// Request declares a key or lease request, which has its own command or query type instead of being wrapped in a Call. The
// callback computes the billable usage of a response, and is nil if the response contains no stored data.
func Request[R, A proto.Message](d Declaration[R], use func(R, A) Use) *Op {
	op := declared[R, A](d)
	op.IsCall, op.StoresNothing, op.Limits, op.FenceLevel = false, d.StoresNothing, d.Limits, d.FenceLevel
	op.Level = d.Level
	op.reads, op.endsLease = d.Reads, d.EndsLease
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
