package etcd

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// TestErrors checks that domain errors map to errors that etcd clients recognize.
func TestErrors(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ err, want error }{
		{mvcc.ErrKeyNotFound, rpctypes.ErrKeyNotFound},
		{mvcc.ErrLeaseNotFound, rpctypes.ErrLeaseNotFound},
		{mvcc.ErrLeaseExists, rpctypes.ErrLeaseExist},
		{&mvcc.CompactedError{}, rpctypes.ErrCompacted},
		{&mvcc.FutureRevisionError{}, rpctypes.ErrFutureRev},
		{&mvcc.DuplicateKeyError{}, rpctypes.ErrDuplicateKey},
		{&mvcc.TooLargeError{Limit: "txn_operations_max"}, rpctypes.ErrTooManyOps},
		{&mvcc.TooLargeError{Limit: "txn_operations_total_max"}, rpctypes.ErrTooManyOps},
		{&mvcc.TooLargeError{Limit: "value_bytes_max"}, rpctypes.ErrRequestTooLarge},
		{&tenancy.TooLargeError{Limit: "request_bytes_max"}, rpctypes.ErrRequestTooLarge},
		{shards.ErrOutcomeUnknown, rpctypes.ErrTimeout},
		{&shards.BusyError{}, rpctypes.ErrTooManyRequests},
		{&tenancy.QuotaError{}, rpctypes.ErrTooManyRequests},
		{&tenancy.QuotaError{Limit: "leases_max"}, rpctypes.ErrTooManyRequests},
		{&tenancy.QuotaError{Limit: "stored_bytes_max"}, rpctypes.ErrNoSpace},
		{&tenancy.QuotaError{Limit: "keys_max"}, rpctypes.ErrNoSpace},
		{&shards.NotLeaderError{}, rpctypes.ErrNoLeader},
		{&machine.WrongEpochError{}, rpctypes.ErrLeaderChanged},
		{shards.ErrShardNotFound, rpctypes.ErrLeaderChanged},
		{shards.ErrStopping, rpctypes.ErrStopped},
		{shards.ErrDiskFull, rpctypes.ErrNoSpace},
		{tenancy.ErrUnauthenticated, rpctypes.ErrInvalidAuthToken},
		{tenancy.ErrPermissionDenied, rpctypes.ErrPermissionDenied},
	} {
		told, fault := toStatus(fmt.Errorf("wrapped: %w", tt.err))
		require.False(t, fault)
		require.Equal(t, tt.want, rpctypes.Error(told), "%v", tt.err)
	}
	for _, row := range table {
		require.NotEqual(t, codes.Unknown, status.Code(row.told), "%v", row.told)
	}
}

func TestErrorsWithoutAnEtcdEquivalent(t *testing.T) {
	t.Parallel()
	told, fault := toStatus(errors.New("disk on fire at 10.0.0.1"))
	require.True(t, fault)
	require.NotContains(t, told.Error(), "fire", "the cause is not for callers")
	for err, code := range map[error]codes.Code{
		context.Canceled:                       codes.Canceled,
		context.DeadlineExceeded:               codes.DeadlineExceeded,
		&mvcc.InvalidError{Field: "key"}:       codes.InvalidArgument,
		&tenancy.InvalidNameError{What: "x"}:   codes.InvalidArgument,
		tenancy.ErrNamespaceNotFound:           codes.NotFound,
		status.Error(codes.DataLoss, "itself"): codes.DataLoss,
	} {
		told, fault := toStatus(err)
		require.False(t, fault)
		require.Equal(t, code, status.Code(told), "%v", err)
	}
	told, fault = toStatus(nil)
	require.NoError(t, told)
	require.False(t, fault)
}

// A Flotilla error that etcd does not have keeps its own gRPC code and message, with the prefix "flotilla: ".
func TestRejectionsWithoutAnEtcdEquivalent(t *testing.T) {
	t.Parallel()
	err := refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason(1 << 20), Code: codes.FailedPrecondition, Message: "the lock is a semaphore", Advice: "name its count",
	})
	told, fault := toStatus(fmt.Errorf("propose to shard 3: %w", err))
	require.False(t, fault)
	require.Equal(t, status.Error(codes.FailedPrecondition, "flotilla: the lock is a semaphore: name its count"), told)
	reason, _ := notBegun(err)
	require.Equal(t, "flotilla: the lock is a semaphore: name its count", reason)
}

// TestSizeErrorsNameTheExceededLimit checks that the error names the exceeded limit, for size limits that have no etcd error.
func TestSizeErrorsNameTheExceededLimit(t *testing.T) {
	t.Parallel()
	for _, limit := range []string{
		"lease_keys_max", "txn_keys_max", "txn_answer_bytes_max", "sort_keys_max", "key_bytes_max",
		"request_work_max", "request_written_bytes_max", "request_rewritten_bytes_max", "lease_bytes_max",
	} {
		told, fault := toStatus(fmt.Errorf("propose to shard 3: %w", &mvcc.TooLargeError{Limit: limit, Value: 8, Max: 7}))
		require.False(t, fault)
		require.Equal(t, codes.InvalidArgument, status.Code(told))
		require.Contains(t, told.Error(), "flotilla: 8 is more than the limit "+limit+" of 7")
	}
}

// When there is no leader, a stream ends with "no leader" only if it was opened with etcd's require-leader option. Other streams get
// "leader changed", so that their clients reconnect.
func TestErrorsOfStreamsWhenThereIsNoLeader(t *testing.T) {
	t.Parallel()
	waits := t.Context()
	asks := metadata.NewIncomingContext(waits, metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
	require.Equal(t, rpctypes.ErrGRPCNoLeader, streamEnd(asks, "", rpctypes.ErrGRPCNoLeader))
	require.Equal(t, rpctypes.ErrGRPCLeaderChanged, streamEnd(waits, "", rpctypes.ErrGRPCNoLeader))
	require.Equal(t, rpctypes.ErrGRPCCompacted, streamEnd(waits, "", rpctypes.ErrGRPCCompacted))
}
