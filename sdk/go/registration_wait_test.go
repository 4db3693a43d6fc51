package flotilla_test

import (
	"context"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// The Register method retries only if the Wait option is set, and never retries a configuration error.
func TestRegisterRetriesOnlyWithTheWaitOption(t *testing.T) {
	t.Parallel()
	admin := wholeNamespace("register-waits")
	way := newMoody(refused(connect.CodePermissionDenied, flotillav1.Reason_REASON_TENANT_SUSPENDED))
	way.begin()
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: way})
	require.NoError(t, err)
	defer client.Close()
	registry, wait := client.Namespace("register-waits").Registry, &flotilla.RegisterOptions{Wait: true}
	instance := flotilla.Instance{Service: "web", Address: "10.0.0.1", Port: 80}

	_, err = registry.Register(t.Context(), instance, nil)
	require.ErrorIs(t, err, flotilla.ErrTenantSuspended)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = registry.Register(ended, instance, wait)
	require.Error(t, err)

	resumed, err := flotilla.New(flotilla.Config{
		URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: way,
		OnStateChange: func(flotilla.State) { way.refuses.Store(false) },
	})
	require.NoError(t, err)
	defer resumed.Close()
	registration, err := resumed.Namespace("register-waits").Registry.Register(t.Context(), instance, wait)
	require.NoError(t, err)
	require.NoError(t, registration.SetHealth(t.Context(), flotilla.HealthWarning, "slow"))
	require.NoError(t, registration.Deregister(t.Context()))

	_, err = admin.Registry.Register(t.Context(), flotilla.Instance{Address: "10.0.0.1"}, wait)
	require.ErrorIs(t, err, flotilla.ErrInvalid)
	lease, err := admin.Leases.Hold(t.Context(), time.Minute, nil)
	require.NoError(t, err)
	require.NoError(t, lease.Revoke(t.Context()))
	_, err = admin.Registry.Register(t.Context(), instance, &flotilla.RegisterOptions{Wait: true, Lease: lease})
	require.ErrorIs(t, err, flotilla.ErrLeaseNotFound, "the caller's lease is not replaced")
}
