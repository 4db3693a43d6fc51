package tenancy

import (
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// These are the names of the plans, each of which is a predefined set of tenant limits.
const (
	PlanFree      = "free"
	PlanStandard  = "standard"
	PlanUnlimited = "unlimited"
)

// PlanDefault is the plan of a tenant that is created without one.
const PlanDefault = PlanStandard

// PlanLimits returns a plan's limits with the defaults filled in, or a *PlanNotFoundError. An empty name means PlanUnlimited,
// because tenant records from older versions have no plan.
func PlanLimits(plan string) (Limits, error) {
	switch plan {
	case PlanFree:
		return Limits{
			NamespacesMax: 10, LeasesMax: 10_000, WatchesMax: 1_000, WatchStreamsMax: 100, ConnectionsMax: 100,
			RequestsPerSecond: 100, RequestsBurst: 500, BytesPerSecond: 1 << 20, BytesBurst: 8 << 20,
			StoredBytesMax: 64 << 20, KeysMax: 100_000, MessagesMax: 10_000, PushConcurrencyMax: 20, PushesPerSecond: 50, TriggersMax: 5,
			TotalStoredBytesMax: 256 << 20, TotalHistoryBytesMax: 256 << 20, TotalLeasesMax: 20_000,
		}.WithDefaults(), nil
	case PlanStandard:
		return Limits{
			NamespacesMax: 1_000, LeasesMax: 100_000, WatchesMax: 20_000, WatchStreamsMax: 2_000, ConnectionsMax: 2_000,
			RequestsPerSecond: 5_000, RequestsBurst: 10_000, BytesPerSecond: 16 << 20, BytesBurst: 64 << 20,
			StoredBytesMax: 2 << 30, KeysMax: 5_000_000, MessagesMax: 1_000_000, PushConcurrencyMax: 500, PushesPerSecond: 2_500, TriggersMax: 20,
			TotalStoredBytesMax: 8 << 30, TotalHistoryBytesMax: 4 << 30, TotalLeasesMax: 500_000,
		}.WithDefaults(), nil
	case PlanUnlimited, "":
		return Limits{}.WithDefaults(), nil
	}
	return Limits{}, &PlanNotFoundError{Plan: plan}
}

// PlanNotFoundError means that no plan has this name.
type PlanNotFoundError struct {
	// Plan is the name.
	Plan string
}

// Error truncates the name to the maximum valid length.
func (e *PlanNotFoundError) Error() string {
	plan := e.Plan[:min(len(e.Plan), NameBytesMax)]
	return fmt.Sprintf("unknown plan %q: expected one of %s", plan, strings.Join([]string{PlanFree, PlanStandard, PlanUnlimited}, ", "))
}

// ClientError returns the client-facing error.
func (*PlanNotFoundError) ClientError() refusal.Error {
	return refusal.Error{Reason: flotillav1.Reason_REASON_PLAN_NOT_FOUND, Code: codes.InvalidArgument}
}
