package shards

import (
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// ApplyError describes a committed entry that this binary cannot apply, although the storage works. The error is shown only to
// operators, because the entry can belong to any tenant.
type ApplyError struct {
	Index uint64 `json:"index"`
	// Namespace is 0 if the operation concerns the whole shard.
	Namespace tenancy.NamespaceID `json:"namespace_id"`
	Operation string              `json:"operation"`
	// Hash identifies the entry. It is 0 if quarantining the entry's namespace would not let the shard continue.
	Hash uint64 `json:"-"`
	// Cause and Stack can contain tenant data. Stack is empty unless the cause was a panic.
	Cause error  `json:"-"`
	Stack string `json:"-"`
}

func (e *ApplyError) Error() string {
	return fmt.Sprintf("entry %d (operation %s, namespace ID %d) cannot be applied: %v. The data is intact: use a binary that fixes the error",
		e.Index, e.Operation, e.Namespace, e.Cause)
}

// Unwrap returns the cause.
func (e *ApplyError) Unwrap() error { return e.Cause }

// ErrHalted rejects a call to a shard whose replicas have stopped with an ApplyError. Unlike other errors, its advice does not
// promise that nothing was applied, because the call may be a retry of a write that was already committed.
var ErrHalted = &refusal.Error{
	Reason: flotillav1.Reason_REASON_NOT_LEADER, Code: codes.Unavailable,
	Message:  "the namespace's shard is halted by an internal error",
	Advice:   "no data is lost; an operator must resume the shard",
	Metadata: refusal.Metadata{"halted": "true"}, RetryAfter: time.Second,
}

// IsHalted reports whether an error is ErrHalted, from this node or another.
func IsHalted(err error) bool {
	described, ok := refusal.Of(err)
	return ok && described.Metadata["halted"] == "true"
}
