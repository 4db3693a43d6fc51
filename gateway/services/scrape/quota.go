package scrape

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	"github.com/flotillakv/flotilla/gateway/services/push"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// warningPercent is the share of a limit from which its usage has a warning.
	warningPercent = 80
	// entriesMax limits the namespaces or queues that are reported per limit.
	entriesMax = 10
)

type quotaService struct{ *Scraper }

// QuotaService returns the handler of flotilla.v1.QuotaService, which summarizes a scrape of the whole tenant. Call it before
// the first scrape, because scrapes also report the usage of sender.
func (s *Scraper) QuotaService(sender *push.Sender) flotillav1connect.QuotaServiceHandler {
	s.sender = sender
	return quotaService{s}
}

// GetQuotaUsage implements flotillav1connect.QuotaServiceHandler.
func (s quotaService) GetQuotaUsage(ctx context.Context, _ *flotillav1.GetQuotaUsageRequest) (*flotillav1.GetQuotaUsageResponse, error) {
	p, ok := tenancy.FromContext(ctx)
	if !ok {
		return nil, tenancy.ErrUnauthenticated
	}
	if err := p.Check(tenancy.ActionAdmin, "", tenancy.AllKeys()); err != nil {
		return nil, err
	}
	ctx, p = asInspector(ctx, p)
	ctx, _ = meter.WithCall(ctx)
	if _, err := s.admit(ctx, p, meter.Request{Class: meter.Read, Count: 1}); err != nil {
		return nil, err
	}
	r := &report{tenant: p.Tenant, limits: &p.Limits, permissions: p.Permissions, now: s.now()}
	if err := s.readTenant(ctx, p, r); err != nil {
		return nil, err
	}
	r.cutQueues()
	s.readQuotas(ctx, p, r)
	return &flotillav1.GetQuotaUsageResponse{
		Quotas: append(r.quotas, r.historyLength()), RejectedShare: rejectedShare(r.rates),
		Incomplete: r.tooManyNamespaces || r.tooManyQueues || r.unavailable || r.rates.Partial || r.restricted(),
	}, nil
}

// readQuotas adds the usage and the rejections of each limit to an administrator's report of the whole tenant.
func (s *Scraper) readQuotas(ctx context.Context, p *tenancy.Principal, r *report) {
	r.rates = s.kv.Top().Rates(ctx, p.Ref())
	r.quotas = slices.Concat(r.rateQuotas(), r.storageQuotas(), r.totalQuotas(), s.nodeQuotas(p))
	for _, limit := range slices.Sorted(maps.Keys(r.rates.Rejected)) {
		entry := r.quota(limit)
		if entry == nil {
			entry = &flotillav1.QuotaUsage{Limit: limit}
			r.quotas = append(r.quotas, entry)
		}
		entry.Rejected, entry.Warning = r.rates.Rejected[limit], true
	}
}

// quota returns the fullest entry of a limit, or nil.
func (r *report) quota(limit string) *flotillav1.QuotaUsage {
	for _, entry := range r.quotas {
		if entry.GetLimit() == limit {
			return entry
		}
	}
	return nil
}

func rejectedShare(rates top.Rates) float64 {
	var rejected float64
	for _, count := range rates.Rejected {
		rejected += float64(count)
	}
	return rejected / max(rejected+rates.Requests*time.Minute.Seconds(), 1)
}

// restricted reports whether the caller's permissions could hide a namespace or queue.
func (r *report) restricted() bool {
	return !r.permissions.Reach("") || slices.ContainsFunc(r.namespaces, func(ns *namespace) bool { return !slices.Contains(ns.prefixes, "") })
}

func (r *report) rateQuotas() []*flotillav1.QuotaUsage {
	return []*flotillav1.QuotaUsage{
		usageOf("requests_per_second", r.rates.Requests, r.limits.RequestsPerSecond),
		usageOf("bytes_per_second", r.rates.Bytes, r.limits.BytesPerSecond),
	}
}

func (r *report) storageQuotas() []*flotillav1.QuotaUsage {
	var bytes, keys, leases, messages, triggers []*flotillav1.QuotaUsage
	for _, ns := range r.namespaces {
		if ns.size == nil {
			continue
		}
		in := func(queue string, u *flotillav1.QuotaUsage) *flotillav1.QuotaUsage {
			u.Namespace, u.Queue = ns.name, queue
			return u
		}
		bytes = append(bytes, in("", usageOf("stored_bytes_max", ns.size.GetLiveBytes(), r.limits.StoredBytesMax)))
		keys = append(keys, in("", usageOf("keys_max", ns.size.GetKeys(), r.limits.KeysMax)))
		leases = append(leases, in("", usageOf("leases_max", ns.size.GetLeases(), r.limits.LeasesMax)))
		triggers = append(triggers, in("", usageOf("triggers_max", int(ns.size.GetTriggers()), r.limits.TriggersMax)))
		for _, q := range ns.queues {
			messages = append(messages, in(q.GetName(), usageOf("messages_max", q.GetReady()+q.GetInFlight()+q.GetDelayed(), r.capacity(q))))
		}
	}
	namespaces := []*flotillav1.QuotaUsage{usageOf("namespaces_max", *r.namespaceCount, r.limits.NamespacesMax)}
	return slices.Concat(namespaces, fullest(bytes), fullest(keys), fullest(leases), fullest(messages), fullest(triggers))
}

func (r *report) totalQuotas() []*flotillav1.QuotaUsage {
	var stored, history, leases uint64
	for _, ns := range r.namespaces {
		size := machine.SizeOf(0, ns.size)
		stored, history, leases = stored+size.StoredBytes, history+size.HistoryBytes, leases+size.Leases
	}
	return []*flotillav1.QuotaUsage{
		usageOf(tenancy.LimitTotalStored, stored, r.limits.TotalStoredBytesMax),
		usageOf(tenancy.LimitTotalLeases, leases, r.limits.TotalLeasesMax),
		usageOf(tenancy.LimitTotalHistory, history, r.limits.TotalHistoryBytesMax),
	}
}

// historyLength returns the length of the tenant's shortest history. It is not a metric, because alerts on the share of a limit
// would fire whenever the history is complete.
func (r *report) historyLength() *flotillav1.QuotaUsage {
	length := &flotillav1.QuotaUsage{Limit: "history_seconds", Used: float64(r.limits.HistorySeconds), Max: uint64(r.limits.HistorySeconds)}
	for _, ns := range r.namespaces {
		if kept := r.now.Sub(time.UnixMilli(int64(ns.size.GetShortenedMs()))).Truncate(time.Second).Seconds(); kept < length.GetUsed() {
			length.Used, length.Namespace, length.Warning = max(kept, 0), ns.name, true
		}
	}
	return length
}

func (s *Scraper) nodeQuotas(p *tenancy.Principal) []*flotillav1.QuotaUsage {
	watches, streams := s.kv.WatchUsage(p.Tenant)
	pushing, pushRate := s.sender.Usage(p.Tenant)
	return []*flotillav1.QuotaUsage{
		usageOf("connections_max", s.kv.Meter().Connections(p), p.Limits.ConnectionsMax),
		usageOf("watches_max", watches, p.Limits.WatchesMax),
		usageOf("watch_streams_max", streams, p.Limits.WatchStreamsMax),
		usageOf("push_concurrency_max", pushing, p.Limits.PushConcurrencyMax),
		usageOf("pushes_per_second", pushRate, p.Limits.PushesPerSecond),
	}
}

func usageOf[U int | uint64 | float64, M int | uint64](limit string, used U, most M) *flotillav1.QuotaUsage {
	return &flotillav1.QuotaUsage{
		Limit: limit, Used: float64(used), Max: uint64(most), Warning: most > 0 && 100*float64(used) >= warningPercent*float64(most),
	}
}

// fullest returns the entry that is closest to its limit, followed by other entries with a warning.
func fullest(all []*flotillav1.QuotaUsage) []*flotillav1.QuotaUsage {
	share := func(u *flotillav1.QuotaUsage) float64 {
		if u.GetMax() == 0 {
			return 0
		}
		return u.GetUsed() / float64(u.GetMax())
	}
	slices.SortStableFunc(all, func(a, b *flotillav1.QuotaUsage) int {
		return cmp.Or(cmp.Compare(share(b), share(a)), cmp.Compare(b.GetUsed(), a.GetUsed()))
	})
	for i, u := range all {
		if i == entriesMax || i > 0 && !u.GetWarning() {
			return all[:i]
		}
	}
	return all
}
