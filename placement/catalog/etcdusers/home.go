package etcdusers

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// In etcd, the root user sees the keys of all users. Here, an operator reaches a user's keys through their home,
// the NAME in a /NAME/ prefix. A home belongs to the first user who is granted a permission in it. It is released
// only with that user's tenant, because deleting a role does not delete keys.

const (
	// NameBytesMax bounds the name of a user, a role or a home.
	NameBytesMax = 255
	// etcdHomesMax bounds the homes of a user.
	etcdHomesMax = 64
)

// HomeOf returns the NAME of a key that starts with /NAME/.
func HomeOf(key []byte) (home []byte, ok bool) {
	rest, rooted := bytes.CutPrefix(key, []byte("/"))
	home, _, ok = bytes.Cut(rest, []byte("/"))
	return home, ok && rooted && len(home) > 0 && len(home) <= NameBytesMax
}

// EtcdHome looks up the tenant that owns a home, or returns ErrUserNotFound. A cache miss is confirmed with a
// linearizable read, because the client may just have opened the home through another node.
func (c *Users) EtcdHome(ctx context.Context, home []byte) (*tenants.Tenant, error) {
	key := etcdHomesPrefix + string(home)
	tenant, err := c.etcdTenant(ctx, key)
	if err == nil && hasHome(tenant.EtcdUser, home) {
		return tenant, nil
	}
	err = c.changeEtcd(ctx, func(e *etcdChange) error {
		owner, err := e.owner(ctx, key)
		if err != nil || owner == nil {
			return cmp.Or(err, ErrUserNotFound)
		}
		tenant, err = tenants.TenantOf(owner.id, owner.Message)
		return err
	})
	return tenant, err
}

// OpenEtcdHome assigns an unowned home to the user with the same name. If there is no such user, it creates a
// tenant to hold the keys: Kamaji copies a control plane's keys before it adds the user.
func (c *Users) OpenEtcdHome(ctx context.Context, home []byte, namespaces []string) error {
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		present, err := e.owner(ctx, etcdHomesPrefix+string(home))
		if err != nil || present != nil {
			return err
		}
		owner, err := e.owner(ctx, etcdUsersPrefix+string(home))
		if err == nil && owner == nil {
			owner, err = e.createTenant(ctx, string(home), namespaces)
		}
		if err != nil {
			return err
		}
		if err := addHome(owner.user, home); err != nil {
			return err
		}
		return e.store(ctx, owner, fmt.Sprintf("stores the keys that operators write under \"/%s/\"", home))
	})
}

func hasHome(user *internalv1.EtcdUser, home []byte) bool {
	return slices.ContainsFunc(user.GetHomes(), func(has []byte) bool { return bytes.Equal(has, home) })
}

func addHome(user *internalv1.EtcdUser, home []byte) error {
	if len(user.GetHomes()) >= etcdHomesMax {
		return etcdStateError("use fewer prefixes", "a user can have at most %d prefixes of the form /NAME/", etcdHomesMax)
	}
	user.Homes = append(user.Homes, home)
	return nil
}

// claimHomes assigns the homes of a role's prefixes to a user. It returns the user's tenant, which may have
// changed.
func (e *etcdChange) claimHomes(ctx context.Context, owner *etcdOwner, role *internalv1.EtcdRole) (*etcdOwner, error) {
	for _, p := range role.GetPermissions() {
		home, ok := HomeOf(p.GetPrefix())
		if !ok || hasHome(owner.user, home) {
			continue
		}
		holder, err := e.owner(ctx, etcdHomesPrefix+string(home))
		switch {
		case err != nil:
		case holder == nil:
			err = addHome(owner.user, home)
		case holder.awaitsUser() && owner.Message.GetEtcdUser().GetName() != "" && owner.Message.GetApiKeys() == 0 && len(owner.user.GetHomes()) == 0:
			owner, err = holder, e.moveUser(ctx, owner, holder)
		default:
			err = etcdStateError("give each user a prefix of its own",
				"the keys under \"/%s/\" belong to the tenant %s, and users cannot share keys", home, holder.id)
		}
		if err != nil {
			return nil, err
		}
	}
	return owner, nil
}

// moveUser moves a new user to the tenant that already holds its keys, and deletes the user's empty tenant.
func (e *etcdChange) moveUser(ctx context.Context, from, to *etcdOwner) error {
	if err := e.catalog.namespaces.CheckUnused(ctx, from.id); err != nil {
		return err
	}
	moved := proto.CloneOf(from.user)
	moved.Homes, moved.FormerRoles = to.user.GetHomes(), to.user.GetFormerRoles()
	UpdateIndex(&e.Txn, to.id, to.user, moved)
	to.user, to.Message.Description, from.user = moved, etcdDescription(moved.GetName()), nil
	return e.deleteTenant(ctx, from, 0, fmt.Sprintf("deleted: the etcd user %q has moved to the tenant %s, which has its keys", moved.GetName(), to.id))
}
