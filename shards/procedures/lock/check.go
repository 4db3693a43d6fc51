package lock

import (
	"cmp"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

const (
	// nameBytesMax is the longest name of a lock, in bytes.
	nameBytesMax = 1024
	// valueBytesMax limits the size in bytes of the value that an election candidate publishes.
	valueBytesMax = 4096
	// listMax limits the locks per response.
	listMax = 1000
	// holdersMax limits the concurrent holders of a lock.
	holdersMax = 1000
	// waitersMax limits the length of a lock's wait queue.
	waitersMax = 100_000
)

// waitRequest is implemented by the requests that can wait for a lock or for leadership.
type waitRequest interface {
	GetWait() *durationpb.Duration
}

func checkNamed[R named](req R) error {
	return cmp.Or(procedure.Require(req.GetName() != "", "name", "must be set"), checkLength(req.GetName()))
}

func checkLength(name string) error {
	return procedure.CheckSize("lock_name_bytes_max", len(name), nameBytesMax, "use a shorter name")
}

// claiming is a request to acquire a lock or to become the leader of an election.
type claiming interface {
	named
	waitRequest
	GetLease() int64
	GetLineUp() bool
}

func checkClaiming[R claiming](req R) error {
	return cmp.Or(
		checkNamed(req),
		procedure.Require(req.GetLease() > 0, "lease", "must be a lease ID: grant a lease first, and keep it alive while the lock is needed"),
		procedure.CheckWait(req),
		procedure.Require(!req.GetLineUp() || waitOf(req) == 0, "line_up", "cannot be combined with wait, because it returns immediately"),
	)
}

func checkAcquire(req *flotillav1.AcquireLockRequest) error {
	return cmp.Or(
		checkClaiming(req),
		procedure.Require(req.GetPermits() <= holdersMax, "permits", "must be 1 to %d for a semaphore, or 0 for a plain lock", holdersMax),
		procedure.Require(req.GetPermits() == 0 || !req.GetShared(), "shared", "cannot be combined with permits"),
	)
}

func checkCampaign(req *flotillav1.CampaignRequest) error {
	return cmp.Or(checkClaiming(req), checkValue(req.GetValue()))
}

func checkProclaim(req *flotillav1.ProclaimRequest) error {
	return cmp.Or(checkNamed(req), checkValue(req.GetValue()))
}

func checkValue(value []byte) error {
	return procedure.CheckSize("candidate_value_bytes_max", len(value), valueBytesMax, "store the data under a key, and put that key in the value")
}

// awaiting is implemented by the requests that block until an existing claim is granted, or until the leader changes.
type awaiting interface {
	named
	waitRequest
}

func checkAwait[R awaiting](req R) error { return cmp.Or(checkNamed(req), procedure.CheckWait(req)) }

func checkList(req *flotillav1.ListLocksRequest) error {
	return cmp.Or(
		procedure.CheckSize("list_locks_max", int(req.GetLimit()), listMax, "paginate with `after`"),
		checkLength(req.GetAfter()),
		checkLength(req.GetPrefix()),
	)
}
