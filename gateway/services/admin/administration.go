package admin

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	pageSizeMax         = 1000
	descriptionBytesMax = 256
	overlapDefault      = 24 * time.Hour
	overlapMax          = 30 * 24 * time.Hour
)

// administration implements the tenant operations that TenantService and AdminService share.
type administration struct {
	catalog *catalog.Catalog
	kv      *route.Executor
	now     func() time.Time
	// summing limits concurrent usage queries for tenants with many namespaces.
	summing *turns.Turns
}

func newAdministration(cat *catalog.Catalog, kv *route.Executor, now func() time.Time) administration {
	return administration{catalog: cat, kv: kv, now: now, summing: turns.New(1)}
}

func (a *administration) createNamespaces(ctx context.Context, tenant tenancy.TenantID, names []string, protected bool) ([]*flotillav1.Namespace, error) {
	if err := checkNames(names); err != nil {
		return nil, err
	}
	of, err := a.catalog.Tenant(ctx, tenant)
	if err != nil {
		return nil, err
	}
	create := a.catalog.CreateNamespaces
	if protected {
		create = a.catalog.CreateProtectedNamespaces
	}
	created, err := create(ctx, tenant, names, of.Limits)
	if err != nil {
		return nil, err
	}
	return namespacesOf(created), nil
}

func (a *administration) deleteNamespaces(ctx context.Context, tenant tenancy.TenantID, names []string) error {
	if err := checkNames(names); err != nil {
		return err
	}
	for _, name := range names {
		if err := tenancy.ValidateName("namespace", name); err != nil {
			return err
		}
	}
	return a.catalog.DeleteNamespaces(ctx, tenant, names)
}

func checkNames(names []string) error {
	if n := len(names); n == 0 || n > namespaces.CreatedMax {
		return &mvcc.InvalidError{Field: "names", Message: "must contain 1 to 100 names"}
	}
	return nil
}

// listNamespaces returns one page of a tenant's namespaces, and the next page token.
func (a *administration) listNamespaces(ctx context.Context, tenant tenancy.TenantID, size uint32, token string) ([]*flotillav1.Namespace, string, error) {
	limit, err := page(size, token)
	if err != nil {
		return nil, "", err
	}
	list, more, err := a.catalog.ListNamespaces(ctx, tenant, token, limit)
	if err != nil {
		return nil, "", err
	}
	next := ""
	if more {
		next = list[len(list)-1].Name
	}
	return namespacesOf(list), next, nil
}

// page validates a page token that is a name, and returns the page size.
func page(size uint32, token string) (limit uint64, err error) {
	if token != "" {
		if err := tenancy.ValidateName("page token", token); err != nil {
			return 0, err
		}
	}
	if size == 0 {
		return pageSizeMax, nil
	}
	return min(uint64(size), pageSizeMax), nil
}

func namespacesOf(list []namespaces.Namespace) []*flotillav1.Namespace {
	out := make([]*flotillav1.Namespace, len(list))
	for i, ns := range list {
		out[i] = &flotillav1.Namespace{
			Name: ns.Name, CreateTime: timestamppb.New(ns.CreateTime), Asleep: ns.Asleep, Elsewhere: ns.Elsewhere, DeletionProtection: ns.DeletionProtection,
			Lost: ns.Lost,
		}
	}
	return out
}

// keepsNamespaces reports whether the caller is forbidden to delete namespaces. Credentials that it creates
// inherit the restriction, which prevents privilege escalation.
func keepsNamespaces(ctx context.Context) bool {
	if principal, ok := tenancy.FromContext(ctx); ok {
		return principal.KeepsNamespaces
	}
	return intercept.RoleFrom(ctx) < roleOf(adminv1connect.AdminServiceDeleteNamespacesProcedure)
}

func (a *administration) createAPIKey(ctx context.Context, tenant tenancy.TenantID, req *flotillav1.CreateAPIKeyRequest) (*flotillav1.CreateAPIKeyResponse, error) {
	if err := checkDescription(req.GetDescription()); err != nil {
		return nil, err
	}
	expire, err := a.expiry(req.GetExpireTime())
	if err != nil {
		return nil, err
	}
	permissions, err := tenancy.ParseNewPermissions(req.GetPermissions())
	if err != nil {
		return nil, err
	}
	if err := a.kv.CheckActions(permissions); err != nil {
		return nil, err
	}
	key, secret, err := newAPIKey(ctx, tenant)
	if err != nil {
		return nil, err
	}
	key.Description, key.Expire, key.Permissions = req.GetDescription(), expire, permissions
	key.Limits = tenancy.ParseKeyLimits(key.ID, req.GetLimits())
	if key.AllowList, err = a.newKeyAllowList(ctx, req.GetAllowList()); err != nil {
		return nil, err
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	awsKey, err := a.awsKeyOf(ctx, key, req.GetAws())
	if err != nil {
		return nil, err
	}
	created, err := a.catalog.CreateAPIKey(ctx, *key)
	if err != nil {
		return nil, err
	}
	return &flotillav1.CreateAPIKeyResponse{ApiKey: apiKeyOf(&created, time.Time{}), Secret: secret, Aws: awsKey}, nil
}

// awsKeyOf returns the AWS access key for a new API key, or nil if none was requested. It records the master key in key.
func (a *administration) awsKeyOf(ctx context.Context, key *tenants.APIKey, wanted bool) (*flotillav1.AWSPair, error) {
	if !wanted {
		return nil, nil //nolint:nilnil // none
	}
	from, err := a.catalog.MakePairKey(ctx)
	if err != nil {
		return nil, err
	}
	key.AWSMasterKey = from.ID()
	return &flotillav1.AWSPair{AccessKeyId: auth.AccessKeyID(key.ID), SecretAccessKey: from.Secret(key.ID, key.SecretHash)}, nil
}

// newAPIKey generates a key without storing it, and also returns its secret form.
func newAPIKey(ctx context.Context, tenant tenancy.TenantID) (*tenants.APIKey, string, error) {
	key, secret, err := auth.GenerateAPIKey(rand.Reader)
	if err != nil {
		return nil, "", err
	}
	hash := key.Hash()
	return &tenants.APIKey{ID: key.ID(), Tenant: tenant, SecretHash: hash[:], KeepsNamespaces: keepsNamespaces(ctx)}, secret, nil
}

func checkDescription(text string) error {
	if len(text) > descriptionBytesMax {
		return &mvcc.InvalidError{Field: "description", Message: "must be at most 256 bytes"}
	}
	return nil
}

// expiry validates a credential's expiry time. It returns the zero time if none is set.
func (a *administration) expiry(at *timestamppb.Timestamp) (time.Time, error) {
	if at == nil {
		return time.Time{}, nil
	}
	if err := at.CheckValid(); err != nil || !at.AsTime().After(a.now()) {
		return time.Time{}, &mvcc.InvalidError{Field: "expire_time", Message: "must be in the future"}
	}
	return at.AsTime(), nil
}

func (a *administration) listAPIKeys(ctx context.Context, tenant tenancy.TenantID) ([]*flotillav1.APIKey, error) {
	list, err := a.catalog.ListAPIKeys(ctx, tenant)
	if err != nil {
		return nil, err
	}
	ids := make([]string, len(list))
	for i, key := range list {
		ids[i] = key.ID
	}
	uses, err := a.catalog.KeyUses(ctx, ids)
	if err != nil {
		return nil, err
	}
	out := make([]*flotillav1.APIKey, len(list))
	for i, key := range list {
		out[i] = apiKeyOf(key, uses[i])
	}
	return out, nil
}

func apiKeyOf(key *tenants.APIKey, used time.Time) *flotillav1.APIKey {
	return &flotillav1.APIKey{
		Id: key.ID, Description: key.Description, CreateTime: timestamppb.New(key.CreateTime), ExpireTime: timestampOf(key.Expire),
		Permissions: key.Permissions.Proto(), LastUseTime: timestampOf(used), ReplacedBy: key.ReplacedBy,
		KeepsNamespaces: key.KeepsNamespaces, AllowList: key.AllowList.Ranges(), CreatedBy: key.CreatedBy, Person: key.Person,
		Limits: key.Limits.Proto(),
	}
}

// timestampOf returns nil for the zero time.
func timestampOf(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

func (a *administration) rotateAPIKey(ctx context.Context, tenant tenancy.TenantID, req *flotillav1.RotateAPIKeyRequest) (*flotillav1.RotateAPIKeyResponse, error) {
	if err := checkKeyID(req.GetId()); err != nil {
		return nil, err
	}
	overlap := overlapDefault
	if req.GetOverlap() != nil {
		overlap = req.GetOverlap().AsDuration()
	}
	if overlap < 0 || overlap > overlapMax {
		return nil, &mvcc.InvalidError{Field: "overlap", Message: fmt.Sprintf("must be 0 to %d days", overlapMax/(24*time.Hour))}
	}
	expire, err := a.expiry(req.GetExpireTime())
	if err != nil {
		return nil, err
	}
	next, secret, err := newAPIKey(ctx, tenant)
	if err != nil {
		return nil, err
	}
	next.Expire = expire
	if next.AllowList, err = intercept.OwnAllowList(ctx, a.catalog); err != nil {
		return nil, err
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	awsKey, err := a.awsKeyOf(ctx, next, req.GetAws())
	if err != nil {
		return nil, err
	}
	made, replaced, err := a.catalog.RotateAPIKey(ctx, req.GetId(), *next, overlap)
	if err != nil {
		return nil, err
	}
	return &flotillav1.RotateAPIKeyResponse{ApiKey: apiKeyOf(&made, time.Time{}), Secret: secret, Aws: awsKey, Replaced: apiKeyOf(&replaced, time.Time{})}, nil
}

func (a *administration) revokeAPIKey(ctx context.Context, tenant tenancy.TenantID, id string) error {
	if err := checkKeyID(id); err != nil {
		return err
	}
	return a.catalog.RevokeAPIKey(ctx, tenant, id)
}

func checkKeyID(id string) error {
	if !auth.ValidID(id) {
		return &mvcc.InvalidError{Field: "id", Message: "is not an API key ID: see `flotilla key list`"}
	}
	return nil
}
