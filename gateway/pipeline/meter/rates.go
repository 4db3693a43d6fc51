package meter

import (
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// rates is an immutable snapshot of a tenant's rate limits.
type rates struct {
	// These are the configured values, which are kept in order to detect changes.
	requestsPerSecond, requestsBurst, bytesPerSecond, bytesBurst int
	// These are the rates that are enforced.
	requests, bytes quota.Rate
	limited         bool
	// These name the limits in errors.
	requestsName, bytesName string
}

func ratesOf(l *tenancy.Limits, ofKey bool) *rates {
	r := &rates{
		requestsPerSecond: l.RequestsPerSecond, requestsBurst: l.RequestsBurst,
		bytesPerSecond: l.BytesPerSecond, bytesBurst: l.BytesBurst,
		requests: rateOf(l.RequestsPerSecond, l.RequestsBurst), bytes: rateOf(l.BytesPerSecond, l.BytesBurst),
		requestsName: limitRequests, bytesName: limitBytes,
	}
	if ofKey {
		r.requestsName, r.bytesName = tenancy.LimitKeyRequests, tenancy.LimitKeyBytes
	}
	r.limited = !r.requests.Unlimited() || !r.bytes.Unlimited()
	return r
}

// tokensMax caps rates and bursts to prevent overflow. It is too high to limit any tenant in practice.
const tokensMax = 1_000_000_000_000

// rateOf converts a configured rate and burst. A rate of zero or less is unlimited.
func rateOf(perSecond, burst int) quota.Rate {
	return quota.Rate{
		PerSecond: min(uint64(max(perSecond, 0)), tokensMax), Burst: min(uint64(max(burst, 0)), tokensMax),
	}
}

// are reports whether the rates match the given limits.
func (r *rates) are(l *tenancy.Limits) bool {
	return r.requestsPerSecond == l.RequestsPerSecond && r.requestsBurst == l.RequestsBurst &&
		r.bytesPerSecond == l.BytesPerSecond && r.bytesBurst == l.BytesBurst
}

// hold updates the tenant's rates to the given limits, which come from the principal of a request. If the principal belongs to a
// long-lived stream, its limits may be up to a second out of date.
func (t *Tenant) hold(l *tenancy.Limits) {
	if !t.rates.Load().are(l) {
		t.rates.Store(ratesOf(l, t.origin != ""))
	}
}
