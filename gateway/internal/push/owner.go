package push

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/catalog"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// manages is the permission that changing a target requires. A target can read all of its queue's messages.
const manages = tenancy.ActionQueuePush | tenancy.ActionQueueReceive

// scopePrefix starts the scope of a target's secrets. The cluster ID and the tenant follow.
const scopePrefix = "push/"

func (s *Sender) location(ns namespace) string { return catalog.Location(s.cfg.ClusterID, ns.id) }

// secretScope returns the scope of a target's secrets, which keeps a tenant from using the secrets in a copy of another tenant's
// namespace. A restored target keeps its scope if this cluster has inherited the key. current can be nil.
func (s *Sender) secretScope(ctx context.Context, tenant tenancy.TenantID, current *internalv1.PushOwner) (string, error) {
	readable, err := HasSecrets(ctx, s.cfg.Catalog, s.cfg.ClusterID, tenant, current)
	if readable {
		return current.GetSecretScope(), nil
	}
	return scopePrefix + s.cfg.ClusterID + "/" + string(tenant), err
}

// HasSecrets reports whether a tenant of the given cluster can use the secrets of a target.
func HasSecrets(ctx context.Context, records *catalog.Catalog, clusterID string, tenant tenancy.TenantID, owner *internalv1.PushOwner) (bool, error) {
	origin, name, _ := strings.Cut(strings.TrimPrefix(owner.GetSecretScope(), scopePrefix), "/")
	switch {
	case name != string(tenant):
		return false, nil
	case origin == clusterID:
		return true, nil
	default:
		return records.InheritsSecrets(ctx, origin)
	}
}

// ownerOf describes the caller. current is the target's present owner, or nil.
func (s *Sender) ownerOf(ctx context.Context, ns namespace, current *internalv1.PushOwner) (*internalv1.PushOwner, error) {
	scope, err := s.secretScope(ctx, ns.tenant, current)
	if err != nil {
		return nil, err
	}
	p, _ := tenancy.FromContext(ctx)
	owner := &internalv1.PushOwner{Actor: p.Actor(), Issuer: p.Issuer, Location: s.location(ns), SecretScope: scope}
	if p.KeyID == "" {
		return owner, nil
	}
	key, err := s.cfg.Catalog.LatestAPIKey(ctx, p.KeyID) // earlier versions rotated keys without recording the origin
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		key, err = s.cfg.Catalog.APIKey(ctx, p.KeyID)
	}
	if err != nil {
		return nil, err
	}
	owner.KeyOrigin = cmp.Or(key.Origin, key.ID)
	return owner, nil
}

// isRevoked reports whether a target's credential is no longer valid. A valid credential is checked from memory.
func (s *Sender) isRevoked(ctx context.Context, ns namespace, name string, owner *internalv1.PushOwner) (bool, error) {
	if owner.GetIssuer() != "" {
		exists, err := s.cfg.Catalog.HasIssuer(ctx, ns.tenant, owner.GetIssuer())
		return err == nil && !exists, err
	}
	if isPerson(owner) {
		settings, err := s.cfg.Catalog.SSO(ctx, ns.tenant)
		if err != nil || rolesManage(settings, ns, name) {
			return false, err
		}
		settings, err = s.cfg.Catalog.ReadSSO(ctx, ns.tenant) // the cache may lack a new role
		return err == nil && !rolesManage(settings, ns, name), err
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
	return expired || key.Tenant != ns.tenant || !key.Permissions.Allow(manages, ns.name, tenancy.OneKey([]byte(name))), nil
}

func isPerson(owner *internalv1.PushOwner) bool { return strings.HasPrefix(owner.GetActor(), "user:") }

// rolesManage reports whether a person with every role could manage a target. A target outlives the session that set it,
// so the person's own roles are not known.
func rolesManage(settings *internalv1.SSORecord, ns namespace, name string) bool {
	var all tenancy.Permissions
	for _, role := range settings.GetProvider().GetRoles() {
		if permissions, err := tenancy.ParsePermissions(role.GetPermissions()); err == nil {
			all = append(all, permissions...)
		}
	}
	return all.Allow(manages, ns.name, tenancy.OneKey([]byte(name)))
}
