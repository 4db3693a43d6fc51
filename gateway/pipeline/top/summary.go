package top

import (
	"context"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// reportedMax is the number of tenants that a node reports. It exceeds rowsMax, because a tenant's rank differs between nodes.
const reportedMax = 5 * rowsMax

type peerServer struct {
	internalv1grpc.UnimplementedTopServiceServer
	tracker *Tracker
}

// Server returns the tracker's TopService, which is served on the peer port.
func (t *Tracker) Server() internalv1grpc.TopServiceServer { return peerServer{tracker: t} }

// Summarize implements TopService.
func (s peerServer) Summarize(_ context.Context, req *internalv1.SummarizeRequest) (*internalv1.SummarizeResponse, error) {
	return s.tracker.summarize(req), nil
}

func (t *Tracker) summarize(req *internalv1.SummarizeRequest) *internalv1.SummarizeResponse {
	at := t.at(shards.Now())
	if req.GetTenant() == "" {
		return t.summarizeAll(req.GetOrder(), at)
	}
	ref := tenancy.TenantRef{ID: tenancy.TenantID(req.GetTenant()), Number: tenancy.TenantNumber(req.GetTenantNumber())}
	if req.GetDetails() {
		t.view(ref, at)
	}
	response, total := newSummary()
	t.with(ref, func(tn *tenant) {
		f := tn.total.read(at, 1)
		f.addTo(total)
		switch {
		case !req.GetDetails():
		case tn.details == nil:
			response.DetailsUnavailable = f.load() > 0
		default:
			response.DetailSeconds = uint32(min(max(secondOf(at-tn.details.since), 0), windowSeconds))
			for list := listNamespaces; list <= listQueues; list++ {
				response.Entries = append(response.Entries, tn.details.entries(list, at, &f)...)
			}
		}
	})
	return response
}

// view collects a tenant's details for viewDuration, if a slot is free.
func (t *Tracker) view(ref tenancy.TenantRef, at time.Duration) {
	s := t.lock(ref.ID)
	defer s.mu.Unlock()
	if tn := t.open(s, ref, at); tn.viewedUntil != 0 || acquire(&t.viewed, viewedMax) {
		tn.viewedUntil = at + viewDuration
		tn.updateDetails(at)
	}
}

func (t *Tracker) summarizeAll(order flotillav1.TopOrder, at time.Duration) *internalv1.SummarizeResponse {
	response, total := newSummary()
	add := func(tn *tenant, entries ...*internalv1.TopEntry) {
		for _, entry := range entries {
			entry.Row.Tenant, entry.TenantNumber = string(tn.ref.ID), uint64(tn.ref.Number)
			response.Entries = append(response.Entries, entry)
		}
	}
	busiest := ranking{size: reportedMax}
	t.each(func(_ *stripe, tn *tenant) {
		f := tn.total.read(at, 1)
		if f.load() == 0 {
			return
		}
		f.addTo(total)
		busiest.offer(tn.ref, f.score(order))
		if tn.details != nil {
			add(tn, tn.details.entries(listNamespaces, at, &f)...)
		}
	})
	for _, r := range busiest.best {
		t.with(r.ref, func(tn *tenant) {
			entry, f := &internalv1.TopEntry{List: listTenants, Row: &flotillav1.TopRow{}}, tn.total.read(at, 1)
			f.addTo(entry)
			add(tn, entry)
		})
	}
	return response
}

func newSummary() (response *internalv1.SummarizeResponse, total *internalv1.TopEntry) {
	total = &internalv1.TopEntry{List: listTotal, Row: &flotillav1.TopRow{}}
	return &internalv1.SummarizeResponse{Entries: []*internalv1.TopEntry{total}, DetailSeconds: windowSeconds}, total
}

// score returns the figure that an order sorts by. The request rate breaks ties, such as between rows without rejections.
func (f *figures) score(order flotillav1.TopOrder) float64 {
	requests := max(f.current, f.requests)
	tie := requests * 1e-12
	switch order {
	case flotillav1.TopOrder_TOP_ORDER_BYTES:
		return f.bytes + tie
	case flotillav1.TopOrder_TOP_ORDER_WORK:
		return f.work + tie
	case flotillav1.TopOrder_TOP_ORDER_REJECTED:
		return f.rejections() + tie
	case flotillav1.TopOrder_TOP_ORDER_LATENCY:
		if f.timed == 0 {
			return tie
		}
		return f.latencySum/f.timed + tie
	default:
		return requests
	}
}
