package push

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// manages is the permission that changing a target requires. A target can read all of its queue's messages.
const manages = tenancy.ActionQueuePush | tenancy.ActionQueueReceive

// scopePrefix starts the scope of a target's secrets. The cluster ID and the tenant follow.
const scopePrefix = "push/"

func (s *Sender) location(ns namespace) string { return backups.Location(s.cfg.ClusterID, ns.id) }

func isScopeOf(scope string, tenant tenancy.TenantID) bool {
	_, name, _ := strings.Cut(strings.TrimPrefix(scope, scopePrefix), "/")
	return name == string(tenant)
}

// secretScope returns the scope of a target's secrets, which keeps a tenant from using the secrets in a copy of another tenant's
// namespace. A target keeps its scope as long as key decrypts its secrets. Otherwise the scope differs, which makes the state
// machine require new secrets. current can be nil.
func (s *Sender) secretScope(key *secrets.Key, tenant tenancy.TenantID, current *internalv1.PushTargetRecord) string {
	had := current.GetOwner().GetSecretScope()
	if canDecrypt(key, tenant, current) {
		return had
	}
	if scope := scopePrefix + s.cfg.ClusterID + "/" + string(tenant); scope != had {
		return scope
	}
	return scopePrefix + s.cfg.ClusterID + "+" + key.ID() + "/" + string(tenant) // its master key was retired or lost
}

func canDecrypt(key *secrets.Key, tenant tenancy.TenantID, record *internalv1.PushTargetRecord) bool {
	survey, _ := surveySecrets(key, tenant, record)
	return !survey.Missing
}

// HasSecrets reports whether a tenant can use the secrets of a target.
func HasSecrets(ctx context.Context, records *catalog.Catalog, tenant tenancy.TenantID, record *internalv1.PushTargetRecord) (bool, error) {
	key, err := records.SecretsKey(ctx)
	return err == nil && canDecrypt(key, tenant, record), err
}

// keyFor returns the master key for a target, which can be nil. A stale cache must not make its secrets look lost.
func (s *Sender) keyFor(ctx context.Context, tenant tenancy.TenantID, record *internalv1.PushTargetRecord) (*secrets.Key, error) {
	key, err := s.cfg.Catalog.SecretsKey(ctx)
	if err != nil || record == nil || canDecrypt(key, tenant, record) {
		return key, err
	}
	return s.cfg.Catalog.ReadSecretsKey(ctx)
}

// ownerOf describes the caller.
func (s *Sender) ownerOf(ctx context.Context, ns namespace, scope string) (*internalv1.PushOwner, error) {
	p, _ := tenancy.FromContext(ctx)
	owner := &internalv1.PushOwner{Actor: p.Actor(), Issuer: p.Issuer, Location: s.location(ns), SecretScope: scope}
	if p.KeyID == "" {
		return owner, nil
	}
	own, err := s.cfg.Catalog.APIKey(ctx, p.KeyID)
	if err != nil {
		return nil, err
	}
	if own.Person != "" {
		owner.Person = own.Person // the target outlives the key if someone else rotates it
	}
	key, err := s.cfg.Catalog.LatestAPIKey(ctx, p.KeyID) // earlier versions rotated keys without recording the origin
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		key, err = own, nil
	}
	if err != nil {
		return nil, err
	}
	owner.KeyOrigin = cmp.Or(key.Origin, key.ID)
	return owner, nil
}

// isRevoked reports whether a target's credential is no longer valid. A valid credential is checked from memory.
func (s *Sender) isRevoked(ctx context.Context, ns namespace, name string, owner *internalv1.PushOwner) (bool, error) {
	return s.hasLost(ctx, ns, owner, func(p tenancy.Permissions) bool { return p.Allow(manages, ns.name, tenancy.OneKey([]byte(name))) })
}

// hasLost reports whether a credential has ended, or no longer has sufficient permissions.
func (s *Sender) hasLost(ctx context.Context, ns namespace, owner *internalv1.PushOwner, suffice func(tenancy.Permissions) bool) (bool, error) {
	if owner.GetIssuer() != "" {
		exists, err := s.cfg.Catalog.HasIssuer(ctx, ns.tenant, owner.GetIssuer())
		return err == nil && !exists, err
	}
	if isPerson(owner) {
		settings, err := s.cfg.Catalog.SSO(ctx, ns.tenant)
		if err != nil || suffice(allRoles(settings)) {
			return false, err
		}
		settings, err = s.cfg.Catalog.ReadSSO(ctx, ns.tenant) // the cache may lack a new role
		return err == nil && !suffice(allRoles(settings)), err
	}
	origin := owner.GetKeyOrigin()
	if origin == "" {
		return false, nil
	}
	latest, _ := s.latestKeys.Get(origin)
	key, err := s.cfg.Catalog.LatestAPIKey(ctx, cmp.Or(latest, origin))
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		key, err = s.cfg.Catalog.SuccessorAPIKey(ctx, ns.tenant, origin)
	}
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if key.ID != origin {
		s.latestKeys.Add(origin, key.ID)
	}
	expired := !key.Expire.IsZero() && !time.Now().Before(key.Expire)
	return expired || key.Tenant != ns.tenant || !suffice(key.Permissions), nil
}

// keyLimitsOf returns the limits of the API key that set a target, or nil. Call it after isRevoked, which has cached that key.
func (s *Sender) keyLimitsOf(ctx context.Context, owner *internalv1.PushOwner) *tenancy.KeyLimits {
	origin := owner.GetKeyOrigin()
	if origin == "" {
		return nil
	}
	latest, _ := s.latestKeys.Get(origin)
	key, err := s.cfg.Catalog.APIKey(ctx, cmp.Or(latest, origin))
	if err != nil {
		return nil
	}
	return key.Limits
}

func isPerson(owner *internalv1.PushOwner) bool { return strings.HasPrefix(owner.GetActor(), "user:") }

// allRoles returns the permissions of a person with every role. A target or trigger outlives the session that set it,
// so the person's own roles are not known.
func allRoles(settings *internalv1.SSORecord) tenancy.Permissions {
	var all tenancy.Permissions
	for _, role := range settings.GetProvider().GetRoles() {
		if permissions, err := tenancy.ParsePermissions(role.GetPermissions()); err == nil {
			all = append(all, permissions...)
		}
	}
	return all
}
