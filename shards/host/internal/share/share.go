// Package share keeps each tenant within its share of a shard's time.
//
// A fair queue alone cannot do that. A tenant that sends one write at a time has nothing queued while its write is in flight, so
// a neighbor's expensive requests would fill every gap, and each write would wait for one of them. A tenant therefore pauses after
// expensive work, for as long as the other tenants are entitled to. It does not pause while it is alone on the node.
//
// The package measures effort: the units of package work, plus the steps that the store took over deleted data. Effort differs
// between replicas, so it affects only scheduling. The package is pure, and callers must do their own locking. Points in time are
// durations since an arbitrary start.
package share

import (
	"time"

	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// EntryEffort is the expected effort to which an entry is filled. It leaves a margin, so that commands are rarely deferred.
	EntryEffort = work.EntryUnits / 2
	// PauseMax limits one pause, so that the tenant's next call can still meet a usual deadline.
	PauseMax = 3 * time.Second
	// window is the period over which activity is measured. A balance is dropped after a whole window without activity.
	window = 4 * time.Second
	// busyEffort is the recent effort from which a tenant claims a share of its own.
	busyEffort = work.EntryUnits
	// credit is the idle time that a tenant can save up, so that an occasional large request causes no pause.
	credit = 50 * time.Millisecond
	// rewriteDebtMax is how far rewritten values may run ahead of a tenant's byte rate. The gateways allow the same debt.
	rewriteDebtMax = time.Minute
)

// Key identifies a balance. A tenant's renewals have a separate balance, so that an expensive tenant keeps its leases.
type Key struct {
	Tenant   tenancy.TenantID
	Renewals bool
}

// A Balance holds a tenant's recent use of the shard.
type Balance struct {
	Key
	// Queued is the number of the balance's queued calls, and InFlight is the expected effort of its proposed calls. The caller
	// maintains both. The balance is kept while either is positive.
	Queued, InFlight int

	weight int
	// estimate is the average effort of the balance's commands in its latest entry.
	estimate int
	// estimateMin keeps the estimate high for a few entries after a deferral. See Deferred.
	estimateMin int
	// rewritten is the number of stored bytes that its latest command wrote again, at the time rewrittenAt.
	rewritten   int
	rewrittenAt time.Duration
	// effort holds the totals of the current and the previous window.
	effort [2]int
	usedAt time.Duration
	// pausedUntil is when the balance's expensive work is paid for, and rewrittenUntil is when its rewritten bytes are.
	pausedUntil, rewrittenUntil time.Duration
	// background is the time that the tenant's timers have used since its last expensive request.
	background time.Duration
}

// Estimate returns the expected effort of the balance's next command. It is at least 1.
func (b *Balance) Estimate() int { return max(b.estimate, b.estimateMin, 1) }

// Deferred records that commands did not fit, after their entry was charged. The estimate then falls only gradually. Otherwise, a
// tenant that mixes expensive and cheap commands would have its whole queue logged again behind each expensive command.
func (b *Balance) Deferred() { b.estimateMin = min(b.Estimate(), work.SliceUnits) }

// Pause returns how much longer the balance's calls must wait, or 0.
func (b *Balance) Pause(now time.Duration) time.Duration { return max(b.pausedUntil-now, 0) }

// Rewrote counts the stored bytes that a command wrote again, given the tenant's bytes per second. A rate of 0 is unlimited.
func (b *Balance) Rewrote(bytes int, rate uint64, now time.Duration) {
	if b.rewritten, b.rewrittenAt = bytes, now; bytes > 0 && rate > 0 {
		b.rewrittenUntil = max(b.rewrittenUntil, now) + time.Duration(float64(bytes)/float64(rate)*float64(time.Second))
	}
}

// ExpectedRewrite returns the bytes that the next command is expected to rewrite. It returns 0 once the balance has waited for
// PauseMax, so that a store that is always busy does not stop the tenant altogether.
func (b *Balance) ExpectedRewrite(now time.Duration) int {
	if now-b.rewrittenAt >= PauseMax {
		return 0
	}
	return b.rewritten
}

// MayRewrite reports whether the balance's commands may rewrite more values. A gateway learns their size only from the response,
// so it cannot stop the requests that it has already admitted.
func (b *Balance) MayRewrite(now time.Duration) bool { return b.rewrittenUntil <= now+rewriteDebtMax }

// ChargeBackground counts the work of the tenant's timers. It lengthens the pause after the tenant's next expensive request.
// Cheap requests continue, so that consumers can receive the messages that the timers release.
func (b *Balance) ChargeBackground(effort int, took time.Duration) {
	b.effort[0] += effort
	b.background = min(b.background+took, PauseMax)
}

// A Ledger holds the balances of the tenants that have recently written to a shard.
type Ledger struct {
	balances  map[Key]*Balance
	platform  *Balance
	last      *Balance // saves a lookup for consecutive calls of one tenant
	windowEnd time.Duration
}

// NewLedger returns a ledger without tenants.
func NewLedger() *Ledger {
	platform := &Balance{Tenant: tenancy.SystemTenant, weight: 1}
	return &Ledger{balances: make(map[Key]*Balance), platform: platform, last: platform}
}

// Platform returns the balance for Flotilla's own commands, which never pauses.
func (l *Ledger) Platform() *Balance { return l.platform }

// Use returns a balance and marks it as active. A weight of 0 keeps the current weight, which is initially 1.
func (l *Ledger) Use(key Key, weight int, now time.Duration) *Balance {
	if now >= l.windowEnd {
		l.startWindow(now)
	}
	if key.Tenant == tenancy.SystemTenant {
		return l.platform
	}
	if l.last.Key != key {
		if l.last = l.balances[key]; l.last == nil {
			l.last = &Balance{Key: key, weight: 1, pausedUntil: now - credit, rewrittenUntil: now}
			l.balances[key] = l.last
		}
	}
	if l.last.usedAt = now; weight > 0 {
		l.last.weight = weight
	}
	return l.last
}

func (l *Ledger) startWindow(now time.Duration) {
	l.windowEnd, l.last = now+window, l.platform
	//tidy:order because the balances are independent
	for key, b := range l.balances {
		if b.Queued == 0 && b.InFlight == 0 && now >= max(b.usedAt+window, b.pausedUntil, b.rewrittenUntil) {
			delete(l.balances, key)
		}
		b.effort, b.background = [2]int{0, b.effort[0]}, b.background/2
	}
}

// Usage is the effort of a balance's commands in one entry.
type Usage struct{ commands, effort, largest int }

// Add counts a command.
func (u *Usage) Add(effort int) {
	u.commands, u.effort, u.largest = u.commands+1, u.effort+effort, max(u.largest, effort)
}

// expensive reports whether other tenants would notice the work. Cheaper commands are interleaved well by the fair queue.
func (u *Usage) expensive() bool {
	return u.largest >= work.SliceUnits || u.effort >= EntryEffort/2
}

// Charge records the commands of a balance that have just been applied. unitTime is the time that a unit of effort took, and
// shared says whether other tenants are using the node.
func (l *Ledger) Charge(b *Balance, u Usage, unitTime, now time.Duration, shared bool) {
	if b == l.platform { // its commands limit and pace themselves
		return
	}
	b.estimate, b.estimateMin = u.effort/u.commands, b.estimateMin*7/8
	b.effort[0] += u.effort
	if !shared || !u.expensive() {
		return
	}
	took := time.Duration(u.effort) * unitTime
	used := took + b.background
	period := used + used*time.Duration(l.otherWeights(b, now))/time.Duration(b.weight)
	b.pausedUntil, b.background = min(max(b.pausedUntil, now-took-credit)+period, now+PauseMax), 0
}

// otherWeights returns the weight against which a balance competes. Each busy tenant counts. The tenants that use almost
// nothing count as one, and claim at most as much as the balance itself, because the shard would otherwise be mostly idle. The
// result is at least 1, which stands for readers and for the tenants of other shards.
func (l *Ledger) otherWeights(own *Balance, now time.Duration) int {
	busy, quiet := 0, 0
	//tidy:order because it computes a sum and a maximum
	for _, b := range l.balances {
		switch {
		case b.Tenant == own.Tenant, b.Queued == 0 && now >= b.usedAt+window:
		case b.effort[0]+b.effort[1] >= busyEffort:
			busy += b.weight
		default:
			quiet = max(quiet, b.weight)
		}
	}
	return max(busy+min(quiet, own.weight), 1)
}
