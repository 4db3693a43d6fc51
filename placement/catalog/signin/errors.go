package signin

import (
	"google.golang.org/grpc/codes"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// ErrOperatorNotFound means that there is no operator with this name.
var ErrOperatorNotFound = &refusal.Error{
	Reason: flotillav1.Reason_REASON_OPERATOR_NOT_FOUND, Code: codes.NotFound,
	Message: "there is no operator with this name",
	Advice:  "`flotilla operator list` lists the operators",
}

// ErrNoOperator means that an operator credential is missing, malformed, unknown, expired or deleted.
var ErrNoOperator = &refusal.Error{
	Reason: flotillav1.Reason_REASON_UNAUTHENTICATED, Code: codes.Unauthenticated,
	Message: "the operator's credential is missing or not valid",
	Advice: "send \"Authorization: Bearer <operator's credential>\" with a credential that has not expired or been deleted; " +
		"the CLI reads it from FLOTILLA_OPERATOR_TOKEN",
}

// ErrLastOwner protects the last owner credential, which is needed to create others.
var ErrLastOwner = &refusal.Error{
	Reason: flotillav1.Reason_REASON_LAST_OWNER, Code: codes.FailedPrecondition,
	Message: "cannot delete the last owner credential",
	Advice:  "create another owner first",
}

// RoleError means that the operator's role is insufficient. It wraps tenancy.ErrPermissionDenied.
type RoleError struct {
	// Least is the minimum required role.
	Least adminv1.OperatorRole
}

func (e *RoleError) Error() string {
	return "this operation requires the operator role " + RoleName(e.Least)
}

// ClientError returns the error that clients see.
func (*RoleError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
		Advice: "use a credential with that role; an owner can create one with `flotilla operator create`",
	}
}

func (*RoleError) Unwrap() error { return tenancy.ErrPermissionDenied }
