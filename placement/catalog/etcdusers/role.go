package etcdusers

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Users cannot share keys, so a role has at most one user. An unassigned role is stored in its own record.

const (
	// etcdRolesMax bounds the roles of a user.
	etcdRolesMax = 16
	// etcdPermissionsMax bounds the permissions of a role.
	etcdPermissionsMax = 32
)

// permissionsOf converts a user's roles to permissions for all namespaces of its tenant. Write access includes
// leases.
func permissionsOf(user *internalv1.EtcdUser) (list tenancy.Permissions) {
	writes := false
	for _, role := range user.GetRoles() {
		for _, p := range role.GetPermissions() {
			var actions tenancy.Action
			if p.GetRead() {
				actions |= tenancy.ActionRead | tenancy.ActionWatch
			}
			if p.GetWrite() {
				actions, writes = actions|tenancy.ActionWrite, true
			}
			list = append(list, tenancy.Permission{Actions: actions, Prefix: p.GetPrefix()})
		}
	}
	if writes {
		list = append(list, tenancy.Permission{Actions: tenancy.ActionLease})
	}
	return list
}

// AddEtcdRole creates a role without permissions, or returns ErrRoleExists.
func (c *Users) AddEtcdRole(ctx context.Context, name string) error {
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		r, err := e.name(ctx, RolesPrefix+name)
		if err != nil {
			return err
		}
		if r.Exists() {
			return ErrRoleExists
		}
		return e.storeRole(ctx, nil, &internalv1.EtcdRole{Name: name}, "added")
	})
}

// EtcdRole returns a role or ErrRoleNotFound. The read is linearizable.
func (c *Users) EtcdRole(ctx context.Context, name string) (role *internalv1.EtcdRole, err error) {
	err = c.changeEtcd(ctx, func(e *etcdChange) (err error) {
		role, _, err = e.role(ctx, name)
		return err
	})
	return role, err
}

// ListEtcdRoles lists the role names. It fails if there are more than ListedMax.
func (c *Users) ListEtcdRoles(ctx context.Context) ([]string, error) {
	return c.etcdNames(ctx, RolesPrefix, "roles")
}

// GrantEtcdPermission sets a role's permission for a prefix, or returns ErrRoleNotFound.
func (c *Users) GrantEtcdPermission(ctx context.Context, name string, p *internalv1.EtcdPermission) error {
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		role, owner, err := e.role(ctx, name)
		if err != nil {
			return err
		}
		at, found := findPermission(role, p.GetPrefix())
		switch {
		case found:
			role.Permissions[at] = p
		case len(role.GetPermissions()) >= etcdPermissionsMax:
			return etcdStateError("use shorter prefixes", "a role can have at most %d permissions", etcdPermissionsMax)
		default:
			role.Permissions = slices.Insert(role.Permissions, at, p)
		}
		if owner != nil {
			if owner, err = e.claimHomes(ctx, owner, role); err != nil {
				return err
			}
		}
		return e.storeRole(ctx, owner, role, fmt.Sprintf("granted access under %q: read %t, write %t", p.GetPrefix(), p.GetRead(), p.GetWrite()))
	})
}

// RevokeEtcdPermission removes a role's permission for a prefix. It returns ErrRoleNotFound or
// ErrPermissionNotGranted.
func (c *Users) RevokeEtcdPermission(ctx context.Context, name string, prefix []byte) error {
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		role, owner, err := e.role(ctx, name)
		if err != nil {
			return err
		}
		at, found := findPermission(role, prefix)
		if !found {
			return ErrPermissionNotGranted
		}
		role.Permissions = slices.Delete(role.Permissions, at, at+1)
		return e.storeRole(ctx, owner, role, fmt.Sprintf("lost access under %q", prefix))
	})
}

// DeleteEtcdRole revokes and deletes a role, or returns ErrRoleNotFound.
func (c *Users) DeleteEtcdRole(ctx context.Context, name string) error {
	var unowned *internalv1.EtcdRole
	err := c.changeEtcd(ctx, func(e *etcdChange) error {
		role, owner, err := e.role(ctx, name)
		if err != nil {
			return err
		}
		detail := fmt.Sprintf("etcd role %q deleted", name)
		e.Remove(RolesPrefix + name)
		if owner == nil {
			unowned = role
			c.audit.Add(ctx, &e.Txn, tenancy.TenantRef{}, name, detail)
			return nil
		}
		at, _ := findRole(owner.user, name)
		owner.user.Roles = slices.Delete(owner.user.Roles, at, at+1)
		return e.store(ctx, owner, detail)
	})
	if err != nil {
		return err
	}
	for _, p := range unowned.GetPermissions() {
		if home, ok := HomeOf(p.GetPrefix()); ok {
			if tenant, err := c.EtcdHome(ctx, home); err == nil {
				c.ReleaseEtcdTenant(ctx, tenant.ID)
			}
		}
	}
	return nil
}

// GrantEtcdRole gives a role to a user. If an operator has revoked the user's API key, it gets a new one.
// It returns ErrUserNotFound or ErrRoleNotFound.
func (c *Users) GrantEtcdRole(ctx context.Context, user, name string) error {
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		owner, err := e.user(ctx, user)
		if err != nil {
			return err
		}
		role, holder, err := e.role(ctx, name)
		if err != nil {
			return err
		}
		if holder != nil && holder.id != owner.id {
			return etcdStateError("give each user a role and a prefix of its own",
				"the role %q belongs to the user %q, and users cannot share keys", name, holder.user.GetName())
		}
		if at, found := findRole(owner.user, name); !found {
			if len(owner.user.GetRoles()) >= etcdRolesMax {
				return etcdStateError("put more permissions into one role", "a user can have at most %d roles", etcdRolesMax)
			}
			owner.user.Roles = slices.Insert(owner.user.Roles, at, role)
		}
		if owner, err = e.claimHomes(ctx, owner, role); err != nil {
			return err
		}
		owner.renew = true
		return e.store(ctx, owner, fmt.Sprintf("etcd role %q granted to the user %q", name, user))
	})
}

// RevokeEtcdRole revokes a role from a user. It returns ErrUserNotFound or ErrRoleNotGranted.
func (c *Users) RevokeEtcdRole(ctx context.Context, user, name string) error {
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		owner, err := e.user(ctx, user)
		if err != nil {
			return err
		}
		at, found := findRole(owner.user, name)
		if !found {
			return ErrRoleNotGranted
		}
		e.Put(RolesPrefix+name, &internalv1.EtcdNameRecord{Role: owner.user.GetRoles()[at]})
		owner.user.Roles = slices.Delete(owner.user.Roles, at, at+1)
		return e.store(ctx, owner, fmt.Sprintf("etcd role %q revoked from the user %q", name, user))
	})
}

// role reads a role and, if it is assigned, its user's tenant. The role then points into that user's record.
func (e *etcdChange) role(ctx context.Context, name string) (*internalv1.EtcdRole, *etcdOwner, error) {
	key := RolesPrefix + name
	r, err := e.name(ctx, key)
	if err != nil {
		return nil, nil, err
	}
	if !r.Exists() {
		return nil, nil, ErrRoleNotFound
	}
	owner, err := e.ownerOf(ctx, key, r.Message)
	if err != nil || owner == nil {
		return r.Message.GetRole(), nil, err
	}
	at, _ := findRole(owner.user, name)
	return owner.user.GetRoles()[at], owner, nil
}

// storeRole writes a role to its user's record, or to its own record if owner is nil.
func (e *etcdChange) storeRole(ctx context.Context, owner *etcdOwner, role *internalv1.EtcdRole, detail string) error {
	detail = fmt.Sprintf("etcd role %q %s", role.GetName(), detail)
	if owner != nil {
		return e.store(ctx, owner, detail)
	}
	e.Put(RolesPrefix+role.GetName(), &internalv1.EtcdNameRecord{Role: role})
	e.catalog.audit.Add(ctx, &e.Txn, tenancy.TenantRef{}, role.GetName(), detail)
	return nil
}

func findRole(user *internalv1.EtcdUser, name string) (at int, found bool) {
	return slices.BinarySearchFunc(user.GetRoles(), name, func(r *internalv1.EtcdRole, name string) int { return strings.Compare(r.GetName(), name) })
}

func findPermission(role *internalv1.EtcdRole, prefix []byte) (at int, found bool) {
	return slices.BinarySearchFunc(role.GetPermissions(), prefix, func(p *internalv1.EtcdPermission, prefix []byte) int {
		return bytes.Compare(p.GetPrefix(), prefix)
	})
}
