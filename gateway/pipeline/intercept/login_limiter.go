package intercept

import (
	"errors"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// pace is the allowed rate of failed logins: a burst, then one per interval.
type pace struct {
	burst int
	every time.Duration
}

// Each source may fail 60 times per minute per credential, and 1,200 times in total. A client with a
// revoked key therefore does not lock out others behind the same address.
//
//nolint:gochecknoglobals // constants in all but their type
var (
	paceOfCredential = pace{burst: 20, every: time.Second}
	paceOfPlace      = pace{burst: 400, every: 50 * time.Millisecond}
)

// failuresKept is the size of the LRU cache of sources and credentials.
const failuresKept = 65_536

// A LoginLimiter rate-limits and counts failed logins by credential and source: an IPv4 address, or an IPv6
// /64, which providers assign to one customer. It rejects a login before checking the credential, so a
// correct guess reveals nothing. Safe for concurrent use.
type LoginLimiter struct {
	now    func() time.Time
	failed *prometheus.CounterVec

	mu sync.Mutex
	// buckets is charged for each failure.
	buckets *simplelru.LRU[suspect, pacing.Bucket]
}

// suspect is a credential's id at a place; of all of the place if there is none.
type suspect struct {
	place netip.Prefix
	id    string
}

// NewLoginLimiter returns a LoginLimiter and registers its metrics.
func NewLoginLimiter(now func() time.Time, reg prometheus.Registerer) *LoginLimiter {
	buckets, _ := simplelru.NewLRU[suspect, pacing.Bucket](failuresKept, nil) // it fails for a size of 0 alone
	g := &LoginLimiter{now: now, buckets: buckets, failed: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "flotilla_gateway_failed_logins_total",
		Help: "Failed logins, by outcome: wrong (malformed, unknown, expired or revoked credential) or refused (too many earlier failures).",
	}, []string{"outcome"})}
	reg.MustRegister(g.failed)
	return g
}

// admit returns a *tenancy.QuotaError after too many failures.
func (g *LoginLimiter) admit(address, id string) error {
	place, ok := placeOf(address)
	if !ok {
		return nil
	}
	now := g.now()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, of := range []struct {
		who  suspect
		pace pace
	}{{suspect{place, id}, paceOfCredential}, {suspect{place: place}, paceOfPlace}} {
		bucket, ok := g.buckets.Peek(of.who)
		if !ok || of.who.id == "" && of.pace == paceOfCredential {
			continue // nothing has failed, or the credential has no id: its place alone counts
		}
		if over := bucket.Debt(now) - time.Duration(of.pace.burst-1)*of.pace.every; over > 0 {
			g.failed.WithLabelValues("refused").Inc()
			return &tenancy.QuotaError{Limit: tenancy.LimitFailedLogins, Value: uint64(time.Minute / of.pace.every), RetryAfter: over}
		}
	}
	return nil
}

// note notes that a credential was wrong.
func (g *LoginLimiter) note(address, id string) {
	g.failed.WithLabelValues("wrong").Inc()
	place, ok := placeOf(address)
	if !ok {
		return
	}
	now := g.now()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.charge(suspect{place: place}, now, paceOfPlace)
	if id != "" {
		g.charge(suspect{place, id}, now, paceOfCredential)
	}
}

// charge counts a failure. The caller must hold mu.
func (g *LoginLimiter) charge(who suspect, now time.Time, p pace) {
	bucket, _ := g.buckets.Get(who)
	bucket.Spend(p.every, now)
	g.buckets.Add(who, bucket)
}

// placeOf returns the source of an address. The port is optional.
func placeOf(address string) (netip.Prefix, bool) {
	var ip netip.Addr
	if with, err := netip.ParseAddrPort(address); err == nil {
		ip = with.Addr()
	} else if ip, err = netip.ParseAddr(address); err != nil {
		return netip.Prefix{}, false
	}
	ip = ip.Unmap().WithZone("")
	bits := 32
	if ip.Is6() {
		bits = 64
	}
	place, err := ip.Prefix(bits)
	return place, err == nil
}

// limitLogins looks up a credential's identity, unless it has failed too often from this address. id is the
// credential's public part, its hash, or "".
func limitLogins[T any](g *LoginLimiter, address, id string, look func() (T, error)) (T, error) {
	if err := g.admit(address, id); err != nil {
		var none T
		return none, err
	}
	found, err := look()
	if errors.Is(err, tenancy.ErrUnauthenticated) && !errors.Is(err, auth.ErrNoCredential) && !errors.Is(err, ErrUnconfirmed) {
		g.note(address, id)
	}
	return found, err
}
