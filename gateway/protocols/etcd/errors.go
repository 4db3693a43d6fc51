package etcd

import (
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// words maps reasons to etcd errors. Clients match on code and message, so both must be etcd's own.
// Unavailable is used where etcd uses it: its clients retry only writes that were definitely not sent.
//
//nolint:gochecknoglobals // a table that nothing changes
var words = map[flotillav1.Reason]error{
	flotillav1.Reason_REASON_KEY_NOT_FOUND:       rpctypes.ErrGRPCKeyNotFound,
	flotillav1.Reason_REASON_LEASE_NOT_FOUND:     rpctypes.ErrGRPCLeaseNotFound,
	flotillav1.Reason_REASON_LEASE_EXISTS:        rpctypes.ErrGRPCLeaseExist,
	flotillav1.Reason_REASON_REVISION_COMPACTED:  rpctypes.ErrGRPCCompacted,
	flotillav1.Reason_REASON_REVISION_IN_FUTURE:  rpctypes.ErrGRPCFutureRev,
	flotillav1.Reason_REASON_DUPLICATE_KEY:       rpctypes.ErrGRPCDuplicateKey,
	flotillav1.Reason_REASON_SHARD_BUSY:          rpctypes.ErrGRPCRequestTooManyRequests,
	flotillav1.Reason_REASON_QUOTA_EXCEEDED:      rpctypes.ErrGRPCRequestTooManyRequests,
	flotillav1.Reason_REASON_NOT_LEADER:          rpctypes.ErrGRPCNoLeader,
	flotillav1.Reason_REASON_SHARD_MOVING:        rpctypes.ErrGRPCLeaderChanged,
	flotillav1.Reason_REASON_SHUTTING_DOWN:       rpctypes.ErrGRPCStopped,
	flotillav1.Reason_REASON_DISK_FULL:           rpctypes.ErrGRPCNoSpace,
	flotillav1.Reason_REASON_UNIMPLEMENTED:       rpctypes.ErrGRPCNotCapable,
	flotillav1.Reason_REASON_UNAUTHENTICATED:     rpctypes.ErrGRPCInvalidAuthToken,
	flotillav1.Reason_REASON_TENANT_SUSPENDED:    rpctypes.ErrGRPCPermissionDenied,
	flotillav1.Reason_REASON_PERMISSION_DENIED:   rpctypes.ErrGRPCPermissionDenied,
	flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND: errNamespaceNotFound,
}

// row maps an error whose reason is ambiguous to an etcd error.
type row struct {
	match func(error) bool
	told  error
}

// table takes precedence over words. The first matching row wins.
//
//nolint:gochecknoglobals // a table that nothing changes
var table = []row{
	{is(shards.ErrUpgrading), status.Error(codes.Unavailable, "flotilla: "+shards.ErrUpgrading.Message)},
	{is(shards.ErrOutcomeUnknown), rpctypes.ErrGRPCTimeout},
	{as[*shards.DifferError], rpctypes.ErrGRPCCorrupt},
	{tooLarge("txn_operations_max", "txn_operations_total_max"), rpctypes.ErrGRPCTooManyOps},
	{tooLarge("value_bytes_max", "request_bytes_max"), rpctypes.ErrGRPCRequestTooLarge},
	{storesTooMuch, rpctypes.ErrGRPCNoSpace},
	{is(etcdusers.ErrUserExists), rpctypes.ErrGRPCUserAlreadyExist},
	{is(etcdusers.ErrUserNotFound), rpctypes.ErrGRPCUserNotFound},
	{is(etcdusers.ErrRoleExists), rpctypes.ErrGRPCRoleAlreadyExist},
	{is(etcdusers.ErrRoleNotFound), rpctypes.ErrGRPCRoleNotFound},
	{is(etcdusers.ErrRoleNotGranted), rpctypes.ErrGRPCRoleNotGranted},
	{is(etcdusers.ErrPermissionNotGranted), rpctypes.ErrGRPCPermissionNotGranted},
}

// Errors that have no etcd equivalent.
var (
	errNamespaceNotFound = status.Error(codes.NotFound, "flotilla: the namespace does not exist: create it with `flotilla namespace create`")
	errResponseTooLarge  = status.Error(codes.ResourceExhausted, "flotilla: the response is larger than 128 MiB, or 32 MiB as JSON: set a limit, or use RangeStream")
	errFault             = status.Error(codes.Internal, "flotilla: internal server error")
)

func is(target error) func(error) bool {
	return func(err error) bool { return errors.Is(err, target) }
}

func as[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

// tooLarge matches errors for these limits. Other limits, such as read limits, are reported by name,
// because the request itself is not too large.
func tooLarge(limits ...string) func(error) bool {
	return func(err error) bool { return slices.Contains(limits, exceededSize(err)) }
}

// exceededSize returns the name of the size limit that caused err, or "".
func exceededSize(err error) string {
	if e, ok := errors.AsType[*mvcc.TooLargeError](err); ok {
		return e.Limit
	}
	if e, ok := errors.AsType[*tenancy.TooLargeError](err); ok {
		return e.Limit
	}
	return ""
}

// exceededLimit returns the name of the size limit or quota that caused err, or "".
func exceededLimit(err error) string {
	if errors.Is(err, rpctypes.ErrGRPCTooManyOps) {
		return "txn_operations_max"
	}
	if e, ok := errors.AsType[*tenancy.QuotaError](err); ok {
		return e.Limit
	}
	return exceededSize(err)
}

// storesTooMuch distinguishes storage quotas from temporary limits.
func storesTooMuch(err error) bool {
	e, ok := errors.AsType[*tenancy.QuotaError](err)
	return ok && (e.Limit == "stored_bytes_max" || e.Limit == "keys_max" || e.Limit == tenancy.LimitTotalStored)
}

// toStatus converts err for etcd clients. fault marks an internal error, which the handler must log.
func toStatus(err error) (told error, fault bool) {
	if err == nil {
		return nil, false
	}
	if _, ok := errors.AsType[interface {
		error
		GRPCStatus() *status.Status
	}](err); ok {
		return err, false
	}
	if away, ok := errors.AsType[*namespaces.ElsewhereError](err); ok {
		return elsewhereStatus{away}, false
	}
	for i := range table {
		if table[i].match(err) {
			return table[i].told, false
		}
	}
	if told, ok := refusal.Of(err); ok {
		// "No leader" would send the user looking for a network fault. The code is the same, so clients still retry.
		if word := words[told.Reason]; word != nil && !shards.IsHalted(err) && !machine.IsQuarantined(err) {
			return word, false
		}
		return status.Error(told.Code, "flotilla: "+apierr.ToProto(err, "").GetMessage()), false
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return status.FromContextError(err).Err(), false
	}
	return errFault, true
}
