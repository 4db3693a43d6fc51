package top

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	listTotal      = internalv1.TopList_TOP_LIST_TOTAL
	listTenants    = internalv1.TopList_TOP_LIST_TENANTS
	listNamespaces = internalv1.TopList_TOP_LIST_NAMESPACES
	listAPIKeys    = internalv1.TopList_TOP_LIST_API_KEYS
	listAddresses  = internalv1.TopList_TOP_LIST_ADDRESSES
	listOperations = internalv1.TopList_TOP_LIST_OPERATIONS
	listKeys       = internalv1.TopList_TOP_LIST_KEYS
	listQueues     = internalv1.TopList_TOP_LIST_QUEUES
)

// otherCredential names credentials without an ID, such as client certificates.
const otherCredential = "other"

// details breaks down one tenant's traffic. It uses up to 115 KB.
type details struct {
	// since is the time from which no traffic was missed.
	since  time.Duration
	total  counters
	tables [listQueues + 1]table
}

func newDetails(since time.Duration) *details {
	return &details{since: since, tables: [...]table{
		listNamespaces: newTable(24), listAPIKeys: newTable(24), listAddresses: newTable(32),
		listOperations: newTable(24), listKeys: newTable(64), listQueues: newTable(24),
	}}
}

func (d *details) add(e *Event, targets []Target, s sample) {
	var l label
	d.total.add(&s)
	d.tables[listAPIKeys].add(nameCredential(l.reset(""), e.Principal), &s)
	if e.Address.IsValid() {
		address := e.Address.As16()
		d.tables[listAddresses].add(extend(l.reset(""), address[:]), &s)
	}
	operation := s
	operation.requests = s.weight * float32(e.Operations)
	d.tables[listOperations].add(extend(l.reset(""), e.Operation), &operation)

	if e.Namespace == "" || tenancy.ValidateName("namespace", e.Namespace) != nil {
		return
	}
	d.tables[listNamespaces].add(l.reset(e.Namespace), &s)
	if n := float32(len(targets)); n > 1 {
		s.bytes, s.work = s.bytes/n, s.work/n
	}
	for _, target := range targets {
		l.reset(e.Namespace).prefix = target.Range
		if target.Queue != "" {
			d.tables[listQueues].add(extend(&l, target.Queue), &s)
		} else {
			d.tables[listKeys].add(extend(&l, target.Key), &s)
		}
	}
}

func nameCredential(l *label, p *tenancy.Principal) *label {
	switch {
	case p.Person != "":
		return extend(extend(l, "user:"), p.Person)
	case p.KeyID != "":
		return extend(l, p.KeyID)
	case p.Issuer != "":
		return extend(extend(l, "issuer:"), p.Issuer)
	default:
		return extend(l, otherCredential)
	}
}

// entries returns the active rows of a list. Details that are younger than a window are extrapolated, but not beyond the
// tenant's total.
func (d *details) entries(list internalv1.TopList, at time.Duration, total *figures) (entries []*internalv1.TopEntry) {
	seen, age := d.total.read(at, 1), max(at-d.since, time.Second).Seconds()
	scale := extrapolation(windowSeconds/age, total.load(), seen.load())
	currentScale := extrapolation(currentWindow(at)/age, total.current, seen.current)
	for _, r := range d.tables[list].rows {
		if f := r.read(at, scale); f.load() > 0 {
			entry := &internalv1.TopEntry{List: list, Row: rowOf(list, &r.label)}
			f.current *= currentScale
			f.addTo(entry)
			entries = append(entries, entry)
		}
	}
	return entries
}

func extrapolation(byTime, total, seen float64) float64 {
	if seen == 0 {
		return 1
	}
	return max(1, min(byTime, total/seen))
}

func rowOf(list internalv1.TopList, l *label) *flotillav1.TopRow {
	row := &flotillav1.TopRow{Namespace: string(l.text[:l.namespaceEnd]), Prefix: l.prefix}
	switch name := l.text[l.namespaceEnd:l.end]; list {
	case listKeys:
		row.Key = slices.Clone(name)
	case listAddresses:
		row.Name = netip.AddrFrom16([16]byte(name)).Unmap().String()
	default:
		row.Name = strings.ToValidUTF8(string(name), "\uFFFD") // truncation can split a character
	}
	return row
}
