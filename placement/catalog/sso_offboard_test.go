package catalog_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestOffboardingRevokesAPIKeysCreatedBeforeAndAfterTheUpgrade(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	as := func(p tenancy.Principal) context.Context {
		p.Tenant = "acme"
		return audit.WithAct(tenancy.NewContext(ctx, &p), audit.Act{Actor: p.Actor()})
	}
	create := func(ctx context.Context, id string) (person string, err error) {
		clock.move(time.Millisecond)
		key, err := c.CreateAPIKey(ctx, tenants.APIKey{ID: id, Tenant: "acme"})
		return key.Person, err
	}
	require.NoError(t, c.CreateTenants(ctx, []tenants.NewTenant{{ID: "acme"}})[0].Err)
	session := &internalv1.SSOSessionRecord{Person: "ann", ExpireTimeMs: uint64(clock.Now().Add(time.Hour).UnixMilli())}
	require.NoError(t, c.CreateSession(ctx, "acme", signin.Session{ID: "s", SSOSessionRecord: session}, ""))

	const chain = 140 // more keys than one transaction can revoke
	ann := as(tenancy.Principal{Session: "s", Person: "ann"})
	creator := ann
	for i := range chain {
		// Versions before feature level 11 stored only the actor, as a call without a principal does.
		person, err := create(audit.WithAct(ctx, audit.Act{Actor: audit.ActorOf(creator)}), fmt.Sprint("old", i))
		require.NoError(t, err)
		require.Empty(t, person)
		creator = as(tenancy.Principal{KeyID: fmt.Sprint("old", i)}) //nolint:fatcontext // each is derived from ctx
	}
	require.NoError(t, c.SetIssuer(creator, "acme", &flotillav1.Issuer{Name: "ci"}, false, nil))
	byIssuer := as(tenancy.Principal{Issuer: "ci"})
	person, err := create(byIssuer, "new")
	require.NoError(t, err)
	require.Equal(t, "ann", person)

	_, err = c.Offboard(ctx, "acme", "ann", false)
	require.ErrorContains(t, err, "last API key")
	_, err = create(ctx, "other")
	require.NoError(t, err)
	revoked, err := c.Offboard(ctx, "acme", "ann", false)
	require.NoError(t, err)
	require.Len(t, revoked.GetApiKeyIds(), chain+1)
	left, err := c.CurrentTenant(ctx, "acme")
	require.NoError(t, err)
	require.EqualValues(t, 1, left.APIKeys)

	// These callers were authenticated before the revocation.
	for _, caller := range []context.Context{ann, creator, byIssuer} {
		_, err := create(caller, "late")
		require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
		require.ErrorIs(t, c.SetIssuer(caller, "acme", &flotillav1.Issuer{Name: "late"}, false, nil), tenancy.ErrUnauthenticated)
	}
}
