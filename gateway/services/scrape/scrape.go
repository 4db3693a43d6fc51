// Package scrape serves a tenant's metrics: its queues, and its usage against its limits.
//
// Nothing is cached. Each request reads the shards with the caller's credential and the usual admission. An idle
// tenant therefore costs nothing, all nodes return the same stored values, and callers see only the queues that
// their permissions cover. scrape.go collects the values, text.go writes the Prometheus text format, and quota.go compares them
// with the limits.
package scrape

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	"github.com/flotillakv/flotilla/gateway/services/push"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// NamespacesMax limits a response to the first namespaces by name.
	NamespacesMax = 1000
	// QueuesMax limits a response to the first queues by namespace and name.
	QueuesMax = 1000

	// timeMax is the timeout for reading namespaces, which is half the default Prometheus scrape timeout.
	timeMax = 5 * time.Second
	// readersMax is how many namespaces are read at a time.
	readersMax = 8
	// readsPerRequest is how many reads count as one request against the tenant's rate.
	readsPerRequest = 20
	// queueBytes is the approximate size of one queue's series.
	queueBytes = 2 << 10
)

// Selection filters the metrics. The zero value selects everything that the caller may see.
type Selection struct {
	// Namespace selects one namespace.
	Namespace string
	// Queue selects one queue, which need not exist. Prefix selects queues by name prefix. Both use the default
	// namespace unless Namespace is set.
	Queue, Prefix string
}

// A Scraper reads tenants' metrics.
type Scraper struct {
	// ClusterID, if set before the first scrape, identifies the push targets that lost their secrets in a restore.
	ClusterID string

	kv      *route.Executor
	catalog *catalog.Catalog
	now     func() time.Time
	sender  *push.Sender
}

// New returns a Scraper.
func New(kv *route.Executor, cat *catalog.Catalog, now func() time.Time) *Scraper {
	return &Scraper{kv: kv, catalog: cat, now: now}
}

// report holds the results of one scrape.
type report struct {
	tenant tenancy.TenantID
	limits *tenancy.Limits
	now    time.Time
	// permissions are the caller's.
	permissions tenancy.Permissions
	// whole is set if the request was for the whole tenant.
	whole bool
	// namespaceCount and the usage of the day are nil unless the caller may see them.
	namespaceCount *uint64
	usage          *flotillav1.Usage
	namespaces     []*namespace
	// rates and quotas are set only in an administrator's report of the whole tenant.
	rates  top.Rates
	quotas []*flotillav1.QuotaUsage
	// The reasons why the report is incomplete.
	tooManyNamespaces, tooManyQueues, unavailable bool
}

// namespace holds the selection and results for one namespace.
type namespace struct {
	name string
	// prefixes selects the queues that the caller may see.
	prefixes []string

	size     *internalv1.NamespaceState
	queues   []*flotillav1.Queue
	targets  map[string]*target // by queue
	triggers []*flotillav1.Trigger
	err      error
}

type target struct {
	*internalv1.PushStatus
	down bool
}

// Scrape returns the metrics of the caller's tenant in the Prometheus text format.
//
// If a namespace is selected, any failure to read it is an error, so that an autoscaler never sees a falsely
// empty queue. A scrape of the whole tenant omits unavailable namespaces, and reports that it is incomplete.
func (s *Scraper) Scrape(ctx context.Context, selected Selection) ([]byte, error) {
	p, ok := tenancy.FromContext(ctx)
	if !ok {
		return nil, tenancy.ErrUnauthenticated
	}
	ctx, p = asInspector(ctx, p)
	ctx, _ = meter.WithCall(ctx)
	counted, err := s.admit(ctx, p, meter.Request{Class: meter.Unsized, Count: 1})
	if err != nil {
		return nil, err
	}
	r := &report{tenant: p.Tenant, limits: &p.Limits, permissions: p.Permissions, whole: selected == Selection{}}
	if r.whole {
		err = s.readTenant(ctx, p, r)
	} else {
		err = s.readSelected(ctx, p, r, selected)
	}
	if err != nil {
		return nil, err
	}
	r.now = s.now()
	r.cutQueues()
	if r.whole && isAdmin(p) {
		s.readQuotas(ctx, p, r)
	}
	text := r.text()
	if err := intercept.ReserveResponse(ctx, len(text)); err != nil {
		return nil, err
	}
	counted.Answered(meter.Cost{Bytes: len(text)})
	return text, nil
}

// asInspector lets the reads of a scrape inspect everything on which the caller has the metrics permission. The responses contain
// more than that permission shows, such as the URLs of push targets, so only names and numbers may be copied from them.
func asInspector(ctx context.Context, p *tenancy.Principal) (context.Context, *tenancy.Principal) {
	inspector := *p
	inspector.Permissions = slices.Clone(p.Permissions)
	for i := range inspector.Permissions {
		if permission := &inspector.Permissions[i]; permission.Actions&tenancy.ActionMetrics != 0 {
			permission.Actions |= tenancy.ActionInspect
		}
	}
	return tenancy.NewContext(ctx, &inspector), &inspector
}

// checkQueues is the permission check of the reads, but its error names the narrowest permission that suffices.
func checkQueues(p *tenancy.Principal, namespace string, names tenancy.Span) error {
	if p.Permissions.Allow(tenancy.ActionQueueReceive, namespace, names) {
		return nil
	}
	return p.Check(tenancy.ActionMetrics, namespace, names)
}

// admit admits a request within the Call of ctx. A throttled administrator gets a small extra allowance, to see the throttling.
func (s *Scraper) admit(ctx context.Context, p *tenancy.Principal, request meter.Request) (meter.Operation, error) {
	if isAdmin(p) {
		return s.kv.Meter().AdmitMonitoring(ctx, p, request)
	}
	return s.kv.Meter().AdmitRequest(ctx, p, request)
}

func isAdmin(p *tenancy.Principal) bool {
	return p.Permissions.Allow(tenancy.ActionAdmin, "", tenancy.AllKeys())
}

// readSelected reads one namespace, or some of its queues.
func (s *Scraper) readSelected(ctx context.Context, p *tenancy.Principal, r *report, selected Selection) error {
	ns := &namespace{name: cmp.Or(selected.Namespace, tenancy.DefaultNamespace)}
	if err := tenancy.ValidateName("namespace", ns.name); err != nil {
		return err
	}
	switch {
	case selected.Queue != "":
		if err := checkQueues(p, ns.name, tenancy.OneKey([]byte(selected.Queue))); err != nil {
			return err
		}
		found, err := route.Do[*flotillav1.GetQueueResponse](ctx, s.kv, &flotillav1.GetQueueRequest{Namespace: ns.name, Queue: selected.Queue})
		ns.queues, r.namespaces = []*flotillav1.Queue{found.GetQueue()}, []*namespace{ns}
		return cmp.Or(err, s.readTargets(ctx, ns, selected.Queue, "", ns.queues))
	case selected.Prefix != "":
		if err := checkQueues(p, ns.name, tenancy.KeysWith([]byte(selected.Prefix))); err != nil {
			return err
		}
		r.namespaces = []*namespace{ns}
		return s.listQueues(ctx, ns, selected.Prefix, QueuesMax)
	case !p.Permissions.Reach(ns.name):
		return checkQueues(p, ns.name, tenancy.AllKeys())
	}
	r.namespaces = []*namespace{allowedIn(p, ns.name)}
	if err := s.admitReads(ctx, p, r.namespaces); err != nil {
		return err
	}
	return s.readNamespace(ctx, r.namespaces[0], QueuesMax)
}

// readTenant reads everything that the caller may see.
func (s *Scraper) readTenant(ctx context.Context, p *tenancy.Principal, r *report) error {
	if err := s.readCatalog(ctx, p, r); err != nil {
		return err
	}
	if err := s.admitReads(ctx, p, r.namespaces); err != nil {
		return err
	}
	s.readAll(ctx, p.Tenant, r.namespaces)
	for _, ns := range r.namespaces {
		switch {
		case ns.err == nil:
			continue
		case errors.Is(ns.err, tenancy.ErrNamespaceNotFound): // a permission may name one that does not exist
		case apierr.IsInternal(ns.err), errors.As(ns.err, new(*tenancy.QuotaError)):
			return ns.err
		default:
			r.unavailable = true
		}
		ns.size, ns.queues, ns.triggers = nil, nil, nil
	}
	return nil
}

// readCatalog reads the namespaces that the caller can access, and the tenant-wide values.
func (s *Scraper) readCatalog(ctx context.Context, p *tenancy.Principal, r *report) error {
	var names []string
	everywhere := p.Permissions.Reach("")
	if everywhere {
		list, more, err := s.catalog.ListNamespaces(ctx, p.Tenant, "", NamespacesMax)
		if err != nil {
			return err
		}
		r.tooManyNamespaces = more
		for _, ns := range list {
			names = append(names, ns.Name)
		}
	} else {
		for _, permission := range p.Permissions {
			if p.Permissions.Reach(permission.Namespace) {
				names = append(names, permission.Namespace)
			}
		}
		slices.Sort(names)
	}
	for _, name := range slices.Compact(names) {
		r.namespaces = append(r.namespaces, allowedIn(p, name))
	}

	admin := isAdmin(p)
	if !admin && !everywhere {
		return nil
	}
	tenant, err := s.catalog.Tenant(ctx, p.Tenant)
	if err != nil {
		return err
	}
	r.namespaceCount = new(tenant.Namespaces)
	if !admin {
		return nil
	}
	// The counters reset daily, which keeps this read short. Unflushed usage is omitted, because it would make the
	// result differ between nodes.
	hour := uint64(s.now().Unix()) / 3600
	byHour, err := s.catalog.Usage(ctx, tenant.Usage, hour-hour%24, hour)
	r.usage = &flotillav1.Usage{}
	for _, used := range byHour {
		usage.Add(r.usage, used)
	}
	return err
}

// allowedIn returns the part of an accessible namespace that the caller may see.
func allowedIn(p *tenancy.Principal, name string) *namespace {
	ns := &namespace{name: name}
	for _, prefix := range p.Permissions.Prefixes(tenancy.ActionQueueReceive|tenancy.ActionInspect, name) {
		if utf8.Valid(prefix) { // other prefixes are meant for keys
			ns.prefixes = append(ns.prefixes, string(prefix))
		}
	}
	return ns
}

// admitReads counts a request that takes many reads as several requests.
func (s *Scraper) admitReads(ctx context.Context, p *tenancy.Principal, namespaces []*namespace) error {
	reads := 0
	for _, ns := range namespaces {
		reads += 1 + len(ns.prefixes)
	}
	if reads <= readsPerRequest {
		return nil
	}
	_, err := s.admit(ctx, p, meter.Request{Class: meter.Read, Count: (reads - 1) / readsPerRequest, Separate: true})
	return err
}

// readAll reads namespaces concurrently, and stores any error in each. It skips sleeping namespaces, which every
// scrape would wake, and those in another cluster.
//
// Reads start in order, and each is limited to the number of queues that finished reads have left. The first
// QueuesMax queues are therefore always found, whichever read finishes first.
func (s *Scraper) readAll(ctx context.Context, tenant tenancy.TenantID, namespaces []*namespace) {
	ctx, cancel := context.WithTimeout(ctx, timeMax)
	defer cancel()
	var (
		mu      sync.Mutex
		found   int
		readers sync.WaitGroup
	)
	slots := make(chan struct{}, readersMax)
	for _, ns := range namespaces {
		slots <- struct{}{}
		mu.Lock()
		remaining := QueuesMax - found
		mu.Unlock()
		readers.Go(func() {
			defer func() { <-slots }()
			var skip bool
			if skip, ns.err = s.catalog.Rests(ctx, tenant, ns.name); skip || ns.err != nil {
				return
			}
			if ns.err = s.readNamespace(ctx, ns, remaining); ns.err == nil {
				mu.Lock()
				defer mu.Unlock()
				found += len(ns.queues)
			}
		})
	}
	readers.Wait()
}

// readNamespace reads a namespace's size, and lists its queues until there are more than remaining.
func (s *Scraper) readNamespace(ctx context.Context, ns *namespace, remaining int) (err error) {
	defer intercept.Recovered(&err) // it may run on a goroutine of its own
	if err := ctx.Err(); err != nil {
		return err
	}
	size, _, err := s.kv.Counters(ctx, ns.name, shards.Linearizable)
	if err != nil {
		return err
	}
	ns.size = size
	if err := s.readTriggers(ctx, ns); err != nil {
		return err
	}
	for _, prefix := range ns.prefixes {
		err := s.listQueues(ctx, ns, prefix, remaining)
		// There are no queues under a prefix that is longer than any name.
		if err != nil && apierr.ReasonOf(err) != flotillav1.Reason_REASON_TOO_LARGE {
			return err
		}
	}
	return nil
}

// listQueues adds the queues with a prefix to a namespace, until there are more than remaining.
func (s *Scraper) listQueues(ctx context.Context, ns *namespace, prefix string, remaining int) error {
	for after := ""; len(ns.queues) <= remaining; {
		page, err := route.Do[*flotillav1.ListQueuesResponse](ctx, s.kv, &flotillav1.ListQueuesRequest{Namespace: ns.name, Prefix: prefix, After: after})
		if err != nil {
			return err
		}
		queues := page.GetQueues()
		if bytes := len(queues) * queueBytes; bytes > intercept.SmallAnswerBytes {
			if err := intercept.HoldOf(ctx).Add(bytes); err != nil {
				return err
			}
		}
		ns.queues = append(ns.queues, queues...)
		if err := s.readTargets(ctx, ns, prefix, after, queues); err != nil {
			return err
		}
		if !page.GetMore() || len(queues) == 0 {
			return nil
		}
		after = queues[len(queues)-1].GetName()
	}
	return nil
}

// readTargets reads the push targets of a page of queues, if they have any.
func (s *Scraper) readTargets(ctx context.Context, ns *namespace, prefix, after string, queues []*flotillav1.Queue) error {
	req := &internalv1.ListPushRequest{Namespace: ns.name, Prefix: prefix, After: after}
	for _, q := range queues {
		if q.GetHasPushTarget() {
			req.Limit++
		}
	}
	if req.GetLimit() == 0 {
		return nil
	}
	p, _ := tenancy.FromContext(ctx)
	found, err := s.catalog.Route(ctx, p.Tenant, ns.name)
	if err != nil {
		return err
	}
	page, err := route.DoInternal[*internalv1.ListPushResponse](ctx, s.kv, found.Namespace, req, nil)
	if ns.targets == nil {
		ns.targets = make(map[string]*target)
	}
	for _, view := range page.GetViews() {
		hasSecrets, err := push.HasSecrets(ctx, s.catalog, p.Tenant, view.GetRecord())
		if err != nil {
			return err
		}
		ns.targets[view.GetQueue()] = &target{view.GetStatus(), push.NeedsAttention(view, hasSecrets || s.ClusterID == "")}
	}
	return err
}

// cutQueues drops the queues after the first QueuesMax.
func (r *report) cutQueues() {
	remaining := QueuesMax
	for _, ns := range r.namespaces {
		if len(ns.queues) > remaining {
			ns.queues, r.tooManyQueues = ns.queues[:remaining], true
		}
		remaining -= len(ns.queues)
	}
}

// capacity returns how many messages a queue can hold, by its own setting or the tenant's limit. 0 means unlimited.
func (r *report) capacity(q *flotillav1.Queue) uint64 {
	most, limit := q.GetSettings().GetMessagesMax(), uint64(r.limits.MessagesMax)
	if most == 0 || limit > 0 && limit < most {
		return limit
	}
	return most
}
