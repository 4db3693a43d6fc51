package rules

import (
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// TimeOf converts a stored timestamp. It returns the zero time for 0.
func TimeOf(ms uint64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms))
}

// StateError rejects a request with the reason WRONG_STATE.
func StateError(what, advice string) *refusal.Error {
	return &refusal.Error{Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, Message: what, Advice: advice}
}

// AddTo stores a value in a map that may be nil.
func AddTo[K comparable, V any](in *map[K]V, key K, value V) {
	if *in == nil {
		*in = make(map[K]V)
	}
	(*in)[key] = value
}

// HourMS is the length of an hour of the usage ledger.
const HourMS = 3600 * 1000
