package etcdusers

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// Users maps etcd users and roles to tenants and API keys.
type Users struct {
	store      *store.Store
	clock      *clock.Clock
	log        *slog.Logger
	audit      *audit.Writer
	allocator  *cluster.Allocator
	tenants    *tenants.Registry
	client     *namespaces.ShardClient
	namespaces *namespaces.Table

	// sweptName is the position of sweepRevocations. allocator.mu protects it.
	sweptName string
}

// NewUsers creates the Users from the parts of the catalog that it uses.
func NewUsers(
	st *store.Store, clk *clock.Clock, log *slog.Logger, auditor *audit.Writer, allocator *cluster.Allocator,
	registry *tenants.Registry, client *namespaces.ShardClient, names *namespaces.Table,
) *Users {
	return &Users{
		store: st, clock: clk, log: log, audit: auditor, allocator: allocator, tenants: registry, client: client,
		namespaces: names,
	}
}

// An etcd user is a tenant with one API key, whose permissions come from the user's roles. The user and its roles
// are stored in the tenant's record, so tenant backups include them.
//
// U1: the records under etcd-users/, etcd-roles/ and etcd-homes/ point to the tenant whose record has these names.
// A transaction that changes one of them also rewrites that tenant's record.

const (
	etcdUsersPrefix = "etcd-users/"
	// RolesPrefix starts the keys of roles.
	RolesPrefix     = "etcd-roles/"
	etcdHomesPrefix = "etcd-homes/"
)

// ListedMax limits a list of users or roles, because the etcd API has no pagination.
const ListedMax = 10_000

// Errors that have an equivalent in etcd.
var (
	ErrUserExists           = errors.New("the etcd user exists")
	ErrUserNotFound         = errors.New("etcd user not found")
	ErrRoleExists           = errors.New("the etcd role exists")
	ErrRoleNotFound         = errors.New("etcd role not found")
	ErrRoleNotGranted       = errors.New("the etcd user does not have the role")
	ErrPermissionNotGranted = errors.New("the etcd role does not have the permission")
)

// etcdStateError rejects a request that etcd would accept, but that cannot be mapped to tenants.
func etcdStateError(advice, format string, args ...any) error {
	return rules.StateError(fmt.Sprintf(format, args...), advice)
}

// Password is a hashed password. The zero value means no password.
type Password struct{ Salt, SecretHash []byte }

// EtcdUser looks up a user's tenant, using the cache. It returns ErrUserNotFound for an unknown user.
func (c *Users) EtcdUser(ctx context.Context, name string) (*tenants.Tenant, error) {
	tenant, err := c.etcdTenant(ctx, etcdUsersPrefix+name)
	if err == nil && tenant.EtcdUser.GetName() != name {
		return nil, ErrUserNotFound // the tenant name was reused
	}
	return tenant, err
}

func (c *Users) etcdTenant(ctx context.Context, key string) (*tenants.Tenant, error) {
	id, err := store.Find(ctx, c.store, key, ErrUserNotFound, func(r *internalv1.EtcdNameRecord) (tenancy.TenantID, error) {
		return tenancy.TenantID(r.GetTenant()), nil
	})
	if err != nil {
		return nil, err
	}
	tenant, err := c.tenants.Tenant(ctx, id)
	if errors.Is(err, tenancy.ErrTenantNotFound) {
		err = ErrUserNotFound
	}
	return tenant, err
}

// EtcdUserRoles returns a user's roles or ErrUserNotFound. The read is linearizable.
func (c *Users) EtcdUserRoles(ctx context.Context, name string) (roles []string, err error) {
	err = c.changeEtcd(ctx, func(e *etcdChange) error {
		owner, err := e.user(ctx, name)
		if err != nil {
			return err
		}
		for _, role := range owner.user.GetRoles() {
			roles = append(roles, role.GetName())
		}
		return nil
	})
	return roles, err
}

// ListEtcdUsers lists the user names. It fails if there are more than ListedMax.
func (c *Users) ListEtcdUsers(ctx context.Context) ([]string, error) {
	return c.etcdNames(ctx, etcdUsersPrefix, "users")
}

func (c *Users) etcdNames(ctx context.Context, prefix, what string) ([]string, error) {
	names, err := c.store.Names(ctx, store.Span{Prefix: prefix, Limit: ListedMax + 1})
	if len(names) > ListedMax {
		return nil, etcdStateError("`flotilla tenant list` lists their tenants in pages", "there are more than %d %s, which is too many for one response", ListedMax, what)
	}
	return names, err
}

// AddEtcdUser adds a user, or returns ErrUserExists. It reuses the tenant that was kept when the user was
// deleted, or that holds the keys under /<name>/. Otherwise it creates a tenant with the given namespaces.
func (c *Users) AddEtcdUser(ctx context.Context, name string, password Password, namespaces []string) error {
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	c.sweepRevocations(ctx)
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		present, err := e.owner(ctx, etcdUsersPrefix+name)
		if err != nil {
			return err
		}
		if present != nil {
			return ErrUserExists
		}
		owner, err := e.keptTenant(ctx, name)
		if err == nil && owner == nil {
			owner, err = e.owner(ctx, etcdHomesPrefix+name)
		}
		if err == nil && !owner.awaitsUser() {
			owner, err = e.createTenant(ctx, name, namespaces)
		}
		if err != nil {
			return err
		}
		owner.user.Name, owner.user.Salt, owner.user.SecretHash = name, password.Salt, password.SecretHash
		if err := c.inheritRevocations(ctx, &e.Txn, owner.user); err != nil {
			return err
		}
		return e.store(ctx, owner, fmt.Sprintf("etcd user %q added", name))
	})
}

// SetEtcdPassword changes a user's password, which replaces its API key. It returns ErrUserNotFound.
func (c *Users) SetEtcdPassword(ctx context.Context, name string, password Password) error {
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		owner, err := e.user(ctx, name)
		if err != nil {
			return err
		}
		owner.user.Salt, owner.user.SecretHash = password.Salt, password.SecretHash
		return e.store(ctx, owner, fmt.Sprintf("password of the etcd user %q changed", name))
	})
}

// DeleteEtcdUser deletes a user. Its roles stay, as they do in etcd. Its tenant is deleted with the default grace period, unless one of those
// roles covers a key (kept.go). A tenant that was being deleted already keeps its own grace period. It returns ErrUserNotFound.
func (c *Users) DeleteEtcdUser(ctx context.Context, name string) error {
	var id tenancy.TenantID
	var kept bool
	err := c.changeEtcd(ctx, func(e *etcdChange) error {
		owner, err := e.user(ctx, name)
		if err != nil {
			return err
		}
		if err := rules.CheckAllHandedOver(ctx, c.store, owner.id); err != nil {
			return err
		}
		for _, role := range owner.user.GetRoles() {
			e.Put(RolesPrefix+role.GetName(), &internalv1.EtcdNameRecord{Role: role})
		}
		id = owner.id
		if owner.user, err = e.keptFor(ctx, owner); err != nil {
			return err
		}
		if kept = owner.user != nil; kept {
			return e.store(ctx, owner, fmt.Sprintf("etcd user %q deleted; its tenant is kept while its roles cover keys", name))
		}
		return e.deleteTenant(ctx, owner, tenants.GraceDefault, fmt.Sprintf("etcd user %q and its tenant deleted", name))
	})
	if err == nil && kept {
		c.ReleaseEtcdTenant(ctx, id)
	}
	return err
}

// An etcdOwner is a user's tenant within a transaction.
type etcdOwner struct {
	id tenancy.TenantID
	store.Record[*internalv1.TenantRecord]
	// user is the edited user. The record has the original.
	user *internalv1.EtcdUser
	// renew creates a new API key even if an operator has revoked the previous key.
	renew bool
}

// awaitsUser reports whether the tenant holds keys for a future user.
func (o *etcdOwner) awaitsUser() bool {
	return o != nil && o.user.GetName() == "" && o.Message.GetState() != tenants.Deleting
}

// An etcdChange is a transaction on users and roles.
type etcdChange struct {
	store.Txn
	catalog *Users
}

// changeEtcd runs edit and commits its writes. It retries on conflicts.
func (c *Users) changeEtcd(ctx context.Context, edit func(*etcdChange) error) error {
	return store.RetryConflicts(ctx, func() error {
		e := &etcdChange{catalog: c}
		if err := edit(e); err != nil || len(e.Keys) == 0 {
			return err
		}
		return c.store.Commit(ctx, &e.Txn)
	})
}

// name reads the record of a name, and makes the commit depend on it.
func (e *etcdChange) name(ctx context.Context, key string) (store.Record[*internalv1.EtcdNameRecord], error) {
	r, err := store.Read(ctx, e.catalog.store, key, &internalv1.EtcdNameRecord{})
	e.Expect(key, r.Revision)
	return r, err
}

// owner reads the tenant that an index key points to, or returns nil.
func (e *etcdChange) owner(ctx context.Context, key string) (*etcdOwner, error) {
	r, err := e.name(ctx, key)
	if err != nil {
		return nil, err
	}
	return e.ownerOf(ctx, key, r.Message)
}

func (e *etcdChange) ownerOf(ctx context.Context, key string, name *internalv1.EtcdNameRecord) (*etcdOwner, error) {
	id := tenancy.TenantID(name.GetTenant())
	if id == "" {
		return nil, nil //nolint:nilnil // a free name is not an error
	}
	owner, err := e.tenant(ctx, id)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(KeysOf(owner.user), key) {
		return nil, store.ErrConflict // it changed between the two reads (U1)
	}
	return owner, nil
}

// user reads the tenant of a user, or returns ErrUserNotFound.
func (e *etcdChange) user(ctx context.Context, name string) (*etcdOwner, error) {
	owner, err := e.owner(ctx, etcdUsersPrefix+name)
	if err == nil && owner == nil {
		err = ErrUserNotFound
	}
	return owner, err
}

// KeysOf lists the index keys that point to a user's tenant.
func KeysOf(user *internalv1.EtcdUser) (keys []string) {
	if user.GetName() != "" {
		keys = append(keys, etcdUsersPrefix+user.GetName())
	}
	for _, role := range user.GetRoles() {
		keys = append(keys, RolesPrefix+role.GetName())
	}
	for _, home := range user.GetHomes() {
		keys = append(keys, etcdHomesPrefix+string(home))
	}
	return keys
}

// UpdateIndex adds the index updates for a changed user to t (U1). It skips keys that t already writes. If the user
// is deleted, it also revokes its certificates (U3).
func UpdateIndex(t *store.Txn, tenant tenancy.TenantID, before, after *internalv1.EtcdUser) {
	had, has := KeysOf(before), KeysOf(after)
	for _, key := range had {
		if !slices.Contains(has, key) && !slices.Contains(t.Keys, key) {
			t.Remove(key)
			if key == etcdUsersPrefix+before.GetName() {
				revokeCertificates(t, before)
			}
		}
	}
	for _, key := range has {
		if !slices.Contains(had, key) && !slices.Contains(t.Keys, key) {
			t.Put(key, &internalv1.EtcdNameRecord{Tenant: string(tenant)})
		}
	}
}

// store writes a user, its index keys, its API key and an audit log entry.
func (e *etcdChange) store(ctx context.Context, o *etcdOwner, detail string) error {
	if err := e.storeKey(ctx, o); err != nil {
		return err
	}
	UpdateIndex(&e.Txn, o.id, o.Message.GetEtcdUser(), o.user)
	o.Message.EtcdUser = o.user
	e.Replace(store.TenantKey(o.id), o.Revision, o.Message)
	e.catalog.audit.Add(ctx, &e.Txn, rules.RefOf(o.id, o.Message), string(o.id), detail)
	return nil
}

// storeKey updates a user's API key to match its roles. If permissions shrink or the password changes, the key is
// replaced, which closes its streams. A user without permissions gets no key, because a key without permissions is
// unrestricted.
func (e *etcdChange) storeKey(ctx context.Context, o *etcdOwner) error {
	before, permissions := o.Message.GetEtcdUser(), permissionsOf(o.user)
	if _, err := tenancy.ParsePermissions(permissions.Proto()); err != nil {
		return err
	}
	key := tenants.APIKey{Tenant: o.id, CreateTime: e.catalog.clock.Now(), Description: etcdDescription(o.user.GetName()), Permissions: permissions}
	if id := before.GetKeyId(); id != "" {
		r, err := e.catalog.store.ReadAPIKey(ctx, id)
		if err != nil {
			return err
		}
		e.Expect(store.APIKeyKey(id), r.Revision)
		samePassword := bytes.Equal(before.GetSalt(), o.user.GetSalt())
		grows := permissionsOf(before).Within(permissions) && samePassword
		switch {
		case !r.Exists() && samePassword && !o.renew:
			return nil // an operator has revoked it
		case !r.Exists() && samePassword && o.user != nil:
			o.user.Salt, o.user.SecretHash = nil, nil // do not reuse the revoked key's secret
		case r.Exists() && grows && r.Message.GetExpireTimeMs() == 0:
			r.Message.Permissions = permissions.Proto()
			e.Put(store.APIKeyKey(id), r.Message)
			return nil
		case r.Exists():
			tenants.RemoveAPIKey(&e.Txn, o.id, id, e.catalog.clock.Now())
			o.Message.ApiKeys = max(o.Message.GetApiKeys(), 1) - 1
			key.Expire = rules.TimeOf(r.Message.GetExpireTimeMs())
		}
	}
	if len(permissions) == 0 {
		if o.user != nil {
			o.user.KeyId = ""
		}
		return nil
	}
	made, _, err := auth.GenerateAPIKey(rand.Reader) // the secret is discarded
	if err != nil {
		return err
	}
	hash := made.Hash()
	key.ID, key.SecretHash = made.ID(), hash[:]
	if len(o.user.GetSecretHash()) > 0 {
		key.SecretHash = o.user.GetSecretHash()
	}
	if o.renew {
		key.Expire = time.Time{}
	}
	if key.AllowList, err = allowlist.Parse(o.user.GetAllowList()); err != nil {
		return err
	}
	key.Limits = tenancy.ParseKeyLimits(key.ID, o.user.GetLimits())
	tenants.PutAPIKey(ctx, &e.Txn, &key)
	o.user.KeyId = key.ID
	o.Message.ApiKeys++
	return nil
}

func etcdDescription(name string) string { return "etcd user " + name }

// createTenant adds a new tenant to the change, and spreads its namespaces over different shards where possible.
// The caller must hold allocator.mu.
func (e *etcdChange) createTenant(ctx context.Context, name string, namespaces []string) (*etcdOwner, error) {
	id, err := e.freeTenant(ctx, name)
	if err != nil {
		return nil, err
	}
	placer, err := e.catalog.allocator.NewPlacer(ctx)
	if err != nil {
		return nil, err
	}
	now := e.catalog.clock.Now()
	r := &internalv1.TenantRecord{
		CreateTimeMs: uint64(now.UnixMilli()), Plan: tenancy.PlanDefault, Description: etcdDescription(name), Namespaces: uint64(len(namespaces)),
	}
	placer.Number(r)
	all := placer.Shards
	for _, namespace := range namespaces {
		if len(placer.Shards) == 0 {
			placer.Shards = all
		}
		if err := placer.Place(&e.Txn, id, namespace, now); err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(placer.Shards, func(s cluster.ShardRecord) bool { return s.Chosen }); i >= 0 {
			placer.Shards[0], placer.Shards[i] = placer.Shards[i], placer.Shards[0]
			placer.Shards = placer.Shards[1:]
		}
	}
	placer.Shards = all
	placer.Finish(&e.Txn)
	return &etcdOwner{id: id, Message: r, user: &internalv1.EtcdUser{}}, nil
}

// deleteTenant schedules a tenant for removal after a grace period, and stores it.
func (e *etcdChange) deleteTenant(ctx context.Context, o *etcdOwner, grace time.Duration, detail string) error {
	if o.Message.GetState() != tenants.Deleting {
		if _, err := tenants.ScheduleRemoval(&e.Txn, o.id, o.Message, e.catalog.clock.Now().Add(grace)); err != nil {
			return err
		}
	}
	return e.store(ctx, o, detail+"; its data is removed after "+rules.TimeOf(o.Message.GetPurgeTimeMs()).UTC().Format(time.RFC3339))
}
