package ratelimit

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// ID identifies the procedure's rows and operations.
const ID = 8

const (
	nameBytesMax = 512
	periodsMax   = 8
	periodMin    = time.Millisecond
	periodMax    = 366 * 24 * time.Hour
)

// Procedure returns the declarations of the rate limit operations.
func Procedure() *procedure.Procedure {
	checking := declare[*flotillav1.CheckRateLimitRequest](1, tenancy.ActionRateLimitCheck)
	checking.Frequent = true
	return &procedure.Procedure{
		ID: ID, Wake: sweep, Timers: map[byte]string{timerSweep: "sweep"},
		IsMark: func([]byte) bool { return true },
		Ops: []*procedure.Op{
			procedure.Write(checking, check),
			procedure.Read(declare[*flotillav1.GetRateLimitRequest](2, tenancy.ActionRead), get),
			procedure.Write(declare[*flotillav1.RefundRateLimitRequest](3, tenancy.ActionWrite).FreeingSpace(), refund),
			procedure.Write(procedure.Declaration[*flotillav1.ResetRateLimitRequest]{
				Number: 4, Action: tenancy.ActionWrite, FreesSpace: true,
				Key:   func(req *flotillav1.ResetRateLimitRequest) []byte { return []byte(req.GetName()) },
				Bytes: func(req *flotillav1.ResetRateLimitRequest) int { return len(req.GetName()) },
				Check: func(req *flotillav1.ResetRateLimitRequest) error { return checkName(req.GetName()) },
			}, reset),
		},
	}
}

// limitRequest is a request that describes a limit.
type limitRequest interface {
	proto.Message
	GetLimit() *flotillav1.RateLimit
}

// declare uses the bucket's name as the request's key. Permissions apply to it, and a pipeline keeps a bucket's calls in order.
func declare[R limitRequest](number uint8, action tenancy.Action) procedure.Declaration[R] {
	return procedure.Declaration[R]{
		Number: number, Action: action,
		Key:   func(req R) []byte { return []byte(req.GetLimit().GetName()) },
		Bytes: func(req R) int { return len(req.GetLimit().GetName()) },
		Check: func(req R) error { return checkLimit(req.GetLimit()) },
	}
}

func checkName(name string) error { return procedure.CheckName("name", name, nameBytesMax) }

func checkLimit(limit *flotillav1.RateLimit) error {
	switch burst := paceOf(limit).Burst; {
	case limit == nil:
		return mvcc.Invalid("limit", "must be set")
	case limit.GetRate() == 0:
		return mvcc.Invalid("rate", "must be at least 1")
	case uint64(limit.GetCost()) > burst:
		return mvcc.Invalid("cost", "must not exceed the burst of %d", burst)
	}
	return cmp.Or(checkName(limit.GetName()), procedure.CheckDuration("period", limit.GetPeriod(), periodMin, periodMax))
}
