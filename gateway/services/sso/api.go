package sso

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// api serves flotilla.v1.SSOService on one port.
type api struct {
	*Service
	// tenants is nil on the ops port, where the middleware has already checked the caller's role.
	tenants *intercept.Authenticator
}

// administrator authorizes the caller, and returns the tenant that they manage.
func (a *api) administrator(ctx context.Context) (tenancy.TenantID, error) {
	if a.tenants == nil {
		return "", nil
	}
	principal, _ := tenancy.FromContext(ctx)
	if err := principal.Check(tenancy.ActionAdmin, "", tenancy.AllKeys()); err != nil {
		return "", err
	}
	return principal.Tenant, a.cfg.Meter.AdmitAdmin(principal)
}

// GetSSOProvider implements SSOService.
func (a *api) GetSSOProvider(ctx context.Context, _ *flotillav1.GetSSOProviderRequest) (*flotillav1.GetSSOProviderResponse, error) {
	tenant, err := a.administrator(ctx)
	if err != nil {
		return nil, err
	}
	r, err := a.cfg.Catalog.ReadSSO(ctx, tenant)
	response := &flotillav1.GetSSOProviderResponse{Provider: r.GetProvider(), Version: versionOf(r), RedirectUri: a.redirectURI(tenant), KeepsNamespaces: r.GetKeepsNamespaces()}
	if err != nil || r.GetProvider() == nil {
		return response, err
	}
	key, err := a.cfg.Catalog.SecretsKey(ctx)
	if err != nil {
		return nil, err
	}
	_, err = key.Decrypt(secretScope(tenant, r.GetProvider()), r.GetClientSecret())
	response.NeedsClientSecret = err != nil
	return response, nil
}

// SetSSOProvider implements SSOService.
func (a *api) SetSSOProvider(ctx context.Context, req *flotillav1.SetSSOProviderRequest) (*flotillav1.SetSSOProviderResponse, error) {
	tenant, err := a.administrator(ctx)
	if err != nil {
		return nil, err
	}
	keeps := false
	if principal, ok := tenancy.FromContext(ctx); ok {
		// Signing in must not be a way around the restrictions of the caller's own key.
		if err := a.tenants.RequireUnrestricted(ctx); err != nil {
			return nil, err
		}
		keeps = principal.KeepsNamespaces
	}
	p := req.GetProvider()
	if err := checkProvider(tenant, p); err != nil {
		return nil, err
	}
	secret, err := a.prepareSecret(ctx, tenant, p, strings.TrimSpace(req.GetClientSecret()))
	if err != nil {
		return nil, err
	}
	if err := a.confirmIfGranting(ctx, tenant, p); err != nil {
		return nil, err
	}
	asked := p.GetCompatibility()
	version, err := a.cfg.Catalog.ChangeSSO(ctx, tenant, func(r *internalv1.SSORecord) error {
		p.Compatibility = asked // an earlier attempt may have taken it from another version
		switch err := cmp.Or(checkVersion(r, req.IfVersion), applyCompatibility(p, r.GetProvider())); {
		case err != nil:
			return err
		case secret != nil:
			r.ClientSecret = secret
		case secretScope(tenant, p) != secretScope(tenant, r.GetProvider()):
			return invalid("client_secret", "is required for a new issuer or client ID")
		}
		if secretScope(tenant, p) == secretScope(tenant, r.GetProvider()) { // another provider's claims are not known yet
			if err := a.checkLockout(ctx, p); err != nil {
				return err
			}
		}
		if !keeps || !proto.Equal(p, r.GetProvider()) { // an unchanged provider gains no restriction
			r.Provider, r.KeepsNamespaces = p, keeps
		}
		return nil
	})
	return &flotillav1.SetSSOProviderResponse{Version: version, Provider: p}, err
}

// confirmIfGranting treats another provider, or a new or changed role, like a new credential. Other changes must be
// possible while refreshes fail: they include fixing the client secret, and deleting a role.
func (a *api) confirmIfGranting(ctx context.Context, tenant tenancy.TenantID, p *flotillav1.SSOProvider) error {
	if callerSession(ctx).id == "" {
		return nil
	}
	r, err := a.cfg.Catalog.ReadSSO(ctx, tenant)
	if err != nil {
		return err
	}
	isNew := func(role *flotillav1.SSORole) bool {
		return !slices.ContainsFunc(r.GetProvider().GetRoles(), func(stored *flotillav1.SSORole) bool { return proto.Equal(stored, role) })
	}
	if secretScope(tenant, p) == secretScope(tenant, r.GetProvider()) && !slices.ContainsFunc(p.GetRoles(), isNew) {
		return nil
	}
	return intercept.ConfirmSession(ctx)
}

// checkLockout rejects roles with which a signed-in caller could not undo the change.
func (a *api) checkLockout(ctx context.Context, p *flotillav1.SSOProvider) error {
	ref := callerSession(ctx)
	if ref.id == "" {
		return nil
	}
	session, err := a.lookUp(ctx, ref.tenant, ref.id)
	if err != nil {
		return err
	}
	if g := grantOf(p, session.GetClaims()); g.operatorRole == signin.RoleOwner || g.permissions.Allow(tenancy.ActionAdmin, "", tenancy.AllKeys()) {
		return nil
	}
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_LOCKOUT, Code: codes.FailedPrecondition,
		Message: "the change would lock you out, because no role would let you manage single sign-on",
		Advice:  "first add such a role, or make the change with another credential",
	}
}

// callerSession returns the caller's session. Its ID is empty for other credentials.
func callerSession(ctx context.Context) sessionRef {
	if principal, ok := tenancy.FromContext(ctx); ok {
		return sessionRef{principal.Tenant, principal.Session}
	}
	return sessionRef{id: intercept.OperatorFrom(ctx).Session}
}

// prepareSecret checks that the issuer responds, and encrypts the secret. Without a secret it does neither, so that
// roles can be edited while the provider is down.
func (a *api) prepareSecret(ctx context.Context, tenant tenancy.TenantID, p *flotillav1.SSOProvider, secret string) ([]byte, error) {
	if secret == "" {
		return nil, nil
	}
	if len(secret) > secretBytesMax || strings.ContainsFunc(secret, func(c rune) bool { return !unicode.IsPrint(c) }) {
		return nil, invalid("client_secret", "must be one line of at most 1 KiB")
	}
	release, err := a.signIns.take(tenant)
	if err != nil {
		return nil, err
	}
	defer release()
	if _, err := a.providersOf(tenant).discover(ctx, p.GetIssuer()); err != nil {
		return nil, invalid("issuer", "cannot be used: %s", err)
	}
	key, err := a.cfg.Catalog.SecretsKey(ctx)
	if err != nil {
		return nil, err
	}
	return key.Encrypt(secretScope(tenant, p), []byte(secret)), nil
}

// DeleteSSOProvider implements SSOService.
func (a *api) DeleteSSOProvider(ctx context.Context, req *flotillav1.DeleteSSOProviderRequest) (*flotillav1.DeleteSSOProviderResponse, error) {
	tenant, err := a.administrator(ctx)
	if err != nil {
		return nil, err
	}
	_, err = a.cfg.Catalog.ChangeSSO(ctx, tenant, func(r *internalv1.SSORecord) error {
		err := checkVersion(r, req.IfVersion)
		r.Provider, r.ClientSecret, r.KeepsNamespaces = nil, nil, false
		return err
	})
	return &flotillav1.DeleteSSOProviderResponse{}, err
}

func versionOf(r *internalv1.SSORecord) uint64 {
	if r.GetProvider() == nil {
		return 0
	}
	return r.GetVersion()
}

func checkVersion(r *internalv1.SSORecord, expected *uint64) error {
	if expected == nil || *expected == versionOf(r) {
		return nil
	}
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.FailedPrecondition, Metadata: refusal.Metadata{"version": versionOf(r)},
		Message: "someone else has changed the single sign-on settings", Advice: "nothing was changed; read them again, and reapply your change",
	}
}

// ListSSOSessions implements SSOService.
func (a *api) ListSSOSessions(ctx context.Context, _ *flotillav1.ListSSOSessionsRequest) (*flotillav1.ListSSOSessionsResponse, error) {
	var list []*flotillav1.SSOSession
	err := a.withSessions(ctx, func(tenant tenancy.TenantID, settings *internalv1.SSORecord) error {
		return a.cfg.Catalog.VisitSessions(ctx, tenant, func(session signin.Session) {
			if a.unexpired(settings, session) {
				list = append(list, describe(settings, session))
			}
		})
	})
	slices.SortStableFunc(list, func(a, b *flotillav1.SSOSession) int {
		return b.GetCreateTime().AsTime().Compare(a.GetCreateTime().AsTime())
	})
	return &flotillav1.ListSSOSessionsResponse{Sessions: list}, err
}

// RevokeSSOSessions implements SSOService.
func (a *api) RevokeSSOSessions(ctx context.Context, req *flotillav1.RevokeSSOSessionsRequest) (*flotillav1.RevokeSSOSessionsResponse, error) {
	var list []signin.Session
	err := a.withSessions(ctx, func(tenant tenancy.TenantID, settings *internalv1.SSORecord) (err error) {
		if req.GetId() == "" && req.GetPerson() == "" {
			return invalid("id", "or person is required")
		}
		list, err = a.cfg.Catalog.Sessions(ctx, tenant)
		list = slices.DeleteFunc(list, func(s signin.Session) bool {
			return !a.unexpired(settings, s) || s.ID != req.GetId() && !strings.EqualFold(s.GetPerson(), req.GetPerson())
		})
		if err != nil || len(list) == 0 {
			return err
		}
		return a.cfg.Catalog.DeleteSessions(ctx, tenant, "session revoked", list...)
	})
	return &flotillav1.RevokeSSOSessionsResponse{Revoked: uint32(len(list))}, err
}

// OffboardPerson implements SSOService.
func (a *api) OffboardPerson(ctx context.Context, req *flotillav1.OffboardPersonRequest) (response *flotillav1.OffboardPersonResponse, err error) {
	err = a.withSessions(ctx, func(tenant tenancy.TenantID, _ *internalv1.SSORecord) error {
		if tenant == "" {
			return invalid("person", "must belong to a tenant: for an operator, use `flotilla operator sso session revoke`")
		}
		response, err = a.cfg.Catalog.Offboard(ctx, tenant, req.GetPerson(), req.GetDryRun())
		return err
	})
	return response, err
}

// withSessions authorizes the caller, and runs a function that reads all of the tenant's sessions once it has a slot.
func (a *api) withSessions(ctx context.Context, run func(tenancy.TenantID, *internalv1.SSORecord) error) error {
	tenant, err := a.administrator(ctx)
	if err != nil {
		return err
	}
	if err := a.listings.Take(ctx, tenant, shards.SystemShard); err != nil {
		return err
	}
	defer a.listings.End(tenant)
	settings, err := a.cfg.Catalog.ReadSSO(ctx, tenant)
	if err != nil {
		return err
	}
	return run(tenant, settings)
}

// GetSSOSession implements SSOService.
func (a *api) GetSSOSession(ctx context.Context, _ *flotillav1.GetSSOSessionRequest) (*flotillav1.GetSSOSessionResponse, error) {
	operator := intercept.OperatorFrom(ctx)
	if principal, ok := tenancy.FromContext(ctx); ok {
		if _, err := a.cfg.Meter.Admit(ctx, principal, 1, 0); err != nil {
			return nil, err
		}
	}
	ref := callerSession(ctx)
	if ref.id == "" {
		return &flotillav1.GetSSOSessionResponse{}, nil
	}
	session, err := a.lookUp(ctx, ref.tenant, ref.id)
	if err != nil {
		return nil, err
	}
	settings, err := a.cfg.Catalog.SSO(ctx, ref.tenant)
	described := describe(settings, session)
	if operator.FromToken {
		described.OperatorRole = signin.RoleName(operator.Role)
	}
	return &flotillav1.GetSSOSessionResponse{Session: described}, err
}

func describe(settings *internalv1.SSORecord, s signin.Session) *flotillav1.SSOSession {
	g := grantOf(settings.GetProvider(), s.GetClaims())
	described := &flotillav1.SSOSession{
		Id: s.ID, Person: s.GetPerson(), Subject: s.GetSubject(), Roles: g.roles, Client: s.GetClient(), Address: s.GetAddress(),
		CreateTime: timestamppb.New(timeOf(s.GetCreateTimeMs())), ExpireTime: timestamppb.New(timeOf(s.GetExpireTimeMs())),
		RefreshTime: timestamppb.New(timeOf(s.GetRefreshTimeMs())), Refreshable: len(s.GetRefreshToken()) > 0,
	}
	if s.GetRefreshFailed() {
		described.RefreshError = s.GetRefreshError()
	}
	if g.operatorRole != 0 {
		described.OperatorRole = signin.RoleName(g.operatorRole)
	}
	return described
}
