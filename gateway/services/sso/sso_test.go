package sso

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/outbound/egress"
	"github.com/flotillakv/flotilla/gateway/outbound/oidc"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

func claimsIn(texts ...string) claims {
	var sources []source
	for _, text := range texts {
		sources = append(sources, readSource(func(into any) error { return json.Unmarshal([]byte(text), into) }))
	}
	return parseClaims(sources...)
}

func requiring(name, pattern string) *flotillav1.SSOProvider {
	return &flotillav1.SSOProvider{Issuer: "https://id.example.com", ClientId: "c", NameClaim: emailClaim, Roles: []*flotillav1.SSORole{
		{Name: "r", Claims: map[string]string{name: pattern}, Permissions: tenancy.FullAccess().Proto()},
	}}
}

func TestRolesAreGrantedByMatchingClaims(t *testing.T) {
	many := `{"groups": [` + strings.Repeat(`"one-of-very-many-groups",`, 1000) + `"last"]}`
	for _, row := range []struct{ claims, name, pattern, whyNot string }{
		{`{"groups": ["a", "team-b"]}`, "groups", "team-*", ""},
		{`{"realm_access": {"roles": ["a"]}}`, "realm_access.roles", "a", ""},
		{`{"email": "a@b", "email_verified": "true"}`, "email", "a@b", ""},
		{many, "groups", "last", ""},
		{many, "groups", "hidden", "has only other values"},
		{`{"email": "a@b"}`, "email", "a@b", "not verified"},
		{`{"groups": "a\n"}`, "groups", "hidden", `is ["a\n"]`},
		{`{"groups": null}`, "groups", "*", "was not sent"},
		{`{"_claim_names": {"groups": "src1"}}`, "groups", "hidden", "too many values"},
	} {
		p := requiring(row.name, row.pattern)
		c, err := claimsIn(row.claims).bounded(p)
		require.NoError(t, err)
		require.LessOrEqual(t, c.size(), claimsBytesMax)
		require.Equal(t, row.whyNot == "", len(grantOf(p, c).permissions) > 0, row.claims)
		require.Contains(t, explainNoRole(p, c), row.whyNot)
		require.NotContains(t, explainNoRole(p, c), "hidden")
	}
}

func TestUnverifiedEmailFromAnotherSourceDoesNotReplaceAVerifiedEmail(t *testing.T) {
	c := claimsIn(`{"email": "ann@example.com", "email_verified": true, "groups": ["a"], "hd": "h"}`, `{"email": "bob@example.com", "groups": []}`)
	require.Equal(t, []string{"ann@example.com"}, c[emailClaim].GetValues())
	require.True(t, c.match("hd", "h"))
	require.False(t, c.match("groups", "*"))
}

func TestNamesOfClaimsSentByBothSourcesAreLimitedInSize(t *testing.T) {
	long := source{"groups": nil, strings.Repeat("n", claimNamesBytesMax): "v"}
	names, err := sharedNames(long, source{"groups": nil, "hd": "h"})
	require.NoError(t, err)
	require.Equal(t, []string{"groups"}, names)
	_, err = sharedNames(long, long)
	require.ErrorContains(t, err, "too many claims")
}

func FuzzNames(f *testing.F) {
	f.Add(`{"email": "a\u001b[2J", "email_verified": true}`, "a\nb")
	f.Add(`{"email": "ann@example.com"}`, "ann@example.com")
	f.Add(`[]`, strings.Repeat("s", subjectBytesMax))
	f.Fuzz(func(t *testing.T, text, subject string) {
		who := identity{subject: subject, claims: claimsIn(text)}
		name, isSubject := strings.CutPrefix(who.name(requiring("a", "b")), subjectPrefix)
		require.True(t, plain(name))
		require.True(t, isSubject || who.claims.match("email_verified", "true"))
	})
}

func FuzzLocalClient(f *testing.F) {
	require.True(f, isLocalClient("http://[::1]:8000/callback"))
	for _, seed := range []string{
		"http://localhost:7700/console/", "http://localhost.example.com/callback", "http://127.0.0.1@example.com/callback", "//127.0.0.1/callback",
		`http://example.com\@127.0.0.1/callback`, "http://127.0.0.1/callback?next=x", "http://127.0.0.1/other", "javascript://127.0.0.1/callback",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, uri string) {
		if isLocalClient(uri) {
			require.Regexp(t, `^http://(localhost|127[.\d]+|\[?[:.\da-fA-F]*:[:.\da-fA-F]*\]?)(:\d*)?/(callback|console/)$`, uri)
		}
	})
}

func TestSignInCodesAreValidOnlyForTheirTenantAndLifetime(t *testing.T) {
	key, err := secrets.NewKey(make([]byte, secrets.KeyBytes))
	require.NoError(t, err)
	r, now := realm{tenant: "a", key: key}, time.Unix(1_800_000_000, 0)
	code, sealed := r.userCode("BCDFGHJKLMNP", now), r.seal(asState, &flow{ExpireMS: milliseconds(now.Add(flowLifetime))})
	accepted := func(r realm, after time.Duration) [2]bool {
		_, codeErr := r.parseUserCode(strings.ToLower(code[:4])+" – "+code[4:], now.Add(after))
		_, flowErr := r.open(asState, sealed, now.Add(after))
		return [2]bool{codeErr == nil, flowErr == nil}
	}
	require.Equal(t, [2]bool{true, true}, accepted(r, 9*time.Minute))
	require.Zero(t, accepted(r, 11*time.Minute))
	require.Zero(t, accepted(r, -time.Hour), "the clock was ahead when they were issued")
	require.Zero(t, accepted(realm{tenant: "b", key: key}, 0))
	require.Zero(t, accepted(realm{SSORecord: &internalv1.SSORecord{Registration: "new"}, tenant: "a", key: key}, 0))
	next, err := secrets.NewKey([]byte(strings.Repeat("n", secrets.KeyBytes)))
	require.NoError(t, err)
	rotated := realm{tenant: "a", key: next}
	require.Zero(t, accepted(rotated, 0), "the master key was retired")
	rotated.key, err = next.Inherit(make([]byte, secrets.KeyBytes))
	require.NoError(t, err)
	require.Equal(t, [2]bool{true, true}, accepted(rotated, 0))
	begun, err := rotated.open(asState, sealed, now)
	require.NoError(t, err)
	require.Equal(t, r.verifier(begun), rotated.verifier(begun), "a sign-in continues across a rotation")
	_, err = r.open(asCode, sealed, now)
	require.ErrorIs(t, err, errBadFlow)
}

func TestInvalidProviders(t *testing.T) {
	require.NoError(t, checkProvider("acme", requiring("a", "b")))
	require.ErrorContains(t, checkProvider("", requiring("a", "b")), "of operators")
	for want, change := range map[string]func(*flotillav1.SSOProvider){
		"https":           func(p *flotillav1.SSOProvider) { p.Issuer = "http://id.example.com" },
		"client_id":       func(p *flotillav1.SSOProvider) { p.ClientId = "c\r" },
		"64 KiB":          func(p *flotillav1.SSOProvider) { p.NameClaim = strings.Repeat("a", 1<<20) },
		"30 days":         func(p *flotillav1.SSOProvider) { p.SessionLifetime = durationpb.New(-time.Hour) },
		"two roles":       func(p *flotillav1.SSOProvider) { p.Roles = append(p.Roles, p.GetRoles()[0]) },
		"one permission":  func(p *flotillav1.SSOProvider) { p.Roles[0].Permissions = nil },
		"1 to 16 claims":  func(p *flotillav1.SSOProvider) { p.Roles[0].Claims = nil },
		"only at the end": func(p *flotillav1.SSOProvider) { p.Roles[0].Claims["email"] = "*@example.com" },
	} {
		p := requiring("a", "b")
		change(p)
		require.ErrorContains(t, checkProvider("acme", p), want)
	}
}

func TestDiscoveryRejectsUnsafeAddressesAndResponses(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		kind := strings.Split(r.URL.Path, "/")[1]
		issuer := "http://" + r.Host + "/" + kind
		document := map[string]string{"issuer": issuer, "authorization_endpoint": issuer, "token_endpoint": issuer, "padding": "private text"}
		switch kind {
		case "redirect":
			http.Redirect(w, r, "/good", http.StatusFound)
		case "large":
			document["padding"] = strings.Repeat("a", responseBytesMax)
		case "script":
			document["authorization_endpoint"] = "javascript:alert(1)"
		}
		_ = json.NewEncoder(w).Encode(document)
	}))
	defer server.Close()
	now := func() time.Time { return time.Unix(0, 0) }
	_, err := newProviders(oidc.New(oidc.Config{}), now).find(t.Context(), server.URL+"/good")
	require.ErrorIs(t, err, egress.ErrNotPublic)
	require.Zero(t, requests.Load())

	p := newProviders(oidc.New(oidc.Config{AllowPrivate: true}), now)
	for range 2 {
		for _, kind := range []string{"good", "redirect", "large", "script"} {
			_, err := p.find(t.Context(), server.URL+"/"+kind)
			require.Equal(t, kind == "good", err == nil, kind)
			require.NotContains(t, fmt.Sprint(err), "private text")
		}
	}
	require.EqualValues(t, 4, requests.Load(), "results are cached, and redirects are not followed")
}

// Listing and revoking SSO sessions share a per-tenant concurrency limit. The test takes the tenant's only slot, so both calls must wait
// and return the context's error. A call that did not wait would panic, because the service has no catalog.
func TestListingSSOSessionsWaitsForAConcurrencySlot(t *testing.T) {
	t.Parallel()
	a := &api{Service: &Service{listings: turns.New(listingsOfNode)}}
	require.True(t, a.listings.Try(""))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := a.ListSSOSessions(ctx, &flotillav1.ListSSOSessionsRequest{})
	require.ErrorIs(t, err, context.Canceled)
	_, err = a.RevokeSSOSessions(ctx, &flotillav1.RevokeSSOSessionsRequest{Target: &flotillav1.RevokeSSOSessionsRequest_Id{Id: "id"}})
	require.ErrorIs(t, err, context.Canceled)
	require.True(t, a.listings.Try("other"), "another tenant does not wait")
}
