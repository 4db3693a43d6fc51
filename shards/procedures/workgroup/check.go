package workgroup

import (
	"cmp"
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	nameBytesMax = 256
	// partitionsMax and workersMax limit the size of a work group, and therefore the cost of changing it.
	partitionsMax = 4096
	workersMax    = 1000
	listMax       = 100
	graceMax      = time.Hour
	progressMin   = time.Second
	progressMax   = 24 * time.Hour
)

var (
	// ErrNotFound means that there is no work group with this name.
	ErrNotFound = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WORK_GROUP_NOT_FOUND, Code: codes.NotFound,
		Message: "there is no work group with this name", Advice: "set `partitions` to create it",
	})
	// ErrDiffers rejects joining a group with a different partition count.
	ErrDiffers = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WORK_GROUP_DIFFERS, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the work group has a different number of partitions",
		Advice:  "nothing was changed; use the number in the error's metadata, or change the group with `flotilla workgroup set`",
	})
	// ErrTaken rejects a worker that tries to rejoin under its old name after another process has joined under that name.
	ErrTaken = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_NAME_TAKEN, Code: codes.AlreadyExists,
		Message: "another process has joined the work group under the worker's name",
		Advice:  "nothing was changed; give each worker a unique name",
	})
	// ErrNoWorker means that a token does not belong to a current worker.
	ErrNoWorker = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_FENCING_TOKEN_STALE, Code: codes.FailedPrecondition, HTTPStatus: 412,
		Message: "the token does not belong to a worker: its lease has ended, it has left or reported no progress, or another process has joined under its name",
		Advice:  "stop all work on its partitions, and join again",
	})
)

func checkNamed[R named](req R) error {
	return procedure.CheckName("name", req.GetName(), nameBytesMax)
}

func checkSet(req *flotillav1.SetWorkGroupRequest) error {
	s := req.GetSettings()
	return cmp.Or(
		procedure.Require(s.GetPartitions() > 0 && s.GetPartitions() <= partitionsMax, "settings.partitions", "must be 1 to %d", partitionsMax),
		procedure.CheckDuration("settings.grace", s.GetGrace(), 0, graceMax),
		procedure.Require(procedure.Within(s.GetProgressWithin(), progressMin, progressMax), "settings.progress_within", "must be 1 s to 24 h"),
		checkNamed(req),
	)
}

func checkJoin(req *flotillav1.JoinWorkGroupRequest) error {
	return cmp.Or(
		procedure.CheckName("worker", req.GetWorker(), nameBytesMax),
		procedure.Require(req.GetLease() > 0, "lease", "must be a lease ID: grant a lease first, and keep it alive while the worker runs"),
		procedure.Require(req.GetPartitions() <= partitionsMax, "partitions", "must be 1 to %d, or 0 for the group's current number", partitionsMax),
		checkNamed(req),
	)
}

func checkRelease(req *flotillav1.ReleasePartitionsRequest) error {
	n := len(req.GetPartitionTokens())
	return cmp.Or(procedure.Require(n > 0 && n <= partitionsMax, "partition_tokens", "must have 1 to %d elements", partitionsMax), checkNamed(req))
}

func checkReport(req *flotillav1.ReportProgressRequest) error {
	return cmp.Or(procedure.Require(procedure.Within(req.GetProgressWithin(), 0, progressMax), "progress_within", "must be at most 24 h"), checkNamed(req))
}

func checkAwait(req *flotillav1.AwaitAssignmentRequest) error {
	return cmp.Or(procedure.CheckWait(req), checkNamed(req))
}

func checkList(req *flotillav1.ListWorkGroupsRequest) error {
	return procedure.CheckPage(req, listMax, nameBytesMax)
}
