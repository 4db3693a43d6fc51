package top

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	rowsDefault = 10
	rowsMax     = 100
	// viewsPerSecond limits a tenant's GetTop calls on a node. It is separate from the tenant's other rates, so that a throttled
	// tenant can find the cause, and so that open pages cannot delay the revocation of a key.
	viewsPerSecond = 20
	// lookupTimeout limits the optional catalog reads of a response, which block while the system shard has no quorum.
	lookupTimeout = 500 * time.Millisecond
)

// Catalog looks up the records that rows refer to.
type Catalog interface {
	Tenant(ctx context.Context, id tenancy.TenantID) (*tenants.Tenant, error)
	APIKey(ctx context.Context, id string) (*tenants.APIKey, error)
}

// Service implements flotilla.v1.TopService.
type Service struct {
	Tracker *Tracker
	Catalog Catalog
}

// AdminService implements flotilla.admin.v1.TopAdminService.
type AdminService Service

// query is the common part of both services' requests.
type query interface {
	GetOrder() flotillav1.TopOrder
	GetLimit() uint32
}

// GetTop implements TopService.
func (s Service) GetTop(ctx context.Context, req *flotillav1.GetTopRequest) (*flotillav1.GetTopResponse, error) {
	p, ok := tenancy.FromContext(ctx)
	if !ok {
		return nil, tenancy.ErrUnauthenticated
	}
	if err := p.Check(tenancy.ActionAdmin, "", tenancy.AllKeys()); err != nil {
		return nil, err
	}
	if err := check(req); err != nil {
		return nil, err
	}
	if err := s.Tracker.admitView(p); err != nil {
		return nil, err
	}
	seesQueues := func(namespace string, names tenancy.Span) bool {
		return p.Permissions.Allow(tenancy.ActionQueueReceive, namespace, names) || p.Permissions.Allow(tenancy.ActionInspect, namespace, names)
	}
	m := s.Tracker.gather(ctx, &internalv1.SummarizeRequest{Tenant: string(p.Tenant), TenantNumber: uint64(p.Number), Details: true})
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	response := s.respond(ctx, m, req, func(entry *internalv1.TopEntry) bool {
		switch row := entry.GetRow(); entry.GetList() {
		case listNamespaces:
			return p.Permissions.Reach(row.GetNamespace())
		case listKeys:
			return p.Permissions.Allow(tenancy.ActionRead, row.GetNamespace(), tenancy.OneKey(row.GetKey()))
		case listQueues:
			return seesQueues(row.GetNamespace(), tenancy.OneKey([]byte(row.GetName())))
		default:
			return true
		}
	})
	response.Restricted = !p.Permissions.Allow(tenancy.ActionRead, "", tenancy.AllKeys()) || !seesQueues("", tenancy.AllKeys())
	return response, nil
}

// GetTop implements TopAdminService.
func (s AdminService) GetTop(ctx context.Context, req *adminv1.GetTopRequest) (*adminv1.GetTopResponse, error) {
	if err := check(req); err != nil {
		return nil, err
	}
	summarize := &internalv1.SummarizeRequest{Tenant: req.GetTenant(), Order: req.GetOrder()}
	if id := tenancy.TenantID(req.GetTenant()); id != "" {
		if err := tenancy.ValidateTenant(id); err != nil {
			return nil, err
		}
		tenant, err := s.Catalog.Tenant(ctx, id)
		if err != nil {
			return nil, err
		}
		summarize.TenantNumber, summarize.Details = uint64(tenant.Number), true
	}
	m := s.Tracker.gather(ctx, summarize)
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	visible := func(entry *internalv1.TopEntry) bool {
		return entry.GetList() != listKeys && entry.GetList() != listQueues && !s.isFormerTenant(ctx, entry)
	}
	return &adminv1.GetTopResponse{
		Tenants: m.rows(listTenants, req, visible), Traffic: Service(s).respond(ctx, m, req, visible), MissingNodes: m.missing,
	}, nil
}

// isFormerTenant reports whether an entry names a tenant that is known to be removed (TOP3).
func (s AdminService) isFormerTenant(ctx context.Context, entry *internalv1.TopEntry) bool {
	id := tenancy.TenantID(entry.GetRow().GetTenant())
	if id == "" {
		return false
	}
	tenant, err := s.Catalog.Tenant(ctx, id)
	return errors.Is(err, tenancy.ErrTenantNotFound) || err == nil && uint64(tenant.Number) != entry.GetTenantNumber()
}

func (s Service) respond(ctx context.Context, m *merged, q query, visible func(*internalv1.TopEntry) bool) *flotillav1.GetTopResponse {
	response := &flotillav1.GetTopResponse{
		Total: m.total(), Nodes: m.nodes, NodesReporting: m.reporting, DetailSeconds: m.detailSeconds, DetailsUnavailable: m.detailsUnavailable,
		Namespaces: m.rows(listNamespaces, q, visible), ApiKeys: m.rows(listAPIKeys, q, visible), Addresses: m.rows(listAddresses, q, visible),
		Operations: m.rows(listOperations, q, visible), Keys: m.rows(listKeys, q, visible), Queues: m.rows(listQueues, q, visible),
	}
	for _, row := range response.GetApiKeys() {
		if id := row.GetName(); id != otherCredential && !strings.Contains(id, ":") {
			if key, err := s.Catalog.APIKey(ctx, id); err == nil { // a revoked key has only its ID
				row.Description = key.Description
			}
		}
	}
	return response
}

func check(q query) error {
	if q.GetLimit() > rowsMax {
		return &mvcc.InvalidError{Field: "limit", Message: fmt.Sprintf("must be at most %d", rowsMax)}
	}
	if _, known := flotillav1.TopOrder_name[int32(q.GetOrder())]; !known {
		return &mvcc.InvalidError{Field: "order", Message: "is not supported by this server version"}
	}
	return nil
}

// admitView counts the calls of API keys with limits separately, so that they cannot keep an administrator from finding them.
func (t *Tracker) admitView(p *tenancy.Principal) error {
	at := t.at(shards.Now())
	s := t.lock(p.Tenant)
	defer s.mu.Unlock()
	tn := t.open(s, p.Ref(), at)
	views := &tn.views
	if p.KeyLimits != nil {
		views = &tn.limitedViews
	}
	if *views == viewsPerSecond {
		return &tenancy.QuotaError{Limit: "top requests per second", Value: viewsPerSecond, RetryAfter: time.Second}
	}
	*views++
	return nil
}
