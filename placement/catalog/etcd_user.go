package catalog

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// etcdCatalog maps etcd users and roles to tenants and API keys.
type etcdCatalog struct {
	*common
	allocator  *allocator
	moves      *moveCatalog
	tenants    *tenantCatalog
	namespaces *namespaceCatalog
	// sweptName is the position of sweepRevocations. allocator.mu protects it.
	sweptName string
}

// An etcd user is a tenant with one API key, whose permissions come from the user's roles. The user and its roles
// are stored in the tenant's record, so tenant backups include them.
//
// U1: the records under etcd-users/, etcd-roles/ and etcd-homes/ point to the tenant whose record has these names.
// A transaction that changes one of them also rewrites that tenant's record.

const (
	etcdUsersPrefix = "etcd-users/"
	etcdRolesPrefix = "etcd-roles/"
	etcdHomesPrefix = "etcd-homes/"
)

// EtcdListedMax limits a list of users or roles, because the etcd API has no pagination.
const EtcdListedMax = 10_000

// Errors that have an equivalent in etcd.
var (
	ErrEtcdUserExists           = errors.New("the etcd user exists")
	ErrEtcdUserNotFound         = errors.New("etcd user not found")
	ErrEtcdRoleExists           = errors.New("the etcd role exists")
	ErrEtcdRoleNotFound         = errors.New("etcd role not found")
	ErrEtcdRoleNotGranted       = errors.New("the etcd user does not have the role")
	ErrEtcdPermissionNotGranted = errors.New("the etcd role does not have the permission")
)

// etcdStateError rejects a request that etcd would accept, but that cannot be mapped to tenants.
func etcdStateError(advice, format string, args ...any) error {
	return stateError(fmt.Sprintf(format, args...), advice)
}

// EtcdPassword is a hashed password. The zero value means no password.
type EtcdPassword struct{ Salt, SecretHash []byte }

// EtcdUser looks up a user's tenant, using the cache. It returns ErrEtcdUserNotFound for an unknown user.
func (c *etcdCatalog) EtcdUser(ctx context.Context, name string) (*Tenant, error) {
	tenant, err := c.etcdTenant(ctx, etcdUsersPrefix+name)
	if err == nil && tenant.EtcdUser.GetName() != name {
		return nil, ErrEtcdUserNotFound // the tenant name was reused
	}
	return tenant, err
}

func (c *etcdCatalog) etcdTenant(ctx context.Context, key string) (*Tenant, error) {
	id, err := store.Find(ctx, c.store, key, ErrEtcdUserNotFound, func(r *internalv1.EtcdNameRecord) (tenancy.TenantID, error) {
		return tenancy.TenantID(r.GetTenant()), nil
	})
	if err != nil {
		return nil, err
	}
	tenant, err := c.tenants.Tenant(ctx, id)
	if errors.Is(err, tenancy.ErrTenantNotFound) {
		err = ErrEtcdUserNotFound
	}
	return tenant, err
}

// EtcdUserRoles returns a user's roles or ErrEtcdUserNotFound. The read is linearizable.
func (c *etcdCatalog) EtcdUserRoles(ctx context.Context, name string) (roles []string, err error) {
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

// ListEtcdUsers lists the user names. It fails if there are more than EtcdListedMax.
func (c *etcdCatalog) ListEtcdUsers(ctx context.Context) ([]string, error) {
	return c.etcdNames(ctx, etcdUsersPrefix, "users")
}

func (c *etcdCatalog) etcdNames(ctx context.Context, prefix, what string) ([]string, error) {
	names, err := c.store.Names(ctx, store.Span{Prefix: prefix, Limit: EtcdListedMax + 1})
	if len(names) > EtcdListedMax {
		return nil, etcdStateError("`flotilla tenant list` lists their tenants in pages", "there are more than %d %s, which is too many for one response", EtcdListedMax, what)
	}
	return names, err
}

// AddEtcdUser adds a user, or returns ErrEtcdUserExists. It reuses the tenant that was kept when the user was
// deleted, or that holds the keys under /<name>/. Otherwise it creates a tenant with the given namespaces.
func (c *etcdCatalog) AddEtcdUser(ctx context.Context, name string, password EtcdPassword, namespaces []string) error {
	c.allocator.mu.Lock()
	defer c.allocator.mu.Unlock()
	c.sweepRevocations(ctx)
	return c.changeEtcd(ctx, func(e *etcdChange) error {
		present, err := e.owner(ctx, etcdUsersPrefix+name)
		if err != nil {
			return err
		}
		if present != nil {
			return ErrEtcdUserExists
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

// SetEtcdPassword changes a user's password, which replaces its API key. It returns ErrEtcdUserNotFound.
func (c *etcdCatalog) SetEtcdPassword(ctx context.Context, name string, password EtcdPassword) error {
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
// roles covers a key (etcd_kept.go). A tenant that was being deleted already keeps its own grace period. It returns ErrEtcdUserNotFound.
func (c *etcdCatalog) DeleteEtcdUser(ctx context.Context, name string) error {
	var id tenancy.TenantID
	var kept bool
	err := c.changeEtcd(ctx, func(e *etcdChange) error {
		owner, err := e.user(ctx, name)
		if err != nil {
			return err
		}
		if err := c.moves.checkAllHandedOver(ctx, owner.id); err != nil {
			return err
		}
		for _, role := range owner.user.GetRoles() {
			e.Put(etcdRolesPrefix+role.GetName(), &internalv1.EtcdNameRecord{Role: role})
		}
		id = owner.id
		if owner.user, err = e.keptFor(ctx, owner); err != nil {
			return err
		}
		if kept = owner.user != nil; kept {
			return e.store(ctx, owner, fmt.Sprintf("etcd user %q deleted; its tenant is kept while its roles cover keys", name))
		}
		return e.deleteTenant(ctx, owner, GraceDefault, fmt.Sprintf("etcd user %q and its tenant deleted", name))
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
	return o != nil && o.user.GetName() == "" && o.Message.GetState() != TenantDeleting
}

// An etcdChange is a transaction on users and roles.
type etcdChange struct {
	store.Txn
	catalog *etcdCatalog
}

// changeEtcd runs edit and commits its writes. It retries on conflicts.
func (c *etcdCatalog) changeEtcd(ctx context.Context, edit func(*etcdChange) error) error {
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
	if !slices.Contains(etcdKeysOf(owner.user), key) {
		return nil, ErrConflict // it changed between the two reads (U1)
	}
	return owner, nil
}

// user reads the tenant of a user, or returns ErrEtcdUserNotFound.
func (e *etcdChange) user(ctx context.Context, name string) (*etcdOwner, error) {
	owner, err := e.owner(ctx, etcdUsersPrefix+name)
	if err == nil && owner == nil {
		err = ErrEtcdUserNotFound
	}
	return owner, err
}

// etcdKeysOf lists the index keys that point to a user's tenant.
func etcdKeysOf(user *internalv1.EtcdUser) (keys []string) {
	if user.GetName() != "" {
		keys = append(keys, etcdUsersPrefix+user.GetName())
	}
	for _, role := range user.GetRoles() {
		keys = append(keys, etcdRolesPrefix+role.GetName())
	}
	for _, home := range user.GetHomes() {
		keys = append(keys, etcdHomesPrefix+string(home))
	}
	return keys
}

// updateEtcdIndex adds the index updates for a changed user to t (U1). It skips keys that t already writes. If the user
// is deleted, it also revokes its certificates (U3).
func updateEtcdIndex(t *store.Txn, tenant tenancy.TenantID, before, after *internalv1.EtcdUser) {
	had, has := etcdKeysOf(before), etcdKeysOf(after)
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
	updateEtcdIndex(&e.Txn, o.id, o.Message.GetEtcdUser(), o.user)
	o.Message.EtcdUser = o.user
	e.Replace(store.TenantKey(o.id), o.Revision, o.Message)
	e.catalog.audit(ctx, &e.Txn, refOf(o.id, o.Message), string(o.id), detail)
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
	key := APIKey{Tenant: o.id, CreateTime: e.catalog.now(), Description: etcdDescription(o.user.GetName()), Permissions: permissions}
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
			removeAPIKey(&e.Txn, o.id, id, e.catalog.now())
			o.Message.ApiKeys = max(o.Message.GetApiKeys(), 1) - 1
			key.Expire = timeOf(r.Message.GetExpireTimeMs())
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
	putAPIKey(ctx, &e.Txn, &key)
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
	placer, err := e.catalog.allocator.newPlacer(ctx)
	if err != nil {
		return nil, err
	}
	now := e.catalog.now()
	r := &internalv1.TenantRecord{
		CreateTimeMs: uint64(now.UnixMilli()), Plan: tenancy.PlanDefault, Description: etcdDescription(name), Namespaces: uint64(len(namespaces)),
	}
	placer.number(r)
	all := placer.shards
	for _, namespace := range namespaces {
		if len(placer.shards) == 0 {
			placer.shards = all
		}
		if err := placer.place(&e.Txn, id, namespace, now); err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(placer.shards, func(s shardRecord) bool { return s.chosen }); i >= 0 {
			placer.shards[0], placer.shards[i] = placer.shards[i], placer.shards[0]
			placer.shards = placer.shards[1:]
		}
	}
	placer.shards = all
	placer.finish(&e.Txn)
	return &etcdOwner{id: id, Record: store.Record[*internalv1.TenantRecord]{Message: r}, user: &internalv1.EtcdUser{}}, nil
}

// deleteTenant schedules a tenant for removal after a grace period, and stores it.
func (e *etcdChange) deleteTenant(ctx context.Context, o *etcdOwner, grace time.Duration, detail string) error {
	if o.Message.GetState() != TenantDeleting {
		if _, err := scheduleRemoval(&e.Txn, o.id, o.Message, e.catalog.now().Add(grace)); err != nil {
			return err
		}
	}
	return e.store(ctx, o, detail+"; its data is removed after "+timeOf(o.Message.GetPurgeTimeMs()).UTC().Format(time.RFC3339))
}

// checkEtcdNames returns an error if another tenant owns one of the etcd names in a backup. It adds the check to
// t.
func (c *etcdCatalog) checkEtcdNames(ctx context.Context, t *store.Txn, restore TenantRestore) error {
	for _, key := range etcdKeysOf(restore.Backup.GetRecord().GetEtcdUser()) {
		r, err := store.Read(ctx, c.store, key, &internalv1.EtcdNameRecord{})
		if err != nil {
			return err
		}
		if other := r.Message.GetTenant(); other != "" && other != string(restore.ID) {
			_, name, _ := strings.Cut(key, "/")
			return etcdStateError("delete that user first, or restore without the user (`--api-keys new`)",
				"the etcd user, role or prefix %q of the backup belongs to the tenant %s", name, other)
		}
		t.Expect(key, r.Revision)
	}
	return nil
}

// restoreEtcdUser adds writes to t that replace a tenant's etcd user with the user in its backup.
func (c *etcdCatalog) restoreEtcdUser(ctx context.Context, t *store.Txn, restore TenantRestore, is *internalv1.TenantRecord) error {
	user := proto.CloneOf(restore.Backup.GetRecord().GetEtcdUser())
	if user == nil {
		return nil
	}
	if err := c.checkEtcdNames(ctx, t, restore); err != nil {
		return err
	}
	if id := is.GetEtcdUser().GetKeyId(); id != "" && id != user.GetKeyId() {
		r, err := c.store.ReadAPIKey(ctx, id)
		if err != nil {
			return err
		}
		if r.Exists() {
			removeAPIKey(t, restore.ID, id, c.now())
			is.ApiKeys = max(is.GetApiKeys(), 1) - 1
		}
	}
	if err := c.inheritRevocations(ctx, t, user); err != nil {
		return err
	}
	if is.GetEtcdUser().GetName() == user.GetName() {
		user.UsedCertificates = unionOf(user.GetUsedCertificates(), is.GetEtcdUser().GetUsedCertificates())
	}
	updateEtcdIndex(t, restore.ID, is.GetEtcdUser(), user)
	is.EtcdUser = user
	return nil
}
