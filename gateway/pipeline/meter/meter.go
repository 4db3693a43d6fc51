package meter

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/internal/scheduling/yield"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// Remote sends quota requests to the other nodes that hold tenants' token buckets. It is implemented by *peer.Pool.
type Remote interface {
	Take(ctx context.Context, node string, request *internalv1.TakeRequest) (*internalv1.TakeResponse, error)
}

// Directory lists the nodes. It is implemented by *catalog.Directory.
type Directory interface {
	Records() *internalv1.Directory
}

// Config configures a meter. Zero fields take the defaults.
type Config struct {
	// NodeID identifies this node.
	NodeID string
	// Remote and Directory give access to the other nodes. They are nil for a standalone node, which holds the token buckets of
	// all tenants itself.
	Remote    Remote
	Directory Directory
	// Ledger stores usage. It may be nil.
	Ledger Ledger
	// BootID identifies this process in the ledger. It must be unique.
	BootID string
	// Now is the clock. Default time.Now.
	Now func() time.Time
	// Log receives messages about unreachable nodes and about failures to store usage.
	Log *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return c
}

const (
	// tick is how often a gateway requests tokens from the home nodes of its active tenants.
	tick = 50 * time.Millisecond
	// creditFor limits what a gateway may spend without a grant: at most the tokens that the tenant's rate yields in this time.
	creditFor = 100 * time.Millisecond
	// remoteCreditFor replaces creditFor if the tenant's home node is in another region. The credit has to last until a grant
	// arrives, which takes up to two round trips, and more if the connection is new.
	remoteCreditFor = 500 * time.Millisecond
	// tenantsMax limits the number of tenants that this gateway tracks. A tenant is tracked until it has been idle for a minute.
	// tenantsMax separately limits the number of tenants whose token buckets this node holds. Requests of additional tenants are
	// rejected until idle tenants have been dropped.
	tenantsMax = 200_000
	// sweepEvery is the interval between sweeps, which drop the state of idle tenants.
	sweepEvery = 10 * time.Second
	// idleSweeps is the number of sweeps until an idle tenant is dropped.
	idleSweeps = 6
)

// A Meter admits and counts a gateway's requests, and holds the token buckets of some tenants. The node that holds a tenant's
// buckets is called the tenant's home. A nil Meter admits everything. A Meter is safe for concurrent use.
//
// # Why the cluster-wide rate holds
//
// Take one of a tenant's rates, with R tokens per second and a capacity of B (quota.Rate.Full), on N live nodes. While the
// gateways agree on the tenant's home and can reach it, the tenant spends at most R per second in the long run:
//
//  1. There is one bucket. Every gateway computes the same home from the directory (view.home), and tokens accrue only there.
//  2. A grant is subtracted from the bucket when it is made, and never exceeds what the bucket holds (quota.Shared.Ask).
//  3. Spending without a grant, such as credit and response bytes, is added to the same total as all other spending
//     (lane.spent). The gateway keeps polling until it has reported that total (Tenant.rest), and the home charges the
//     difference (M2, S1). This can put the bucket in debt, and a bucket in debt grants nothing.
//  4. Credit does not accumulate. It is limited by the home's last known balance, and credit that no grant has covered yet
//     counts against new credit (lane.lend).
//  5. Messages carry running totals. The home charges only their increase, so a duplicate costs nothing, and the next message
//     makes up for a lost one. The gateway ignores outdated responses (Tenant.granted).
//  6. The reserves that admit small requests during a debt (M4) add to that debt. Together they refill at 95% of the byte rate
//     and 25% of the request rate, so the debt still shrinks.
//
// # By how much it can be exceeded
//
// A single bucket would admit B + R*T in a period T. The gateways can add the following, none of which grows with T:
//
//   - Tokens that were prefetched before the period, while the bucket refilled. A gateway normally holds about two ticks of its
//     demand, and never asks to hold more than 2*B (lane.ask).
//   - Credit: per gateway, 100 ms worth of tokens or one token, whichever is more (lane.creditMax). It is 500 ms worth if
//     the home is in another region.
//   - The cost of the requests in flight. One token admits a request of any size, and a response is charged afterward.
//   - The bursts of each gateway's reserves (reserve.rate).
//
// Prefetched tokens were already charged, and the rest is repaid as debt. There are two exceptions to the long-run limit. Debt
// beyond one minute's worth of tokens is forgiven. And renewals, extensions and releases beyond the request rate are not charged
// to it: on each gateway, each of the three has its own allowance of R, and at least renewalsPerSecondMin.
//
// # Failures
//
// Nothing is persisted, and admission never waits for another node (M1). A failure therefore affects only the accuracy.
//
//   - A gateway crashes. The tokens that it held are lost, and what it spent without a grant since its last report is never
//     charged. Its demand stops counting at the home after 250 ms. The next process uses a new lease number, so the old and new
//     totals are not mixed.
//   - The home fails. A gateway notices at the first error, or after silentMax without a response, and until then has only
//     its tokens and its credit. It then grants itself R/N per second (M3). Together the gateways stay within R, but a tenant
//     that uses only one of them gets only R/N. Once the directory marks the node as dead, the gateways choose a new home.
//   - A home is new or has restarted. It starts from the token count that the first gateway reports, and does not charge
//     earlier grants again. If it has no such count, as when its own gateway spends first, it starts full. The tenant then
//     gains at most one extra burst.
//   - The home is running, but k gateways cannot reach it. They grant themselves k*R/N while the home may grant all of R to the
//     others, so the total stays below 2*R. When they reconnect, the home subtracts their own grants from the tokens that it
//     has, but does not go into debt for them.
//   - Gateways have different versions of the directory. Each home that is in use grants the full rate until they agree again.
//   - The system shard is unavailable. The directory then does not change, so homes keep working, but a failed home is not
//     replaced.
//
// N counts only the nodes that can be homes (isLive). A gateway that is stopping, low on disk space or marked as dead is not
// counted, but can still grant itself R/N. A share is also never less than one token per second.
type Meter struct {
	cfg                                             Config
	metrics                                         *metrics
	nodes                                           nodes
	ledger                                          *ledger
	adminLimiter, auditedLimiter, monitoringLimiter *adminLimiter

	tenants  sync.Map // maps each tenancy.TenantRef, and the account of each API key, to its *Tenant
	tenantsN atomic.Int64
	homes    sync.Map // maps each homeID to its *home
	homesN   atomic.Int64
	// keysN and keyHomesN count the entries of API keys, which tenantsN and homesN leave out.
	keysN, keyHomesN atomic.Int64
	sweeps           atomic.Uint32
	leases           atomic.Uint64
	turnstiles       yield.Group

	mu sync.Mutex
	// active holds the tenants whose tokens are refilled at each tick. urgent holds the tenants that need a refill immediately.
	active map[*Tenant]struct{}
	urgent []*Tenant
	peers  map[string]*peer
	// wake signals Run that a tenant has become active or needs an urgent refill.
	wake chan struct{}
	// asking tracks the goroutines of the quota requests in flight.
	asking sync.WaitGroup
}

// New returns a meter. Call Run to keep its tokens refilled.
func New(cfg Config, reg prometheus.Registerer) *Meter {
	m := &Meter{
		cfg: cfg.withDefaults(), active: make(map[*Tenant]struct{}), peers: make(map[string]*peer), wake: make(chan struct{}, 1),
	}
	m.nodes.init(m.cfg)
	m.ledger = newLedger(m.cfg)
	m.adminLimiter, m.auditedLimiter = newAdminLimiter("acts_per_second", adminRate), newAdminLimiter("audited_changes_per_second", auditedRate)
	m.monitoringLimiter = newAdminLimiter(limitRequests, monitoringRate)
	// A lease number identifies a series of running totals to the home nodes. The totals restart at 0 in a new process, so its
	// lease numbers must differ from those of the previous process.
	m.leases.Store(uint64(m.cfg.Now().UnixNano()))
	m.metrics = newMetrics(reg, func() float64 { return float64(m.tenantsN.Load()) })
	return m
}

// Tenant returns the metering state of a principal's tenant, for use during one request or stream. It returns a *shards.BusyError
// if this node already tracks too many tenants.
func (m *Meter) Tenant(p *tenancy.Principal) (*Tenant, error) {
	if m == nil {
		return nil, nil //nolint:nilnil // a nil tenant counts nothing
	}
	loaded, ok := m.tenants.Load(p.Ref())
	if !ok {
		if m.tenantsN.Load() >= tenantsMax {
			return nil, &shards.BusyError{Queue: "tenants", RetryAfter: time.Second}
		}
		if loaded, ok = m.tenants.LoadOrStore(p.Ref(), newTenant(m, p.Ref())); !ok {
			m.tenantsN.Add(1)
		}
	}
	t := loaded.(*Tenant) //nolint:forcetypeassert,errcheck // the map holds only this type
	t.touch()
	t.hold(&p.Limits)
	return t, nil
}

// Run keeps requesting tokens for the active tenants from their home nodes, until ctx is done.
func (m *Meter) Run(ctx context.Context) error {
	defer m.asking.Wait()
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	sweep := time.NewTicker(sweepEvery)
	defer sweep.Stop()

	ticking := true
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-sweep.C:
			m.sweep()
			continue
		case <-m.wake:
			if !ticking { // the ticker was stopped because all tenants were idle
				ticker.Reset(tick)
				ticking = true
			}
			m.round(ctx, m.takeUrgent())
		case <-ticker.C:
			m.takeUrgent()
			m.round(ctx, m.takeActive())
		}

		if ticking && m.idle() {
			ticker.Stop()
			ticking = false
		}
	}
}

// Count periodically writes usage to the ledger. When ctx is done, it writes the remaining usage and returns.
func (m *Meter) Count(ctx context.Context) error {
	timer := time.NewTimer(m.ledger.next())
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			// Serving has stopped. Flush so that no usage is lost.
			if err := m.ledger.flushAll(context.WithoutCancel(ctx)); err != nil {
				m.cfg.Log.Error("failed to store the last seconds of usage", "err", err)
			}
			return nil
		case <-timer.C:
		}
		if err := m.ledger.flush(ctx); err != nil && ctx.Err() == nil {
			m.cfg.Log.Warn("failed to store usage; will retry", "err", err)
		}
		timer.Reset(m.ledger.next())
	}
}

// Flush writes the usage that this gateway has counted for a tenant to the ledger. Usage from the last second may be left out.
func (m *Meter) Flush(ctx context.Context, tenant tenancy.TenantRef) error {
	if m == nil {
		return nil
	}
	t, ok := m.tenants.Load(tenant)
	if !ok {
		return nil
	}
	return m.ledger.flushTenant(ctx, t.(*Tenant)) //nolint:forcetypeassert,errcheck // the map holds only this type
}

// sweep drops the state of idle tenants, and the idle token buckets that this node holds.
func (m *Meter) sweep() {
	now, sweeps := m.cfg.Now(), m.sweeps.Add(1)
	m.tenants.Range(func(tenant, value any) bool {
		if a, ok := value.(*Tenant); ok && a.droppable(sweeps) {
			m.tenants.Delete(tenant)
			if a.origin == "" {
				m.tenantsN.Add(-1)
			} else {
				m.keysN.Add(-1)
			}
		}
		return true
	})
	m.homes.Range(func(_, value any) bool {
		if h, ok := value.(*home); ok && h.end(now) {
			m.dropHome(h)
		}
		return true
	})
}

// urge makes Run request tokens for a tenant immediately, instead of at the next tick.
func (m *Meter) urge(a *Tenant) {
	m.mu.Lock()
	m.urgent = append(m.urgent, a)
	m.mu.Unlock()
	m.wakeRun()
}

func (m *Meter) wakeRun() {
	select {
	case m.wake <- struct{}{}:
	default: // a signal is already pending
	}
}

func (m *Meter) takeUrgent() []*Tenant {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := m.urgent
	m.urgent = nil
	return list
}

func (m *Meter) takeActive() []*Tenant {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := make([]*Tenant, 0, len(m.active))
	for a := range m.active {
		list = append(list, a)
	}
	return list
}

func (m *Meter) idle() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.active) == 0 && len(m.urgent) == 0
}

// setActive sets whether the tenant's tokens are refilled at each tick.
func (m *Meter) setActive(a *Tenant, active bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if active {
		m.active[a] = struct{}{}
		m.wakeRun() // the ticker is stopped while all tenants are idle
	} else {
		delete(m.active, a)
	}
}

// retryMin is the shortest retry delay that is suggested to a client whose request is rejected.
const retryMin = 10 * time.Millisecond

// refuseRequests returns the error for a tenant that has exceeded its request rate.
func refuseRequests(r *rates, wait time.Duration) *tenancy.QuotaError {
	return &tenancy.QuotaError{Limit: r.requestsName, Value: r.requests.PerSecond, RetryAfter: max(wait, retryMin)}
}

// refuseBytes returns the error for a tenant that has exceeded its byte rate.
func refuseBytes(r *rates, wait time.Duration) *tenancy.QuotaError {
	return &tenancy.QuotaError{Limit: r.bytesName, Value: r.bytes.PerSecond, RetryAfter: max(wait, retryMin)}
}
