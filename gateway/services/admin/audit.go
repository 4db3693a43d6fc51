package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	auditPageDefault = 100
	actBytesMax      = 256
	subjectBytesMax  = 1 << 10
)

// ListAudit implements AdminService.
func (h *operatorHandler) ListAudit(ctx context.Context, req *adminv1.ListAuditRequest) (*adminv1.ListAuditResponse, error) {
	filter, err := auditFilter(req)
	if err == nil && req.GetTenant() != "" {
		filter.Tenant, err = tenantID(req.GetTenant())
	}
	if err != nil {
		return nil, err
	}
	filter.Number = tenancy.TenantNumber(req.GetTenantNumber())
	entries, next, err := h.catalog.ListAudit(ctx, filter)
	return &adminv1.ListAuditResponse{Entries: entries, NextPageToken: next}, err
}

// ListAudit implements SettingsService.
func (h *settingsHandler) ListAudit(ctx context.Context, req *flotillav1.ListAuditRequest) (*flotillav1.ListAuditResponse, error) {
	filter, err := auditFilter(req)
	if err != nil {
		return nil, err
	}
	entries, next, err := h.catalog.TenantAudit(ctx, caller(ctx).Ref(), filter)
	return &flotillav1.ListAuditResponse{Entries: entries, NextPageToken: next}, err
}

// auditRequest has the fields that the requests of tenants and operators share.
type auditRequest interface {
	GetStartTime() *timestamppb.Timestamp
	GetEndTime() *timestamppb.Timestamp
	GetActor() string
	GetAct() string
	GetSubject() string
	GetPageSize() uint32
	GetPageToken() string
}

func auditFilter(req auditRequest) (audit.Filter, error) {
	f := audit.Filter{
		Actor: req.GetActor(), Act: req.GetAct(), Subject: req.GetSubject(),
		Before: req.GetPageToken(), Limit: int(min(cmp.Or(req.GetPageSize(), auditPageDefault), pageSizeMax)),
	}
	if req.GetStartTime() != nil {
		f.Since = req.GetStartTime().AsTime()
	}
	if req.GetEndTime() != nil {
		f.Until = req.GetEndTime().AsTime()
	}
	switch {
	case f.Before != "" && !audit.ValidID(f.Before):
		return f, &mvcc.InvalidError{Field: "page_token", Message: "must come from the previous response"}
	case !f.Until.IsZero() && f.Until.Before(f.Since):
		return f, &mvcc.InvalidError{Field: "end_time", Message: "must not be before start_time"}
	case len(f.Act) > actBytesMax:
		return f, &mvcc.InvalidError{Field: "act", Message: fmt.Sprintf("must be at most %d bytes", actBytesMax)}
	case len(f.Subject) > subjectBytesMax:
		return f, &mvcc.InvalidError{Field: "subject", Message: fmt.Sprintf("must be at most %d bytes", subjectBytesMax)}
	}
	err := checkActor(f.Actor)
	if err == nil || len(f.Actor) > actorBytesMax {
		return f, err
	}
	// The console shows a person without the prefix, and the client's address below them.
	if address, invalid := netip.ParseAddr(f.Actor); invalid == nil {
		f.Actor, f.Address, err = "", address, nil
	} else if strings.Contains(f.Actor, "@") || strings.HasPrefix(f.Actor, "sub:") {
		f.Actor, f.Person, err = "", f.Actor, nil
	}
	return f, err
}

// actorBytesMax is longer than any actor's name.
const actorBytesMax = 256

// checkActor validates an audit log filter, where "" matches everyone. An impossible name is rejected, because an
// empty result would be misleading.
func checkActor(actor string) error {
	if len(actor) > actorBytesMax {
		return &mvcc.InvalidError{Field: "actor", Message: fmt.Sprintf("must be at most %d bytes", actorBytesMax)}
	}
	if actor == "" || actor == audit.ActorPlatform {
		return nil
	}
	kinds := []string{"operator:", "key:", "issuer:", "user:", "node:"}
	if !slices.ContainsFunc(kinds, func(kind string) bool { return strings.HasPrefix(actor, kind) }) {
		return &mvcc.InvalidError{Field: "actor", Message: fmt.Sprintf(
			"must start with one of %s, or be %s, an email address or an IP address", strings.Join(kinds, ", "), audit.ActorPlatform)}
	}
	return nil
}
