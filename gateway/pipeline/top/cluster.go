package top

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/fanout"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Rates is a tenant's traffic in the last minute, across all nodes.
type Rates struct {
	// Requests and Bytes are per second, and exclude rejected requests.
	Requests, Bytes float64
	// Rejected is the number of rejections by limit.
	Rejected map[string]uint64
	// Partial is true if a node's traffic is missing.
	Partial bool
}

// Rates returns a tenant's rates without collecting its details. It calls every node, and takes up to a second.
func (t *Tracker) Rates(ctx context.Context, tenant tenancy.TenantRef) Rates {
	if t == nil {
		return Rates{}
	}
	m := t.gather(ctx, &internalv1.SummarizeRequest{Tenant: string(tenant.ID), TenantNumber: uint64(tenant.Number)})
	total := m.total()
	rates := Rates{Requests: total.GetRequestsPerSecond(), Bytes: total.GetBytesPerSecond(), Rejected: map[string]uint64{}, Partial: len(m.missing) > 0}
	for limit, rate := range total.GetRejectedPerSecond() {
		rates.Requests = max(rates.Requests-rate, 0)
		if count := uint64(math.Round(rate * windowSeconds)); count > 0 {
			rates.Rejected[limit] = count
		}
	}
	return rates
}

// merged is the sum of the nodes' summaries.
type merged struct {
	entries map[identity]*internalv1.TopEntry
	// missing has a reason by node name.
	missing                         map[string]string
	nodes, reporting, detailSeconds uint32
	detailsUnavailable              bool
}

type identity struct {
	list                    internalv1.TopList
	tenant, namespace, name string
	tenantNumber            uint64
	prefix                  bool
}

// gather merges the summaries of the nodes that respond in time.
func (t *Tracker) gather(ctx context.Context, req *internalv1.SummarizeRequest) *merged {
	m := &merged{entries: map[identity]*internalv1.TopEntry{}, missing: map[string]string{}, nodes: 1, detailSeconds: windowSeconds}
	m.add(t.summarize(req))
	if t.cfg.Nodes == nil {
		return m
	}
	for _, result := range fanout.Call(ctx, t.cfg.NodeID, t.cfg.Nodes(), t.cfg.Summarize, req) {
		if m.nodes++; result.Err == nil {
			m.add(result.Response)
		} else {
			m.missing[result.Node] = "did not respond"
		}
	}
	return m
}

func (m *merged) add(response *internalv1.SummarizeResponse) {
	m.reporting++
	m.detailSeconds = min(m.detailSeconds, response.GetDetailSeconds())
	m.detailsUnavailable = m.detailsUnavailable || response.GetDetailsUnavailable()
	for _, entry := range response.GetEntries() {
		row := entry.GetRow()
		id := identity{entry.GetList(), row.GetTenant(), row.GetNamespace(), row.GetName() + string(row.GetKey()), entry.GetTenantNumber(), row.GetPrefix()}
		sum := m.entries[id]
		if sum == nil {
			m.entries[id] = entry
			continue
		}
		f := figuresOf(entry)
		f.addTo(sum)
		for limit, rate := range row.GetRejectedPerSecond() {
			addRate(&sum.Row.RejectedPerSecond, limit, rate)
		}
		for reason, rate := range row.GetFailedPerSecond() {
			addRate(&sum.Row.FailedPerSecond, reason, rate)
		}
	}
}

// figuresOf returns an entry's figures without its rejections.
func figuresOf(entry *internalv1.TopEntry) figures {
	row, timed := entry.GetRow(), entry.GetTimed()/windowSeconds
	return figures{
		current: row.GetCurrentRequestsPerSecond(), requests: row.GetRequestsPerSecond(), bytes: row.GetBytesPerSecond(), work: row.GetWorkPerSecond(),
		timed: timed, latencySum: timed * row.GetLatencyMeanSeconds(), latencyMax: row.GetLatencyMaxSeconds(),
	}
}

func (m *merged) total() *flotillav1.TopRow { return m.entries[identity{list: listTotal}].GetRow() }

// rows returns the highest rows of a list for which visible returns true.
func (m *merged) rows(list internalv1.TopList, q query, visible func(*internalv1.TopEntry) bool) (rows []*flotillav1.TopRow) {
	type scored struct {
		identity
		score float64
	}
	var all []scored
	for id, entry := range m.entries {
		if id.list == list {
			f := figuresOf(entry)
			for _, rate := range entry.GetRow().GetRejectedPerSecond() {
				f.rejected[limitsMax] += rate
			}
			for _, rate := range entry.GetRow().GetFailedPerSecond() {
				f.rejected[limitsMax+1] += rate
			}
			all = append(all, scored{id, f.score(q.GetOrder())})
		}
	}
	slices.SortFunc(all, func(a, b scored) int {
		return cmp.Or(cmp.Compare(b.score, a.score), cmp.Compare(a.tenant, b.tenant), cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
	})
	for _, s := range all {
		if entry := m.entries[s.identity]; len(rows) < int(cmp.Or(q.GetLimit(), rowsDefault)) && visible(entry) {
			rows = append(rows, entry.GetRow())
		}
	}
	return rows
}
