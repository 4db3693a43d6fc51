package catalog

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// auditCatalog reads the audit log. The store writes the entries, as part of each change.
type auditCatalog struct {
	*store
}

// Act describes an administrative action for the audit log.
type Act struct {
	// Actor is the caller, such as "operator:eve" or "key:acme/abcdefghijklmnop".
	Actor string
	// Address is the caller's address. It is empty for the platform's own actions.
	Address string
	// Procedure is the RPC, such as "AdminService.SuspendTenant".
	Procedure string
	// RequestID identifies the call in logs and errors.
	RequestID string
}

// ActorPlatform is the actor of automatic actions, such as removing a tenant's data after its grace period.
const ActorPlatform = "flotilla"

type actKey struct{}

// WithAct returns a context whose catalog changes are attributed to act in the audit log.
func WithAct(ctx context.Context, act Act) context.Context {
	return context.WithValue(ctx, actKey{}, act)
}

// ActorOf returns the actor that the audit log records for ctx.
func ActorOf(ctx context.Context) string {
	act, _ := ctx.Value(actKey{}).(Act)
	return cmp.Or(act.Actor, ActorPlatform)
}

// AuditFilter selects audit log entries. An unset filter matches all entries.
type AuditFilter struct {
	// Tenant filters by tenant name.
	Tenant tenancy.TenantID
	// Number filters by tenant number.
	Number tenancy.TenantNumber
	// Actor filters by actor.
	Actor string
	// Since excludes older entries.
	Since time.Time
	// Before selects entries that are older than the entry with this ID.
	Before string
	// Limit is the maximum number of entries to return.
	Limit int
}

func (f *AuditFilter) passes(entry *adminv1.AuditEntry) bool {
	return (f.Tenant == "" || entry.GetTenant() == string(f.Tenant)) &&
		(f.Number == 0 || entry.GetTenantNumber() == uint64(f.Number)) &&
		(f.Actor == "" || entry.GetActor() == f.Actor)
}

// auditVisitedMax limits the entries that one call scans, because a filter may match few of them.
const auditVisitedMax = 10_000

// ListAudit returns a page of entries, newest first. next is the Before of the next page, or "" at the end. With a
// filter, any page can be short or empty.
func (c *auditCatalog) ListAudit(ctx context.Context, f AuditFilter) (list []*adminv1.AuditEntry, next string, err error) {
	part := span{prefix: auditPrefix, before: f.Before, newestFirst: true, limit: uint64(f.Limit)}
	if !f.Since.IsZero() {
		part.after = fmt.Sprintf("%016x", max(f.Since.UnixMilli(), 1)-1) + "~" // after all entries of the previous millisecond
	}
	for visited := 0; ; {
		var last string
		more, err := listAs(ctx, c.store, part, func(id string, r record[*internalv1.AuditRecord]) error {
			last = id
			visited++
			if entry := r.message.GetEntry(); f.passes(entry) {
				entry.Id, entry.Time = id, timestamppb.New(auditTime(id))
				list = append(list, entry)
			}
			return nil
		})
		switch {
		case err != nil:
			return nil, "", err
		case !more:
			return list, "", nil
		case len(list) >= f.Limit || visited >= auditVisitedMax:
			return list, last, nil
		}
		part.before, part.limit = last, uint64(f.Limit-len(list))
	}
}

// auditTime returns the time in an entry's ID, or the zero time if the ID is invalid.
func auditTime(id string) time.Time {
	moment, _, _ := strings.Cut(id, "-")
	ms, err := strconv.ParseInt(moment, 16, 64)
	if err != nil {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// ValidAuditID reports whether id is a well-formed entry ID.
func ValidAuditID(id string) bool {
	moment, suffix, ok := strings.Cut(id, "-")
	return ok && len(moment) == 16 && len(suffix) > 0 && len(id) <= 64
}
