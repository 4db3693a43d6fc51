package tenants

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// Credentials manages API keys, OIDC issuers and the cluster's signing keys.
type Credentials struct {
	store   *store.Store
	clock   *clock.Clock
	audit   *audit.Writer
	tenants *Registry

	endedKeys store.QueueHead
}

// NewCredentials creates the Credentials from the parts of the catalog that it uses.
func NewCredentials(st *store.Store, clk *clock.Clock, auditor *audit.Writer, registry *Registry) *Credentials {
	return &Credentials{store: st, clock: clk, audit: auditor, tenants: registry}
}

// APIKeysMax bounds the API keys of a tenant.
const APIKeysMax = 1000

// APIKey is the record of an API key. The secret is never stored. Values are shared and must not be modified.
type APIKey struct {
	ID          string
	Tenant      tenancy.TenantID
	SecretHash  []byte
	Description string
	CreateTime  time.Time
	// Expire is zero if the key never expires.
	Expire time.Time
	// Permissions restrict the key. An empty list allows everything.
	Permissions tenancy.Permissions
	// KeepsNamespaces is as in tenancy.Principal.
	KeepsNamespaces bool
	// ReplacedBy is the ID of the key's successor after a rotation.
	ReplacedBy string
	// Origin is the ID of the first key in the chain of rotations that created this key. It is empty for that first key.
	Origin string
	// AllowList restricts the addresses from which the key can be used. It can be nil.
	AllowList *allowlist.List
	// Limits are the key's own limits, or nil.
	Limits *tenancy.KeyLimits
	// CreatedBy is the actor that created the key. It is empty for keys from older versions.
	CreatedBy string
	// Person names the signed-in person who created the key, directly or through other credentials. It is empty if none is
	// known. For a key that was created before feature level 11, only ListAPIKeys looks beyond CreatedBy.
	Person string
	// AWSMasterKey is the ID of the master key of a new key's AWS access key, if it has one. Lookups leave it empty.
	AWSMasterKey string
}

// IsPermanentAdmin reports whether the key can create other keys and never expires.
func (k *APIKey) IsPermanentAdmin() bool {
	return k.Expire.IsZero() && k.Limits == nil && k.Permissions.Allow(tenancy.ActionAdmin, "", tenancy.AllKeys())
}

// auditNameBytesMax keeps a long description from pushing a key's permissions out of an audit log entry.
const auditNameBytesMax = 64

// AuditName names the key in the audit log, which outlasts the key and its description.
func (k *APIKey) AuditName() string {
	if k.Description == "" {
		return "API key"
	}
	return fmt.Sprintf("API key %q", audit.Truncate(k.Description, auditNameBytesMax))
}

// origin returns the ID of the first key in the key's chain of rotations.
func (k *APIKey) origin() string { return cmp.Or(k.Origin, k.ID) }

// APIKeyOf decodes an API key's record.
func APIKeyOf(id string, r *internalv1.APIKeyRecord) (*APIKey, error) {
	permissions, err := tenancy.ParsePermissions(r.GetPermissions())
	if err != nil {
		return nil, err // written by a newer version
	}
	allowed, err := allowlist.Parse(r.GetAllowList())
	if err != nil {
		return nil, err
	}
	return &APIKey{
		ID: id, Tenant: tenancy.TenantID(r.GetTenant()), SecretHash: r.GetSecretHash(),
		Description: r.GetDescription(), CreateTime: rules.TimeOf(r.GetCreateTimeMs()), Expire: rules.TimeOf(r.GetExpireTimeMs()),
		Permissions: permissions, KeepsNamespaces: r.GetKeepsNamespaces(), ReplacedBy: r.GetReplacedBy(), Origin: r.GetOrigin(),
		AllowList: allowed, CreatedBy: r.GetCreatedBy(), Person: cmp.Or(r.GetPerson(), audit.NameIn(r.GetCreatedBy(), audit.ActorUser)),
		Limits: tenancy.ParseKeyLimits(cmp.Or(r.GetOrigin(), id), r.GetLimits()),
	}, nil
}

// PutAPIKey adds the creation of a key to t, and sets its creator.
func PutAPIKey(ctx context.Context, t *store.Txn, key *APIKey) {
	key.CreatedBy = audit.ActorOf(ctx)
	record := &internalv1.APIKeyRecord{
		Tenant: string(key.Tenant), SecretHash: key.SecretHash,
		Description: key.Description, CreateTimeMs: uint64(key.CreateTime.UnixMilli()),
		KeepsNamespaces: key.KeepsNamespaces, Origin: key.Origin, AllowList: key.AllowList.Ranges(), CreatedBy: key.CreatedBy, Person: key.Person,
		AwsMasterKeyId: &key.AWSMasterKey, Limits: key.Limits.Proto(),
	}
	if !key.Expire.IsZero() {
		record.ExpireTimeMs = uint64(key.Expire.UnixMilli())
	}
	if len(key.Permissions) > 0 {
		record.Permissions = key.Permissions.Proto()
	}
	t.Replace(store.APIKeyKey(key.ID), 0, record)
	t.Put(store.TenantAPIKeyKey(key.Tenant, key.ID), nil)
}

// CreateAPIKey stores a new key. It returns tenancy.ErrTenantNotFound,
// ErrLimitedKey, *tenancy.AlreadyExistsError or *tenancy.QuotaError.
func (c *Credentials) CreateAPIKey(ctx context.Context, key APIKey) (APIKey, error) {
	if err := c.checkKeyLimits(ctx, key.Tenant, nil, key.Limits); err != nil {
		return key, err
	}
	key.CreateTime = c.clock.Now()
	err := store.RetryConflicts(ctx, func() error {
		var t store.Txn
		of, err := c.addAPIKey(ctx, &t, &key)
		if err != nil {
			return err
		}
		return c.audit.Commit(ctx, &t, of, key.ID, key.AuditName()+" created: "+describeKey(&key))
	})
	return key, err
}

// addAPIKey adds a new key and the tenant's updated record to t. It returns the tenant.
func (c *Credentials) addAPIKey(ctx context.Context, t *store.Txn, key *APIKey) (of tenancy.TenantRef, err error) {
	owner, err := c.store.RequireTenant(ctx, key.Tenant)
	if err != nil {
		return of, err
	}
	if err := c.checkCallerUnlimited(ctx, key.Origin); err != nil {
		return of, err
	}
	existing, err := c.store.ReadAPIKey(ctx, key.ID)
	if err != nil {
		return of, err
	}
	if existing.Exists() {
		return of, &tenancy.AlreadyExistsError{What: "API key", Name: key.ID}
	}
	if key.Person, err = c.personBehind(ctx); err != nil {
		return of, err
	}
	ids, err := c.APIKeyIDs(ctx, key.Tenant)
	if err != nil {
		return of, err
	}
	if len(ids) >= APIKeysMax {
		return of, &tenancy.QuotaError{Limit: "API keys", Value: APIKeysMax}
	}
	// Rewriting the tenant's record makes concurrent key changes conflict, which enforces the key limit and the
	// last-key check.
	owner.Message.ApiKeys = uint64(len(ids)) + 1
	t.Replace(store.TenantKey(key.Tenant), owner.Revision, owner.Message)
	PutAPIKey(ctx, t, key)
	return rules.RefOf(key.Tenant, owner.Message), nil
}

// APIKey looks up a key by ID, using the cache. It returns tenancy.ErrUnauthenticated if the key is unknown or
// revoked. The caller must check the expiry.
func (c *Credentials) APIKey(ctx context.Context, id string) (*APIKey, error) {
	return store.Find(ctx, c.store, store.APIKeyKey(id), tenancy.ErrUnauthenticated, func(r *internalv1.APIKeyRecord) (*APIKey, error) { return APIKeyOf(strings.Clone(id), r) })
}

// ListAPIKeys lists a tenant's keys by id. The read is linearizable.
func (c *Credentials) ListAPIKeys(ctx context.Context, tenant tenancy.TenantID) ([]*APIKey, error) {
	ids, err := c.APIKeyIDs(ctx, tenant)
	if err != nil {
		return nil, err
	}
	records, err := store.ReadEach[internalv1.APIKeyRecord](ctx, c.store, ids, store.APIKeyKey)
	if err != nil {
		return nil, err
	}
	var list []*APIKey
	for i, r := range records {
		if !r.Exists() {
			continue // revoked meanwhile
		}
		key, err := APIKeyOf(ids[i], r.Message)
		if err != nil {
			return nil, err
		}
		list = append(list, key)
	}
	inheritPeople(list)
	return list, nil
}

// APIKeyIDs lists the IDs of a tenant's API keys.
func (c *Credentials) APIKeyIDs(ctx context.Context, tenant tenancy.TenantID) ([]string, error) {
	return c.store.Names(ctx, store.Span{Prefix: store.TenantAPIKeysPrefix(tenant)})
}

// ErrLastAPIKey protects a tenant's last admin key that never expires.
var ErrLastAPIKey = &refusal.Error{
	Reason: flotillav1.Reason_REASON_LAST_API_KEY, Code: codes.FailedPrecondition,
	Message: "this is the tenant's last API key that has admin permission and no limits, and does not expire",
	Advice:  "create another key first",
}

// ErrAPIKeyNotFound means that the tenant has no key with this ID.
var ErrAPIKeyNotFound = &refusal.Error{
	Reason: flotillav1.Reason_REASON_API_KEY_NOT_FOUND, Code: codes.NotFound,
	Message: "the tenant has no API key with this ID",
	Advice:  "`flotilla key list` lists the keys of the tenant",
}

// RevokeAPIKey deletes a key. It returns ErrAPIKeyNotFound or ErrLastAPIKey.
func (c *Credentials) RevokeAPIKey(ctx context.Context, tenant tenancy.TenantID, id string) error {
	return store.RetryConflicts(ctx, func() error { return c.revokeAPIKey(ctx, tenant, id) })
}

func (c *Credentials) revokeAPIKey(ctx context.Context, tenant tenancy.TenantID, id string) error {
	owned, err := c.ownedKey(ctx, tenant, id)
	if err != nil {
		return err
	}
	others, err := c.hasOtherAdminKey(ctx, owned.key)
	if err != nil {
		return err
	}
	if owned.key.IsPermanentAdmin() && !others {
		return fmt.Errorf("revoke an API key: %w", ErrLastAPIKey)
	}
	var t store.Txn
	owned.owner.Message.ApiKeys = max(owned.owner.Message.GetApiKeys(), 1) - 1
	t.Replace(store.TenantKey(tenant), owned.owner.Revision, owned.owner.Message)
	t.Expect(store.APIKeyKey(id), owned.revision)
	RemoveAPIKey(&t, tenant, id, c.clock.Now())
	return c.audit.Commit(ctx, &t, rules.RefOf(tenant, owned.owner.Message), id, owned.key.AuditName()+" revoked")
}

// ownedKey has the current records of a key and its tenant.
type ownedKey struct {
	owner    store.Record[*internalv1.TenantRecord]
	key      *APIKey
	message  *internalv1.APIKeyRecord
	revision uint64 // of the key
	// also holds further writes that alterAPIKey commits together with the key.
	also store.Txn
}

func (c *Credentials) ownedKey(ctx context.Context, tenant tenancy.TenantID, id string) (*ownedKey, error) {
	owner, err := c.store.ReadTenant(ctx, tenant)
	if err != nil {
		return nil, err
	}
	r, err := c.store.ReadAPIKey(ctx, id)
	if err != nil {
		return nil, err
	}
	if !r.Exists() || r.Message.GetTenant() != string(tenant) {
		return nil, fmt.Errorf("find an API key: %w", ErrAPIKeyNotFound)
	}
	key, err := APIKeyOf(id, r.Message)
	return &ownedKey{owner: owner, key: key, message: r.Message, revision: r.Revision}, err
}

// UpdateAPIKey changes a key's description and limits. It returns the key, ErrAPIKeyNotFound, ErrLimitedKey or ErrLastAPIKey.
func (c *Credentials) UpdateAPIKey(ctx context.Context, tenant tenancy.TenantID, req *flotillav1.UpdateAPIKeyRequest) (*APIKey, error) {
	return c.alterAPIKey(ctx, tenant, req.GetId(), func(owned *ownedKey) (details []string, err error) {
		if req.Description != nil && req.GetDescription() != owned.key.Description {
			owned.message.Description = req.GetDescription()
			details = append(details, fmt.Sprintf("%s description set to %q", owned.key.AuditName(), req.GetDescription()))
		}
		limits := owned.key.Limits.With(owned.key.origin(), req.GetLimits())
		if proto.Equal(limits.Proto(), owned.key.Limits.Proto()) {
			return details, nil
		}
		details = append(details, fmt.Sprintf("%s limits changed from %s to %s", owned.key.AuditName(), owned.key.Limits, limits))
		return details, c.setKeyLimits(ctx, owned, limits)
	})
}

// alterAPIKey edits the records of a key and its tenant, and writes the details that how returns to the audit log. If
// the key is unchanged, it writes nothing.
func (c *Credentials) alterAPIKey(ctx context.Context, tenant tenancy.TenantID, id string, how func(*ownedKey) (details []string, err error)) (after *APIKey, err error) {
	err = store.RetryConflicts(ctx, func() error {
		owned, err := c.ownedKey(ctx, tenant, id)
		if err != nil {
			return err
		}
		before := proto.CloneOf(owned.message)
		details, err := how(owned)
		if err != nil {
			return err
		}
		if after, err = APIKeyOf(id, owned.message); err != nil || proto.Equal(before, owned.message) {
			return err
		}
		t := &owned.also
		t.Replace(store.TenantKey(tenant), owned.owner.Revision, owned.owner.Message)
		t.Replace(store.APIKeyKey(id), owned.revision, owned.message)
		return c.audit.Commit(ctx, t, rules.RefOf(tenant, owned.owner.Message), id, details...)
	})
	return after, err
}

// hasOtherAdminKey reports whether the tenant has another admin key that never expires. A later change also rewrites
// the tenant's record, and therefore conflicts.
func (c *Credentials) hasOtherAdminKey(ctx context.Context, key *APIKey) (bool, error) {
	list, err := c.ListAPIKeys(ctx, key.Tenant)
	return slices.ContainsFunc(list, func(other *APIKey) bool { return other.ID != key.ID && other.IsPermanentAdmin() }), err
}

// RotateAPIKey creates a key with the same permissions and limits as an existing key, which expires after overlap. It returns
// both keys. next supplies the ID, hash, expiry and KeepsNamespaces, which is also inherited. Without an expiry,
// the new key gets the old key's lifetime, starting now. It inherits the allow-list, which must be within that of next.
//
// It returns the errors of CreateAPIKey, ErrAPIKeyNotFound, ErrLastAPIKey if no permanent admin key would remain,
// or a *tenancy.WrongStateError if the key was already rotated.
func (c *Credentials) RotateAPIKey(ctx context.Context, id string, next APIKey, overlap time.Duration) (made, replaced APIKey, err error) {
	now, expire, keeps, bound := c.clock.Now(), next.Expire, next.KeepsNamespaces, next.AllowList
	err = store.RetryConflicts(ctx, func() error {
		owned, err := c.ownedKey(ctx, next.Tenant, id)
		if err != nil {
			return err
		}
		if owned.key.ReplacedBy != "" {
			return &tenancy.WrongStateError{What: fmt.Sprintf("the API key %q", id), State: "replaced by " + owned.key.ReplacedBy}
		}
		if user := owned.owner.Message.GetEtcdUser(); user.GetKeyId() == id { // its successor would not follow the user's roles
			return rules.StateError(fmt.Sprintf("the API key %q belongs to the etcd user %q, and cannot be rotated", id, user.GetName()),
				"change the user's password or issue another certificate, or create a separate API key")
		}
		next.CreateTime, next.Description, next.Permissions = now, owned.key.Description, owned.key.Permissions
		if next.AllowList = owned.key.AllowList; !next.AllowList.Within(bound) {
			return ErrWiderAccess
		}
		next.Origin, next.Limits = owned.key.origin(), owned.key.Limits
		next.KeepsNamespaces = keeps || owned.key.KeepsNamespaces
		if next.Expire = expire; expire.IsZero() && !owned.key.Expire.IsZero() {
			next.Expire = now.Add(owned.key.Expire.Sub(owned.key.CreateTime))
		}
		if owned.key.IsPermanentAdmin() && !next.IsPermanentAdmin() {
			others, err := c.hasOtherAdminKey(ctx, owned.key)
			if err != nil {
				return err
			}
			if !others {
				return fmt.Errorf("rotate an API key: %w", ErrLastAPIKey)
			}
		}
		var t store.Txn
		of, err := c.addAPIKey(ctx, &t, &next)
		if err != nil {
			return err
		}
		if end := now.Add(overlap); owned.key.Expire.IsZero() || end.Before(owned.key.Expire) {
			owned.message.ExpireTimeMs = uint64(end.UnixMilli())
		}
		owned.message.ReplacedBy = next.ID
		t.Replace(store.APIKeyKey(id), owned.revision, owned.message)
		c.audit.Add(ctx, &t, of, id, fmt.Sprintf("%s expires %s, replaced by %s, which %s", owned.key.AuditName(),
			rules.TimeOf(owned.message.GetExpireTimeMs()).UTC().Format(time.RFC3339), next.ID, describeKey(&next)))
		c.audit.Add(ctx, &t, of, next.ID, fmt.Sprintf("%s created by rotating %s: %s", next.AuditName(), id, describeKey(&next)))
		if err := c.store.Commit(ctx, &t); err != nil {
			return err
		}
		old, err := APIKeyOf(id, owned.message)
		if err == nil {
			made, replaced = next, *old
		}
		return err
	})
	return made, replaced, err
}

// LatestAPIKey follows a key's rotations, using the cache. It returns tenancy.ErrUnauthenticated if any of the keys
// is revoked. The caller must check the expiry.
func (c *Credentials) LatestAPIKey(ctx context.Context, id string) (*APIKey, error) {
	for range APIKeysMax {
		key, err := c.APIKey(ctx, id)
		if err != nil || key.ReplacedBy == "" {
			return key, err
		}
		id = key.ReplacedBy
	}
	return nil, tenancy.ErrUnauthenticated
}

// SuccessorAPIKey finds the latest key with an Origin, even if earlier keys are revoked. It lists the tenant's keys,
// and returns tenancy.ErrUnauthenticated if the latest key is revoked.
func (c *Credentials) SuccessorAPIKey(ctx context.Context, tenant tenancy.TenantID, origin string) (*APIKey, error) {
	keys, err := c.ListAPIKeys(ctx, tenant)
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		if key.Origin != origin {
			continue
		}
		if latest, err := c.LatestAPIKey(ctx, key.ID); !errors.Is(err, tenancy.ErrUnauthenticated) {
			return latest, err
		}
	}
	return nil, tenancy.ErrUnauthenticated
}
