package etcdusers

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Several Kamaji control planes can share one user, each with a role of its own. Removing one control plane deletes that user.
//
// U2: deleting a user never removes keys that one of its roles covers. Its tenant is kept without a user instead, and remembers the roles.
// A user of the same name gets the tenant back, and so does a new user who is granted one of its homes.

// etcdFormerRolesMax bounds the roles that a tenant remembers.
const etcdFormerRolesMax = 64

// keptFor returns the record that replaces a deleted user, or nil if no role can cover any of its keys.
func (e *etcdChange) keptFor(ctx context.Context, o *etcdOwner) (*internalv1.EtcdUser, error) {
	roles, err := e.formerRoles(ctx, o.user)
	if err != nil {
		return nil, err
	}
	roles = slices.DeleteFunc(append(roles, o.user.GetRoles()...), func(r *internalv1.EtcdRole) bool { return len(r.GetPermissions()) == 0 })
	if len(roles) == 0 || o.Message.GetState() == tenants.Deleting {
		return nil, nil //nolint:nilnil // the tenant is not kept
	}
	if len(roles) > etcdFormerRolesMax {
		return nil, etcdStateError("delete some of them first", "more than %d roles cover the keys of this user", etcdFormerRolesMax)
	}
	kept := &internalv1.EtcdUser{AllowList: o.user.GetAllowList(), Limits: o.user.GetLimits()}
	var granted []string
	for _, role := range roles {
		kept.FormerRoles = append(kept.FormerRoles, role.GetName())
		for _, p := range role.GetPermissions() {
			home, _ := HomeOf(p.GetPrefix())
			granted = append(granted, string(home))
		}
	}
	for _, home := range o.user.GetHomes() { // an unused home becomes free for other users
		used := slices.Contains(granted, string(home))
		if !used {
			if used, err = e.catalog.namespaces.HasKeys(ctx, o.id, tenancy.DefaultNamespace, fmt.Appendf(nil, "/%s/", home)); err != nil {
				return nil, err
			}
		}
		if used {
			kept.Homes = append(kept.Homes, home)
		}
	}
	return kept, nil
}

// formerRoles reads the roles of a tenant's deleted users. It skips roles that were deleted or reassigned.
func (e *etcdChange) formerRoles(ctx context.Context, user *internalv1.EtcdUser) (roles []*internalv1.EtcdRole, err error) {
	for _, name := range user.GetFormerRoles() {
		r, err := e.name(ctx, RolesPrefix+name)
		if err != nil {
			return nil, err
		}
		if role := r.Message.GetRole(); role != nil {
			roles = append(roles, role)
		}
	}
	return roles, nil
}

// isKept reports whether the tenant has outlived its user.
func (o *etcdOwner) isKept() bool { return o.awaitsUser() && len(o.user.GetFormerRoles()) > 0 }

// tenant reads a tenant by its id.
func (e *etcdChange) tenant(ctx context.Context, id tenancy.TenantID) (*etcdOwner, error) {
	r, err := e.catalog.store.ReadTenant(ctx, id)
	return &etcdOwner{id: id, Record: r, user: proto.CloneOf(r.Message.GetEtcdUser())}, err
}

// keptTenant finds the tenant that was kept when a user of this name was deleted; nil if there is none.
func (e *etcdChange) keptTenant(ctx context.Context, name string) (*etcdOwner, error) {
	candidates := []tenancy.TenantID{tenancy.TenantID(name), hashedTenant(name, hashedReadableMax)}
	err := e.numberedTenants(ctx, name, func(id tenancy.TenantID, r *internalv1.TenantRecord) {
		if r.GetState() != tenants.Deleting {
			candidates = append(candidates, id)
		}
	})
	if err != nil {
		return nil, err
	}
	for _, id := range candidates {
		owner, err := e.tenant(ctx, id)
		if err != nil || owner.isKept() && owner.Message.GetDescription() == etcdDescription(name) {
			return owner, err
		}
	}
	return nil, nil //nolint:nilnil // there is none
}

// ReleaseEtcdTenant deletes a tenant that has outlived its user, if its default namespace has no keys and no former role covers a key
// elsewhere. It leaves all other tenants alone. A failure is only logged, because keeping the tenant is safe.
func (c *Users) ReleaseEtcdTenant(ctx context.Context, id tenancy.TenantID) {
	err := c.changeEtcd(ctx, func(e *etcdChange) error {
		owner, err := e.tenant(ctx, id)
		if err != nil || !owner.isKept() || rules.IsProtected(owner.Message) {
			return err
		}
		if needed, err := e.isNeeded(ctx, owner); err != nil || needed {
			return err
		}
		if err := rules.CheckAllHandedOver(ctx, c.store, id); err != nil {
			return err
		}
		owner.user = nil
		return e.deleteTenant(ctx, owner, tenants.GraceDefault, "deleted: its etcd user was deleted, and no role covers any of its keys")
	})
	if err != nil {
		c.log.Warn("cannot check whether the tenant of a deleted etcd user is still needed; keeping it", "tenant", string(id), "err", err)
	}
}

func (e *etcdChange) isNeeded(ctx context.Context, o *etcdOwner) (bool, error) {
	if used, err := e.catalog.namespaces.HasKeys(ctx, o.id, tenancy.DefaultNamespace, nil); err != nil || used {
		return used, err
	}
	roles, err := e.formerRoles(ctx, o.user)
	if err != nil {
		return false, err
	}
	namespaces, err := e.catalog.store.Names(ctx, store.Span{Prefix: store.NamespacePrefix(o.id)})
	if err != nil {
		return false, err
	}
	for _, role := range roles {
		for _, p := range role.GetPermissions() {
			for _, namespace := range namespaces {
				if used, err := e.catalog.namespaces.HasKeys(ctx, o.id, namespace, p.GetPrefix()); err != nil || used {
					return used, err
				}
			}
		}
	}
	return false, nil
}
