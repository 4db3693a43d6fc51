package tenancy

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

var (
	// ErrUnauthenticated means that the credential is missing, malformed, unknown, expired or revoked. It does
	// not reveal which.
	ErrUnauthenticated = &refusal.Error{
		Reason: flotillav1.Reason_REASON_UNAUTHENTICATED, Code: codes.Unauthenticated,
		Message: "the credential is missing or not valid",
		Advice:  "send \"Authorization: Bearer <API key or token>\" with a credential that is not expired or revoked",
	}
	// ErrIssuerUnreachable means that a token was not checked because its issuer's keys are unavailable. The
	// client gets ErrUnauthenticated.
	ErrIssuerUnreachable = errors.New("the keys of the token's issuer cannot be fetched")
	// ErrPermissionDenied means that the credential lacks a permission.
	ErrPermissionDenied = &refusal.Error{
		Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
		Message: "the credential does not allow this",
		Advice:  "use another key, or ask an administrator of the tenant",
	}
	// ErrKeepsNamespaces means that the credential may not delete namespaces. A credential has this restriction if its creator
	// was not allowed to delete namespaces.
	ErrKeepsNamespaces = &refusal.Error{
		Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
		Message: "the credential may not delete namespaces, because its creator may not",
		Advice:  "ask an operator with the owner role to delete them, or to create a key that can (`flotilla key create --tenant`)",
	}
	// ErrTenantNotFound means that the tenant does not exist.
	ErrTenantNotFound = &refusal.Error{
		Reason: flotillav1.Reason_REASON_TENANT_NOT_FOUND, Code: codes.NotFound,
		Message: "the tenant does not exist",
		Advice:  "check its name",
	}
	// ErrTenantSuspended means that the tenant is suspended or being deleted, so its credentials are rejected.
	ErrTenantSuspended = &refusal.Error{
		Reason: flotillav1.Reason_REASON_TENANT_SUSPENDED, Code: codes.PermissionDenied,
		Message: "the tenant is suspended or being deleted",
		Advice:  "ask the operator",
	}
	// ErrNamespaceNotFound means that the tenant has no such namespace.
	ErrNamespaceNotFound = &refusal.Error{
		Reason: flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND, Code: codes.NotFound,
		Message: "the namespace does not exist",
		Advice:  "check its name, or create it with `flotilla namespace create`",
	}
)

// AlreadyExistsError means that a record with this name exists.
type AlreadyExistsError struct {
	// Message is the kind of record, such as "namespace".
	What string
	// Name is its name.
	Name string
}

func (e *AlreadyExistsError) Error() string {
	return fmt.Sprintf("the %s %q already exists", e.What, e.Name)
}

// ClientError returns the client-facing error.
func (e *AlreadyExistsError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_ALREADY_EXISTS, Code: codes.AlreadyExists,
		Advice: "use the existing one, or choose another name", Metadata: refusal.Metadata{"name": e.Name},
	}
}

// DeniedError is an ErrPermissionDenied that identifies the missing permission. The details appear only in the error that ClientError
// returns for clients, and not in the text that Error returns.
type DeniedError struct {
	// Action is the missing permission. Namespace and Keys are the keys or names that it was needed for.
	Action    Action
	Namespace string
	Keys      Span
}

func (*DeniedError) Error() string { return ErrPermissionDenied.Message }

// Unwrap returns ErrPermissionDenied.
func (*DeniedError) Unwrap() error { return ErrPermissionDenied }

// ClientError returns the client-facing error.
func (e *DeniedError) ClientError() refusal.Error {
	told := *ErrPermissionDenied
	told.Message = fmt.Sprintf("the credential lacks the permission %q on %s in the namespace %q", e.Action, e.Keys, e.Namespace)
	if e.Action == ActionAdmin { // the admin permission applies to the whole tenant, so name no keys or namespace
		told.Message = fmt.Sprintf("the credential lacks the permission %q", e.Action)
		told.Advice = "use another credential, or ask an administrator of the tenant"
	}
	told.Metadata = refusal.Metadata{"permission": e.Action.String()}
	return told
}

// LeaseKeysError is an ErrPermissionDenied for an operation on a lease. It means that the credential lacks a permission for a key
// or other object that is attached to the lease.
type LeaseKeysError struct {
	// Action is the missing permission.
	Action Action
}

func (e *LeaseKeysError) Error() string {
	return fmt.Sprintf("the credential lacks the permission %q for something that the lease has", e.Action)
}

// Unwrap returns ErrPermissionDenied.
func (*LeaseKeysError) Unwrap() error { return ErrPermissionDenied }

// Refusal marks the error as a deterministic rejection that changed nothing.
func (*LeaseKeysError) Refusal() {}

// ClientError returns the client-facing error.
func (*LeaseKeysError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
		Advice: "use another key, or a lease of your own",
	}
}

// LimitFailedLogins names the limit on failed logins per credential and address.
const LimitFailedLogins = "failed_logins_per_minute"

// LimitRateLimitBuckets names the limit on a namespace's rate limit buckets that are not full. Its value is that of keys_max.
const LimitRateLimitBuckets = "rate_limit_buckets_max"

// QuotaError means that a limit, usually the tenant's, is reached.
type QuotaError struct {
	// Limit is the limit's name, such as "namespaces_max".
	Limit string
	// Value is the limit.
	Value uint64
	// RetryAfter is the minimum retry delay, or 0 if waiting does not help.
	RetryAfter time.Duration
}

func (e *QuotaError) Error() string {
	return fmt.Sprintf("the limit %s of %d is reached", e.Limit, e.Value)
}

// Refusal marks the error as a deterministic rejection that changed nothing.
func (*QuotaError) Refusal() {}

// ClientError returns the client-facing error.
func (e *QuotaError) ClientError() refusal.Error {
	advice := "use less, or ask the operator for a higher limit"
	switch e.Limit {
	case LimitRateLimitBuckets:
		advice = "use fewer names or a shorter period, or ask the operator for a higher keys_max, which also sets this limit"
	case LimitKeyRequests, LimitKeyBytes, LimitKeyConnections:
		advice = "use less, or ask an administrator of the tenant to raise the API key's limit (`flotilla key update`)"
	case LimitBrowserConnections:
		advice = "close some pages, or have connections_max raised: its last 10% are reserved for clients other than browsers"
	case LimitFailedLogins:
		advice = "find the client that sends an expired or revoked credential, replace the credential, and wait"
	case LimitTotalHistory:
		advice = "write less often, compact old revisions, or ask the operator for a higher limit"
	case LimitDiskShare:
		advice = "a disk is nearly full: delete data, compact old revisions, or ask the operator for more disk space"
	}
	told := refusal.Error{
		Reason: flotillav1.Reason_REASON_QUOTA_EXCEEDED, Code: codes.ResourceExhausted,
		Advice: advice, Metadata: refusal.Metadata{"limit": e.Limit, "value": e.Value}, RetryAfter: e.RetryAfter,
	}
	if e.Limit == LimitDiskShare && e.RetryAfter == 0 {
		told.Reason, told.HTTPStatus = flotillav1.Reason_REASON_DISK_FULL, 507
	}
	return told
}

// TooLargeError means that a request exceeds a tenant's size limit.
type TooLargeError struct {
	// Limit is the limit's name, such as "request_bytes_max".
	Limit string
	// Value is the size of the request.
	Value uint64
	// Max is the limit.
	Max uint64
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("%d is more than the limit %s of %d", e.Value, e.Limit, e.Max)
}

// ClientError returns the client-facing error.
func (e *TooLargeError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_TOO_LARGE, Code: codes.InvalidArgument, HTTPStatus: 413,
		Advice:   "split it, or have the operator raise the limit",
		Metadata: refusal.Metadata{"limit": e.Limit, "value": e.Value, "max": e.Max},
	}
}

// InvalidNameError means that a name is not allowed. See ValidateName.
type InvalidNameError struct {
	// Message is the kind of object, such as "namespace".
	What string
	// Name is the rejected name.
	Name string
	// Reserved is true if the name is reserved for the platform.
	Reserved bool
}

// Error truncates the name to the maximum valid length.
func (e *InvalidNameError) Error() string {
	name := e.Name
	if len(name) > NameBytesMax {
		name = name[:NameBytesMax] + "..."
	}
	article := "a"
	if strings.ContainsAny(e.What[:min(len(e.What), 1)], "aeiouA") {
		article = "an"
	}
	if e.Reserved {
		return fmt.Sprintf("%q cannot be the name of %s %s: names that begin with %q are reserved", name, article, e.What, reservedPrefix)
	}
	return fmt.Sprintf("%q cannot be the name of %s %s: use 1 to %d characters from a-z, 0-9 and '-', with no leading or trailing '-'",
		name, article, e.What, NameBytesMax)
}

// ClientError returns the client-facing error.
func (e *InvalidNameError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_INVALID_FIELD, Code: codes.InvalidArgument, Metadata: refusal.Metadata{"field": e.What},
	}
}

// WrongStateError means that a record's state does not allow the request.
type WrongStateError struct {
	// Message is the kind of record and its name, such as `the tenant "acme"`.
	What string
	// State is its state, such as "active".
	State string
}

func (e *WrongStateError) Error() string { return fmt.Sprintf("%s is %s", e.What, e.State) }

// ClientError returns the client-facing error.
func (e *WrongStateError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
		Advice: "nothing was changed", Metadata: refusal.Metadata{"state": e.State},
	}
}
