package top

import (
	"cmp"
	"context"
	"hash/maphash"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// A node has totals for up to stripes × stripeTenantsMax tenants, at about 650 bytes each.
	stripes          = 64
	stripeTenantsMax = 192
	// evictionCandidates is the number of random tenants of a full stripe that are compared to find a quiet tenant.
	evictionCandidates = 8

	// busiestMax and viewedMax limit the tenants with details.
	busiestMax = 24
	viewedMax  = 32
	// viewDuration is how long a view keeps a tenant's details.
	viewDuration = 2 * time.Minute
	// incumbentBonus keeps similar tenants from displacing each other's details.
	incumbentBonus = 1.5

	// Within each second, a tenant's sampling rate halves after every samplesPerStep samples, up to stepsMax times.
	samplesPerStep = 512
	stepsMax       = 5
	// largeWork is the work from which every operation is recorded, because a few of them can dominate a row.
	largeWork = 64
	// gates is the number of slots for sampling rates. A tenant whose slot is overwritten records one extra sample.
	gates = 1024
)

// Config connects a Tracker to the other nodes. The zero value is for a standalone node.
type Config struct {
	NodeID string
	// Nodes returns the cluster's nodes by ID.
	Nodes func() map[string]*internalv1.NodeRecord
	// Summarize calls TopService on another node.
	Summarize func(ctx context.Context, node string, req *internalv1.SummarizeRequest) (*internalv1.SummarizeResponse, error)
}

// A Tracker summarizes a node's traffic. It is safe for concurrent use. Sample and Rates accept a nil Tracker.
type Tracker struct {
	cfg     Config
	started shards.Moment
	seed    maphash.Seed
	// gates publishes the sampling rates of busy tenants, so that skipping an operation writes no shared memory. See gateOf.
	gates   [gates]atomic.Uint64
	stripes [stripes]stripe
	// busiest and viewed count the tenants that have details for each reason.
	busiest, viewed atomic.Int32
}

type stripe struct {
	mu      sync.Mutex // also guards the tenants
	tenants map[tenancy.TenantRef]*tenant
}

type tenant struct {
	ref   tenancy.TenantRef
	total counters
	// details is set while busy or viewedUntil is.
	details     *details
	viewedUntil time.Duration
	busy        bool
	// samples, rejectedSamples, views and limitedViews are counted within second.
	second, samples, rejectedSamples int32
	views, limitedViews              int16
}

// New returns a Tracker.
func New(cfg Config) *Tracker {
	return &Tracker{cfg: cfg, started: shards.Now(), seed: maphash.MakeSeed()}
}

// Run chooses the busiest tenants and frees idle tenants every second, until ctx is done. It returns nil.
func (t *Tracker) Run(ctx context.Context) error {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			t.sweep(t.at(shards.Now()))
		}
	}
}

// Sample returns 0 if an operation is to be skipped. Otherwise, it returns the weight to pass to Record. Rejections and failures
// are sampled separately, so that they are all counted if a busy tenant has only a few.
func (t *Tracker) Sample(id tenancy.TenantID, now shards.Moment, work int, rejected bool) (weight int) {
	if t == nil {
		return 0
	}
	gate, tag := t.gateOf(id, secondOf(t.at(now)), rejected)
	steps := gate.Load() ^ tag
	if steps > stepsMax || work >= largeWork {
		return 1
	}
	if rand.Uint32()&(1<<steps-1) != 0 { //nolint:gosec // sampling needs no secrecy
		return 0
	}
	return 1 << steps
}

// Record counts an event that Sample has selected. The targets must be distinct.
func (t *Tracker) Record(now shards.Moment, weight int, e *Event, targets ...Target) {
	at := t.at(now)
	s := sampleOf(e, weight, at)
	stripe := t.lock(e.Principal.Tenant)
	defer stripe.mu.Unlock()
	tn := t.open(stripe, e.Principal.Ref(), at)
	tn.total.add(&s)
	if tn.details != nil {
		tn.details.add(e, targets, s)
	}

	samples := &tn.samples
	if e.unsuccessful() {
		samples = &tn.rejectedSamples
	}
	if *samples++; *samples >= samplesPerStep {
		gate, tag := t.gateOf(tn.ref.ID, tn.second, e.unsuccessful())
		if value := tag | uint64(min(*samples/samplesPerStep, stepsMax)); gate.Load() != value {
			gate.Store(value)
		}
	}
}

// at converts a moment to the tracker's age.
func (t *Tracker) at(now shards.Moment) time.Duration { return max(time.Duration(now-t.started), 0) }

// gateOf returns a tenant's gate, and a tag for the tenant and the second. The gate holds a tag, with the number of sampling steps
// in its low byte.
func (t *Tracker) gateOf(id tenancy.TenantID, second int32, rejected bool) (gate *atomic.Uint64, tag uint64) {
	hash := maphash.String(t.seed, string(id))
	if rejected {
		hash = ^hash
	}
	return &t.gates[hash%gates], (hash + uint64(second)) << 8
}

// lock locks and returns a tenant's stripe.
func (t *Tracker) lock(id tenancy.TenantID) *stripe {
	s := &t.stripes[maphash.String(t.seed, string(id))%stripes]
	s.mu.Lock()
	return s
}

// each visits all tenants with their stripe locked.
func (t *Tracker) each(visit func(*stripe, *tenant)) {
	for i := range t.stripes {
		s := &t.stripes[i]
		s.mu.Lock()
		for _, tn := range s.tenants {
			visit(s, tn)
		}
		s.mu.Unlock()
	}
}

// open finds or adds a tenant in its locked stripe.
func (t *Tracker) open(s *stripe, ref tenancy.TenantRef, at time.Duration) *tenant {
	tn := s.tenants[ref]
	if tn == nil {
		tn = s.vacate(at)
		*tn = tenant{ref: tenancy.TenantRef{ID: tenancy.TenantID(strings.Clone(string(ref.ID))), Number: ref.Number}}
		s.tenants[tn.ref] = tn
		if tn.busy = acquire(&t.busiest, busiestMax); tn.busy {
			tn.updateDetails(at)
		}
	}
	if second := secondOf(at); second > tn.second {
		tn.second, tn.samples, tn.rejectedSamples, tn.views, tn.limitedViews = second, 0, 0, 0, 0
	}
	return tn
}

// vacate returns the memory for a new tenant. If the stripe is full, it evicts a quiet tenant without details.
func (s *stripe) vacate(at time.Duration) (quietest *tenant) {
	if s.tenants == nil {
		s.tenants = make(map[tenancy.TenantRef]*tenant)
	}
	if len(s.tenants) < stripeTenantsMax {
		return new(tenant)
	}
	least, compared := math.Inf(1), 0
	for _, tn := range s.tenants {
		if tn.details != nil {
			continue
		}
		if load := tn.load(at); load < least {
			quietest, least = tn, load
		}
		if compared++; compared == evictionCandidates {
			break
		}
	}
	delete(s.tenants, quietest.ref)
	return quietest
}

func (t *Tracker) sweep(at time.Duration) {
	busiest := ranking{size: busiestMax}
	var incumbents []tenancy.TenantRef
	t.each(func(s *stripe, tn *tenant) {
		if tn.viewedUntil != 0 && at >= tn.viewedUntil {
			tn.viewedUntil = 0
			tn.updateDetails(at)
			t.viewed.Add(-1)
		}
		load := tn.load(at)
		if tn.busy {
			incumbents, load = append(incumbents, tn.ref), load*incumbentBonus
		}
		if load > 0 {
			busiest.offer(tn.ref, load)
		} else if tn.details == nil {
			if delete(s.tenants, tn.ref); len(s.tenants) == 0 {
				s.tenants = nil
			}
		}
	})
	// The extra count keeps new tenants from acquiring the slots that are being handed over.
	t.busiest.Add(busiestMax)
	defer t.busiest.Add(-busiestMax)
	for _, ref := range incumbents {
		if !slices.ContainsFunc(busiest.best, func(r ranked) bool { return r.ref == ref }) {
			t.with(ref, func(tn *tenant) {
				tn.busy = false
				tn.updateDetails(at)
				t.busiest.Add(-1)
			})
		}
	}
	for _, r := range busiest.best {
		t.with(r.ref, func(tn *tenant) {
			tn.busy = tn.busy || acquire(&t.busiest, 2*busiestMax)
			tn.updateDetails(at)
		})
	}
}

// with visits a tenant with its stripe locked, if the tenant is tracked.
func (t *Tracker) with(ref tenancy.TenantRef, visit func(*tenant)) {
	s := t.lock(ref.ID)
	defer s.mu.Unlock()
	if tn := s.tenants[ref]; tn != nil {
		visit(tn)
	}
}

// acquire increments a count unless it has reached a limit.
func acquire(count *atomic.Int32, limit int32) bool {
	for n := count.Load(); n < limit; n = count.Load() {
		if count.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// load includes the current rate, so that a new flood outranks steady traffic within seconds.
func (tn *tenant) load(at time.Duration) float64 {
	f := tn.total.read(at, 1)
	return f.load() + f.current
}

func (tn *tenant) updateDetails(at time.Duration) {
	switch {
	case !tn.busy && tn.viewedUntil == 0:
		tn.details = nil
	case tn.details != nil:
	case tn.load(at) == 0:
		tn.details = newDetails(at - windowSeconds*time.Second)
	default:
		tn.details = newDetails(at)
	}
}

// A ranking keeps the tenants with the highest scores, in descending order.
type ranking struct {
	size int
	best []ranked
}

type ranked struct {
	ref   tenancy.TenantRef
	score float64
}

func (r *ranking) offer(ref tenancy.TenantRef, score float64) {
	// Ties are broken by name, so that all nodes report the same tenants.
	compare := func(a, b ranked) int { return cmp.Or(cmp.Compare(b.score, a.score), cmp.Compare(a.ref.ID, b.ref.ID)) }
	offered := ranked{ref, score}
	if len(r.best) == r.size {
		if compare(offered, r.best[r.size-1]) >= 0 {
			return
		}
		r.best = r.best[:r.size-1]
	}
	i, _ := slices.BinarySearchFunc(r.best, offered, compare)
	r.best = slices.Insert(r.best, i, offered)
}
