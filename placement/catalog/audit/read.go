package audit

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Log reads the audit log. Entries are written as part of each change (write.go).
type Log struct {
	store  *store.Store
	writer *Writer
}

// NewLog creates the Log from the parts of the catalog that it uses.
func NewLog(st *store.Store, writer *Writer) *Log {
	return &Log{store: st, writer: writer}
}

// Filter selects audit log entries. An unset filter matches all entries.
type Filter struct {
	// Tenant filters by tenant name.
	Tenant tenancy.TenantID
	// Number filters by tenant number.
	Number tenancy.TenantNumber
	// Actor filters by actor.
	Actor string
	// Person selects the actors that are a signed-in person with this name, ignoring case.
	Person string
	// Address filters by the client's IP address.
	Address netip.Addr
	// Since excludes older entries.
	Since time.Time
	// Until excludes entries from this time on.
	Until time.Time
	// Act selects actions that contain this text, ignoring case.
	Act string
	// Subject filters by the affected resource.
	Subject string
	// Before selects entries that are older than the entry with this ID.
	Before string
	// Limit is the maximum number of entries to return.
	Limit int

	// forTenant keeps Address from matching the addresses that a tenant may not see.
	forTenant bool
}

func (f *Filter) passes(entry *adminv1.AuditEntry) bool {
	return (f.Tenant == "" || entry.GetTenant() == string(f.Tenant)) &&
		(f.Number == 0 || entry.GetTenantNumber() == uint64(f.Number)) &&
		(f.Actor == "" || entry.GetActor() == f.Actor) &&
		(f.Person == "" || strings.EqualFold(cmp.Or(NameIn(entry.GetActor(), ActorUser), NameIn(entry.GetActor(), actorOperator)), f.Person)) &&
		(!f.Address.IsValid() || f.isFromAddress(entry)) &&
		(f.Subject == "" || entry.GetSubject() == f.Subject) &&
		(f.Act == "" || strings.Contains(strings.ToLower(entry.GetAct()), strings.ToLower(f.Act)))
}

func (f *Filter) isFromAddress(entry *adminv1.AuditEntry) bool {
	host, _, err := net.SplitHostPort(entry.GetAddress())
	if err != nil {
		host = entry.GetAddress() // a proxy's header has no port
	}
	from, _ := netip.ParseAddr(host)
	return from.Unmap() == f.Address.Unmap() && (!f.forTenant || isOfTenant(entry.GetActor()))
}

// span returns the range of IDs that the filter selects under a prefix.
func (f *Filter) span(prefix string) store.Span {
	part := store.Span{Prefix: prefix, Before: f.Before, NewestFirst: true, Limit: uint64(f.Limit)}
	if !f.Since.IsZero() {
		part.After = store.AuditID(f.Since, "")
	}
	if end := store.AuditID(f.Until, ""); !f.Until.IsZero() && (part.Before == "" || end < part.Before) {
		part.Before = end
	}
	return part
}

// auditVisitedMax limits the entries that one call scans, because a filter may match few of them.
const auditVisitedMax = 10_000

// ListAudit returns a page of entries, newest first. next is the Before of the next page, or "" at the end. With a
// filter, any page can be short or empty.
func (c *Log) ListAudit(ctx context.Context, f Filter) (list []*adminv1.AuditEntry, next string, err error) {
	if f.Number != 0 {
		cluster, err := c.store.ReadCluster(ctx)
		if err != nil {
			return nil, "", err
		}
		if cluster.Message.GetAuditIndexed() {
			return c.listIndexed(ctx, f)
		}
	}
	return filterAudit(ctx, f, store.AuditPrefix, c.readAudit)
}

// An auditReader returns the entries in a span, with their IDs, and whether there are more.
type auditReader func(context.Context, store.Span) (entries []*adminv1.AuditEntry, more bool, err error)

// filterAudit reads entries until a page is full, or until it has visited auditVisitedMax.
func filterAudit(ctx context.Context, f Filter, prefix string, read auditReader) (list []*adminv1.AuditEntry, next string, err error) {
	part := f.span(prefix)
	if part.Before != "" && part.Before <= part.After {
		return nil, "", nil
	}
	for visited := 0; visited < auditVisitedMax; part.Limit = min(2*part.Limit, store.PageMax) {
		entries, more, err := read(ctx, part)
		if err != nil {
			return nil, "", err
		}
		for i, entry := range entries {
			if part.Before = entry.GetId(); !f.passes(entry) {
				continue
			}
			entry.Time = timestamppb.New(auditTime(entry.GetId()))
			if list = append(list, entry); len(list) == f.Limit && (more || i < len(entries)-1) {
				return list, part.Before, nil
			}
		}
		if !more {
			return list, "", nil
		}
		visited += len(entries)
	}
	return list, part.Before, nil
}

func (c *Log) readAudit(ctx context.Context, part store.Span) (entries []*adminv1.AuditEntry, more bool, err error) {
	more, err = store.ListAs(ctx, c.store, part, func(id string, r store.Record[*internalv1.AuditRecord]) error {
		entries = append(entries, EntryOf(id, r.Message))
		return nil
	})
	return entries, more, err
}

// EntryOf converts a stored entry to its API form.
func EntryOf(id string, r *internalv1.AuditRecord) *adminv1.AuditEntry {
	entry := cmp.Or(r.GetEntry(), &adminv1.AuditEntry{})
	entry.Id = id
	return entry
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

// ValidID reports whether id is a well-formed entry ID.
func ValidID(id string) bool {
	moment, suffix, ok := strings.Cut(id, "-")
	return ok && len(moment) == 16 && len(suffix) > 0 && len(id) <= 64
}

// Note writes an audit log entry for an action outside the catalog. After an error, the caller may have to retry.
func (c *Log) Note(ctx context.Context, tenant tenancy.TenantRef, subject, detail string) error {
	return c.writer.Commit(ctx, &store.Txn{}, tenant, subject, detail)
}
