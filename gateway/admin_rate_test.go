package gateway_test

import (
	"fmt"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// Administrative actions have a separate rate limit, which keeps one tenant from filling the catalog and the audit log.
func TestAdminActionsAreRateLimited(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, gateway.Config{})
		client := flotillav1connect.NewTenantServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
		var refused error
		for range 5000 {
			_, err := client.RevokeAPIKey(t.Context(), &flotillav1.RevokeAPIKeyRequest{Id: "wrong"})
			if connect.CodeOf(err) != connect.CodeInvalidArgument {
				refused = err
				break
			}
		}
		info := infoOf(t, refused)
		require.Equal(t, "acts_per_second", info.GetMetadata()["limit"])
		require.Positive(t, info.GetRetryAfter().AsDuration())
		_, err := client.GetLimits(t.Context(), &flotillav1.GetLimitsRequest{})
		require.NoError(t, err, "reads do not count as administrative actions")
		_, err = s.holders().locks.ForceReleaseLock(t.Context(), &flotillav1.ForceReleaseLockRequest{Name: "a"})
		require.Equal(t, "acts_per_second", infoOf(t, err).GetMetadata()["limit"], "a forced release is audited, so it has the same limit")
	})
}

// Audit entries are permanent, so their size is bounded regardless of the input.
func TestAuditEntriesAreShort(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	client := flotillav1connect.NewTenantServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
	_, err := client.CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{Permissions: []*flotillav1.Permission{
		{Actions: []flotillav1.Action{flotillav1.Action_ACTION_READ}, Prefix: make([]byte, 4096)},
	}})
	require.NoError(t, err)
	entries, _, err := s.catalog.ListAudit(t.Context(), audit.Filter{Limit: 1})
	require.NoError(t, err)
	require.LessOrEqual(t, len(entries[0].GetDetail()), 1024)
}

// The first attempt of an audited request may have failed to write its audit entry. A retry must therefore write the entry, even if the
// first response was too large to cache.
func TestRetriedRequestWritesItsAuditEntry(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{}).holders()
	lease, err := s.leases.GrantLease(t.Context(), &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Hour)})
	require.NoError(t, err)
	const holders = 300
	for range holders {
		_, err := s.locks.AcquireLock(t.Context(), &flotillav1.AcquireLockRequest{Name: "crowded", Lease: lease.GetId(), Shared: true})
		require.NoError(t, err)
	}
	force := func() error {
		_, err := s.locks.ForceReleaseLock(t.Context(), &flotillav1.ForceReleaseLockRequest{Name: "crowded", RequestId: "once"})
		return err
	}
	told := func() (details []string) {
		entries, _, err := s.catalog.ListAudit(t.Context(), audit.Filter{Limit: 10})
		require.NoError(t, err)
		for _, entry := range entries {
			if entry.GetSubject() == "crowded" {
				details = append(details, entry.GetDetail())
			}
		}
		return details
	}
	require.NoError(t, force())
	require.Len(t, told(), 1)
	require.Contains(t, told()[0], fmt.Sprintf("lock force-released (holders: %d", holders))
	require.Equal(t, connect.CodeAlreadyExists, connect.CodeOf(force()))
	require.Len(t, told(), 2)
	require.Contains(t, told(), "default: lock force-released for all holders") // entries of the same millisecond are in random order
}

// TestCreatingAnUnusableAPIKeyFails tries to create API keys that would not be allowed to do anything. Each attempt must fail with an
// explanation.
func TestCreatingAnUnusableAPIKeyFails(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	client := flotillav1connect.NewTenantServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
	_, err := client.CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{Permissions: []*flotillav1.Permission{
		{Actions: []flotillav1.Action{flotillav1.Action_ACTION_ADMIN}, Namespace: "default"},
	}})
	require.ErrorContains(t, err, "admin applies to all namespaces")
	require.Equal(t, connect.CodeInvalidArgument, connect.CodeOf(err))
	list, err := client.ListAPIKeys(t.Context(), &flotillav1.ListAPIKeysRequest{})
	require.NoError(t, err)
	require.Len(t, list.GetApiKeys(), 1, "no key was created")
}
