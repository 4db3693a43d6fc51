package catalog_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

func setProvider(r *internalv1.SSORecord) error {
	r.Provider = &flotillav1.SSOProvider{Issuer: "https://id.example.com"}
	return nil
}

func TestSSOSettingsAreBackedUp(t *testing.T) {
	t.Parallel()
	from, _ := newTimed(t)
	to, _ := newTimed(t)
	_, err := from.ChangeSSO(t.Context(), "", setProvider)
	require.NoError(t, err)
	backup, err := from.ExportOperators(t.Context())
	require.NoError(t, err)
	_, _, err = to.RestoreOperators(t.Context(), backup)
	require.NoError(t, err)
	restored, err := to.SSO(t.Context(), "")
	require.NoError(t, err)
	require.NotNil(t, restored.GetProvider())
}

func TestRoleWithANewActionRequiresItsFeatureLevel(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	setRole := func(level uint32) error {
		catalogtest.SetLevel(t, c, level)
		_, err := c.ChangeSSO(t.Context(), "", func(r *internalv1.SSORecord) error {
			err := setProvider(r)
			r.Provider.Roles = []*flotillav1.SSORole{{Name: "monitoring", Permissions: tenancy.Permissions{{Actions: tenancy.ActionMetrics}}.Proto()}}
			return err
		})
		return err
	}
	require.ErrorAs(t, setRole(machine.LevelNarrowActions-1), new(*shards.LevelError))
	require.NoError(t, setRole(machine.LevelNarrowActions))
}

func TestSessionLimitEvictsAnIdleSessionOfTheClientWithTheMostSessions(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	now := uint64(clock.Now().UnixMilli())
	signIn := func(id, client string, lifetimeMS uint64) {
		now++
		require.NoError(t, c.CreateSession(ctx, "acme", signin.Session{ID: id, SSOSessionRecord: &internalv1.SSOSessionRecord{
			Subject: "ann", Client: client, CreateTimeMs: now, RefreshTimeMs: now, ExpireTimeMs: now + lifetimeMS,
		}}, ""))
	}
	signIn("cli", "cli", 1000)
	signIn("used", "console", 1000)
	signIn("idle", "console", 1000)
	signIn("next", "console", 1000)
	signIn("expired", "device", 1)
	for i := range 17 {
		_, err := c.ChangeSession(ctx, "acme", "used", func(s signin.Session) bool { s.RefreshTimeMs = now; return true })
		require.NoError(t, err)
		signIn(fmt.Sprint("tab-", i), "console", 1000)
	}
	list, err := c.Sessions(ctx, "acme")
	require.NoError(t, err)
	require.Len(t, list, 20)
	require.Equal(t, []string{"next", "used", "cli"}, []string{list[17].ID, list[18].ID, list[19].ID})
}

func TestSessionsAreLimitedAndPurged(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	people := 0
	signIn := func(count int) (err error) {
		for ; count > 0 && err == nil; count-- {
			people++
			record := &internalv1.SSOSessionRecord{Subject: fmt.Sprint(people), ExpireTimeMs: uint64(clock.Now().Add(time.Hour).UnixMilli())}
			err = c.CreateSession(ctx, "acme", signin.Session{ID: record.GetSubject(), SSOSessionRecord: record}, "")
		}
		return err
	}
	stored := func() int {
		list, err := c.Sessions(ctx, "acme")
		require.NoError(t, err)
		return len(list)
	}
	require.ErrorAs(t, signIn(1001), new(*tenancy.QuotaError))
	require.Equal(t, 1000, stored())
	clock.move(time.Hour)
	require.NoError(t, signIn(150)) // more than one batch of a purge
	require.Equal(t, 150, stored())

	_, err := c.DeleteTenant(ctx, "acme", 0)
	for done := false; err == nil && !done; {
		done, err = c.EraseTenant(ctx, "acme")
	}
	require.NoError(t, err)
	require.Zero(t, stored())
}

func TestListedSessionsOmitClaimsAndRefreshTokens(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	small := &internalv1.SSOSessionRecord{Person: "ann", Subject: "1", Denial: "why", ExpireTimeMs: uint64(clock.Now().Add(time.Hour).UnixMilli())}
	whole := proto.CloneOf(small)
	whole.Claims = map[string]*internalv1.SSOClaim{"groups": {Values: []string{"a", "b"}}, "email": {}}
	whole.UserInfoClaims, whole.RefreshToken = []string{"groups", "email"}, []byte("token")
	require.NoError(t, c.CreateSession(ctx, "acme", signin.Session{ID: "id", SSOSessionRecord: whole}, ""))

	list, err := c.Sessions(ctx, "acme")
	require.NoError(t, err)
	require.NoError(t, c.VisitSessions(ctx, "acme", func(s signin.Session) { list = append(list, s) }))
	require.Len(t, list, 2)
	require.True(t, proto.Equal(small, list[0].SSOSessionRecord), list[0])
	require.True(t, proto.Equal(whole, list[1].SSOSessionRecord), list[1])
}
