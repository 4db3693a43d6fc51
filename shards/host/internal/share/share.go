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

	"github.com/flotillakv/flotilla/internal/work"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// EntryEffort is the expected effort to which an entry is filled. It leaves a margin, so that commands are rarely deferred.
	EntryEffort = work.EntryUnits / 2
	// PauseMax limits one pause, so that the tenant's next call can still meet a usual deadline.
	PauseMax = 3 * time.Second
	// window is the period over which activity is measured. An account is dropped after a whole window without activity.
	window = 4 * time.Second
	// busyEffort is the recent effort from which a tenant claims a share of its own.
	busyEffort = work.EntryUnits
	// credit is the idle time that a tenant can save up, so that an occasional large request causes no pause.
	credit = 50 * time.Millisecond
	// rewriteDebtMax is how far rewritten values may run ahead of a tenant's byte rate. The gateways allow the same debt.
	rewriteDebtMax = time.Minute
)

// Key identifies an account. A tenant's renewals have a separate account, so that an expensive tenant keeps its leases.
type Key struct {
	Tenant   tenancy.TenantID
	Renewals bool
}

// An Account holds a tenant's recent use of the shard.
type Account struct {
	Key
	// Queued is the number of the account's queued calls, and InFlight is the expected effort of its proposed calls. The caller
	// maintains both. The account is kept while either is positive.
	Queued, InFlight int

	weight int
	// estimate is the average effort of the account's commands in its latest entry.
	estimate int
	// effort holds the totals of the current and the previous window.
	effort [2]int
	usedAt time.Duration
	// pausedUntil is when the account's expensive work is paid for, and rewrittenUntil is when its rewritten bytes are.
	pausedUntil, rewrittenUntil time.Duration
	// background is the time that the tenant's timers have used since its last expensive request.
	background time.Duration
}

// Estimate returns the expected effort of the account's next command. It is at least 1.
func (a *Account) Estimate() int { return max(a.estimate, 1) }

// Pause returns how much longer the account's calls must wait, or 0.
func (a *Account) Pause(now time.Duration) time.Duration { return max(a.pausedUntil-now, 0) }

// Rewrote counts the stored bytes that a command wrote again, given the tenant's bytes per second. A rate of 0 is unlimited.
func (a *Account) Rewrote(bytes int, rate uint64, now time.Duration) {
	if bytes > 0 && rate > 0 {
		a.rewrittenUntil = max(a.rewrittenUntil, now) + time.Duration(float64(bytes)/float64(rate)*float64(time.Second))
	}
}

// MayRewrite reports whether the account's commands may rewrite more values. A gateway learns their size only from the response,
// so it cannot stop the requests that it has already admitted.
func (a *Account) MayRewrite(now time.Duration) bool { return a.rewrittenUntil <= now+rewriteDebtMax }

// ChargeBackground counts the work of the tenant's timers. It lengthens the pause after the tenant's next expensive request.
// Cheap requests continue, so that consumers can receive the messages that the timers release.
func (a *Account) ChargeBackground(effort int, took time.Duration) {
	a.effort[0] += effort
	a.background = min(a.background+took, PauseMax)
}

// A Ledger holds the accounts of the tenants that have recently written to a shard.
type Ledger struct {
	accounts  map[Key]*Account
	platform  *Account
	last      *Account // saves a lookup for consecutive calls of one tenant
	windowEnd time.Duration
}

// NewLedger returns a ledger without tenants.
func NewLedger() *Ledger {
	platform := &Account{Key: Key{Tenant: tenancy.SystemTenant}, weight: 1}
	return &Ledger{accounts: make(map[Key]*Account), platform: platform, last: platform}
}

// Platform returns the account for Flotilla's own commands, which never pauses.
func (l *Ledger) Platform() *Account { return l.platform }

// Use returns an account and marks it as active. A weight of 0 keeps the current weight, which is initially 1.
func (l *Ledger) Use(key Key, weight int, now time.Duration) *Account {
	if now >= l.windowEnd {
		l.startWindow(now)
	}
	if key.Tenant == tenancy.SystemTenant {
		return l.platform
	}
	if l.last.Key != key {
		if l.last = l.accounts[key]; l.last == nil {
			l.last = &Account{Key: key, weight: 1, pausedUntil: now - credit, rewrittenUntil: now}
			l.accounts[key] = l.last
		}
	}
	if l.last.usedAt = now; weight > 0 {
		l.last.weight = weight
	}
	return l.last
}

func (l *Ledger) startWindow(now time.Duration) {
	l.windowEnd, l.last = now+window, l.platform
	//tidy:order because the accounts are independent
	for key, a := range l.accounts {
		if a.Queued == 0 && a.InFlight == 0 && now >= max(a.usedAt+window, a.pausedUntil, a.rewrittenUntil) {
			delete(l.accounts, key)
		}
		a.effort, a.background = [2]int{0, a.effort[0]}, a.background/2
	}
}

// Usage is the effort of an account's commands in one entry.
type Usage struct{ commands, effort, largest int }

// Add counts a command.
func (u *Usage) Add(effort int) {
	u.commands, u.effort, u.largest = u.commands+1, u.effort+effort, max(u.largest, effort)
}

// expensive reports whether other tenants would notice the work. Cheaper commands are interleaved well by the fair queue.
func (u *Usage) expensive() bool {
	return u.largest >= work.SliceUnits || u.effort >= work.BackgroundUnits
}

// Charge records the commands of an account that have just been applied. unitTime is the time that a unit of effort took, and
// shared says whether other tenants are using the node.
func (l *Ledger) Charge(a *Account, u Usage, unitTime, now time.Duration, shared bool) {
	if a == l.platform { // its commands limit and pace themselves
		return
	}
	a.estimate = u.effort / u.commands
	a.effort[0] += u.effort
	if !shared || !u.expensive() {
		return
	}
	took := time.Duration(u.effort) * unitTime
	used := took + a.background
	period := used + used*time.Duration(l.otherWeights(a, now))/time.Duration(a.weight)
	a.pausedUntil, a.background = min(max(a.pausedUntil, now-took-credit)+period, now+PauseMax), 0
}

// otherWeights returns the weight against which an account competes. Each busy tenant counts. The tenants that use almost
// nothing count as one, and claim at most as much as the account itself, because the shard would otherwise be mostly idle. The
// result is at least 1, which stands for readers and for the tenants of other shards.
func (l *Ledger) otherWeights(own *Account, now time.Duration) int {
	busy, quiet := 0, 0
	//tidy:order because it computes a sum and a maximum
	for _, a := range l.accounts {
		switch {
		case a.Tenant == own.Tenant, a.Queued == 0 && now >= a.usedAt+window:
		case a.effort[0]+a.effort[1] >= busyEffort:
			busy += a.weight
		default:
			quiet = max(quiet, a.weight)
		}
	}
	return max(busy+min(quiet, own.weight), 1)
}
