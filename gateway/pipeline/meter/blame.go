package meter

import (
	"fmt"
	"hash/fnv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// While a tenant is throttled, the meter tries to reject only the requests that cause the overload. A single request does not
// show whether it is one of them, so this file tracks two likely causes. The first is keys and queues that recently had large
// responses, which the code calls "blamed". The second is connections that keep exceeding the request rate.

const (
	// discardBlame is how long reads of a key are expected to have large responses after one such response was discarded.
	discardBlame = 10 * time.Second
	// blameMax is the longest time for which a key is expected to cause large responses. It equals the time that a tenant needs
	// to repay the largest possible debt.
	blameMax = time.Minute
	// A connection is considered quiet if it exceeds the tenant's request rate at most quietPerSecond times per second, with
	// bursts of up to quietBurst requests.
	quietPerSecond = 1
	quietBurst     = 10
)

// blameTable records which requests are expected to have large responses. It is indexed by a hash of the keys or names in a
// request, and each entry is the time, in Unix nanoseconds, until which the expectation lasts. The table has a fixed size. Hash
// collisions do little harm, because they only throttle a tenant that is over its rate anyway.
type blameTable [1024]atomic.Int64

func (b *blameTable) of(request proto.Message) *atomic.Int64 {
	hash := fnv.New32a()
	for _, part := range machine.Parts(nil, request) {
		if keyed, ok := part.(interface{ GetKey() []byte }); ok {
			fmt.Fprintf(hash, "%s/", keyed.GetKey())
		}
		var keys *flotillav1.KeyRange
		switch part := part.(type) {
		case *flotillav1.RangeRequest:
			keys = part.GetKeys()
		case *flotillav1.DeleteRequest:
			keys = part.GetRange()
		case interface{ GetQueue() string }:
			fmt.Fprint(hash, part.GetQueue())
		case interface{ GetName() string }:
			fmt.Fprint(hash, part.GetName())
		case interface{ GetNames() []string }:
			fmt.Fprint(hash, part.GetNames())
		default:
			fmt.Fprintf(hash, "%T", part)
		}
		fmt.Fprintf(hash, "%s/%s", keys.GetPrefix(), keys.GetStart())
	}
	return &b[hash.Sum32()%uint32(len(b))]
}

// blame records that a request had a large response, so that similar requests are expected to have large responses for the
// duration d. The request may be nil.
func (t *Tenant) blame(request proto.Message, d time.Duration) {
	t.throttling().blamed.of(request).Store(t.meter.cfg.Now().Add(min(d, blameMax)).UnixNano())
}

func (t *Tenant) isBlamed(request proto.Message) bool {
	left := time.Duration(t.throttling().blamed.of(request).Load() - t.meter.cfg.Now().UnixNano())
	return left > 0 && left <= blameMax // the upper bound guards against a clock that was set back
}

// expectsLargeResponse reports whether a request is likely to have a large response, judging by earlier requests. Such a request
// must not be admitted through a reserve.
func (t *Tenant) expectsLargeResponse(r *rates, req Request) bool {
	switch req.Class {
	case Read:
		// A read is held back only if its key is blamed and discardReserve is empty. Otherwise the read may run. If its response
		// turns out to be large, the response is discarded and the read waits for tokens, which is better than rejecting it.
		return req.Message != nil && !t.draw(r, discardReserve, 0, 1) && t.isBlamed(req.Message)
	case Unsized, Receive:
		return !t.draw(r, oversizeReserve, 0, 1) || t.isBlamed(req.Message)
	default:
		return false
	}
}

// settle charges the bytes of a response that has to be delivered whether or not the tenant has tokens. If the response belongs
// to a write and the tenant cannot afford it, similar writes are throttled afterward.
func (o Operation) settle(bytes int) {
	if o.key != nil {
		o.settleWith(o.key, bytes, o.checked && !o.over.key)
	}
	o.settleWith(o.tenant, bytes, o.checked && !o.over.tenant)
}

func (o Operation) settleWith(t *Tenant, bytes int, withinRate bool) {
	r := t.rates.Load()
	switch {
	case bytes <= 0 || r.bytes.Unlimited() || o.class != Unsized && o.class != Receive:
	case t.take(r, 0, bytes) == nil:
		return
	case bytes > SmallBytesMax || !t.draw(r, o.class.reserve(), bytes, reserveHeadroom*bytes):
		// Blame the key for 25% longer than oversizeReserve needs to regain these bytes. That reserve then recovers even if one
		// key keeps causing large responses.
		t.blame(o.message, oversizeReserve.rate(r, t.meter.nodes.now().part()).Until(1.25*float64(bytes)))
		if !withinRate {
			t.charge(r, oversizeReserve, bytes)
		}
	}
	t.owe(bytes)
}

// overruns counts how often a connection has exceeded the request rate.
type overruns struct {
	mu     sync.Mutex
	bucket quota.Bucket
}

// record notes that the connection has exceeded the request rate once more. It reports whether this happens rarely enough for the
// connection to be considered quiet (see quietPerSecond).
func (o *overruns) record(now time.Time) (quiet bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.bucket.Rate().Unlimited() { // the bucket is not initialized yet
		o.bucket = quota.NewBucket(quota.Rate{PerSecond: quietPerSecond, Burst: quietBurst}, now)
	}
	o.bucket.Spend(1, now)
	return o.bucket.Level(now) >= 0
}

// lendToQuiet admits a request although the tenant is over its request rate, provided that the request's connection rarely
// exceeds that rate. The request is charged as debt, which delays the tenant's other requests.
func (t *Tenant) lendToQuiet(r *rates, req Request) bool {
	if req.Connection == nil || !StateOf[overruns](req.Connection).record(t.meter.cfg.Now()) ||
		!t.draw(r, quietReserve, req.Count, req.Count) {
		return false
	}
	t.oweRequests(r, req.Count)
	return true
}
