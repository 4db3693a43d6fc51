// Package inflight limits the memory of a node's calls in progress, across all protocols. It counts the calls, and the
// bytes of their large requests. Each tenant can use a quarter of either limit, and less under contention (fair.Fits).
// Package unread does the same for responses.
//
// Some protocols read a request before they authenticate it. Such a call counts toward the tenant that its credential
// belonged to when it was last accepted. If the credential is new to the node, the call counts toward the client's address
// until it is authenticated.
package inflight

import (
	"context"
	"hash/maphash"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// callBytes estimates the memory of a call: its goroutines, its HTTP/2 stream and a small request.
	callBytes = 32 << 10
	// callsPart and requestsPart divide the node's memory into the limits for all tenants together.
	callsPart, requestsPart = 2, 4
	// uncountedPart divides the limit on calls into the number of short calls that count toward no tenant.
	uncountedPart = 32
	// memoryBytesMin leaves space for the largest request.
	memoryBytesMin = 256 << 20
	// ownersMax is the number of remembered credentials.
	ownersMax = 1 << 14
	// retryAfter is the retry delay of a rejected call.
	retryAfter = 100 * time.Millisecond
)

// A Limiter holds a node's limits. A nil Limiter limits nothing. It is safe for concurrent use.
type Limiter struct {
	calls, requests, backlogs *unread.Answers
	// uncounted is the number of further short calls that may count toward no tenant. It spares the calls of a node
	// under ordinary load from locking.
	uncounted atomic.Int64

	seed   maphash.Seed
	owners [ownersMax]atomic.Pointer[owner]
	shapes shapes
}

// An owner is the tenant of a credential. It only selects the limit, and grants no access.
type owner struct {
	credential uint64 // a hash
	tenant     tenancy.TenantID
}

// New returns the limits for a node with this much memory.
func New(memoryBytes int) *Limiter {
	memoryBytes = max(memoryBytes, memoryBytesMin)
	l := &Limiter{calls: unread.New(memoryBytes / callsPart), requests: unread.New(memoryBytes / requestsPart), backlogs: unread.New(memoryBytes / requestsPart), seed: maphash.MakeSeed()}
	l.uncounted.Store(int64(memoryBytes / callsPart / callBytes / uncountedPart))
	return l
}

// A Call is one call's share of the limits. A nil Call has no limits. It is safe for concurrent use.
type Call struct {
	limiter    *Limiter
	connection *meter.Connection
	credential uint64

	mu    sync.Mutex
	ended bool
	// account is a tenant, or the name of a client address. It is "" until it is needed.
	account tenancy.TenantID
	address string
	// The call has exactly one of the next three.
	uncounted bool
	exemption *exemption
	counted   *unread.Part
	lasting   bool // set by Last

	// requests holds the bytes of the current message, and those that Keep has set aside.
	requests      *unread.Hold
	current, kept int
}

// An exemption lets one call of each connection pass the limit, because connections_max already bounds those calls. A
// tenant at its limit can therefore still revoke the API key that is responsible.
type exemption struct{ taken atomic.Bool }

// Begin counts a call that is not authenticated yet, or returns a *tenancy.QuotaError. credential may be "", if the connection
// identifies the caller. The caller must call End.
func (l *Limiter) Begin(connection *meter.Connection, credential, address string) (*Call, error) {
	if l == nil {
		return nil, nil
	}
	if credential == "" {
		credential = address
	}
	c := &Call{limiter: l, connection: connection, credential: maphash.String(l.seed, credential), address: address}
	return c, c.begin()
}

// BeginAs is like Begin, for a call that is already authenticated.
func (l *Limiter) BeginAs(connection *meter.Connection, tenant tenancy.TenantID) (*Call, error) {
	if l == nil {
		return nil, nil
	}
	c := &Call{limiter: l, connection: connection, account: tenant}
	return c, c.begin()
}

func (c *Call) begin() error {
	if c.uncounted = c.limiter.uncounted.Add(-1) >= 0; c.uncounted {
		return nil
	}
	c.limiter.uncounted.Add(1)
	return c.count()
}

// count takes the connection's exemption, or else counts the call toward its account.
func (c *Call) count() error {
	if e := meter.StateOf[exemption](c.connection); e != nil && e.taken.CompareAndSwap(false, true) {
		c.exemption = e
		return nil
	}
	part := c.limiter.calls.Open(c.findAccount())
	if !part.Take(callBytes) {
		defer part.Close()
		return tooManyCalls(part.Max())
	}
	c.counted = part
	return nil
}

func tooManyCalls(bytesMax int) error {
	return &tenancy.QuotaError{Limit: "concurrent_calls_max", Value: uint64(bytesMax / callBytes), RetryAfter: retryAfter}
}

// uncount undoes begin or count.
func (c *Call) uncount() {
	switch {
	case c.uncounted:
		c.limiter.uncounted.Add(1)
	case c.exemption != nil:
		c.exemption.taken.Store(false)
	case c.counted != nil:
		c.counted.GiveBack(callBytes)
		c.counted.Close()
	}
	c.uncounted, c.exemption, c.counted = false, nil, nil
}

func (c *Call) findAccount() tenancy.TenantID {
	if c.account != "" {
		return c.account
	}
	if o := c.limiter.owners[c.credential%ownersMax].Load(); o != nil && o.credential == c.credential {
		c.account = o.tenant
		return c.account
	}
	host, _, err := net.SplitHostPort(c.address)
	if err != nil { // an address that a proxy has reported has no port
		host = c.address
	}
	c.account = tenancy.TenantID("address " + host) // a tenant's name has no space
	return c.account
}

// Authenticated moves a call from Begin to its tenant. It fails if the tenant is at a limit. A large request first waits for the
// tenant's memory, and keeps counting toward its previous account meanwhile.
func (c *Call) Authenticated(ctx context.Context, tenant tenancy.TenantID) error {
	if c == nil {
		return nil
	}
	entry := &c.limiter.owners[c.credential%ownersMax]
	if o := entry.Load(); o == nil || *o != (owner{c.credential, tenant}) {
		entry.Store(&owner{c.credential, tenant})
	}
	if hasRequest, err := c.moveCall(tenant); err != nil || !hasRequest {
		return err
	}
	return waitForMemory(ctx, c.moveRequest(), c.moveRequest)
}

// moveCall changes the call's account, and reports whether its request still counts toward the previous account.
func (c *Call) moveCall(tenant tenancy.TenantID) (hasRequest bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended || c.account == tenant {
		return false, nil
	}
	c.account = tenant
	if c.counted != nil {
		c.uncount()
		err = c.count()
	}
	return c.requests != nil, err
}

// moveRequest moves the request's memory to the call's account. If it fails, nothing has changed.
func (c *Call) moveRequest() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended {
		return nil
	}
	moved := c.limiter.requests.Hold(c.account)
	if err := moved.Resize(c.kept + c.current); err != nil {
		return tooManyBytes(err)
	}
	c.requests.Release()
	c.requests = moved
	return nil
}

// Last marks the call as a stream or a blocking call. It fails once the tenant has three quarters of its calls, so that
// these calls cannot lock out lease renewals.
func (c *Call) Last() error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended || c.lasting {
		return nil
	}
	if c.exemption == nil {
		c.uncount()
		if err := c.count(); err != nil {
			return err
		}
	}
	if c.counted != nil {
		if most := c.counted.Max() / 4 * 3; c.counted.Bytes() > max(most, callBytes) {
			return tooManyCalls(most)
		}
	}
	c.lasting = true
	return nil
}

// End releases everything that the call holds.
func (c *Call) End() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = true
	c.uncount()
	c.requests.Release()
}

type callKey struct{}

// NewContext returns a context that carries the call.
func NewContext(ctx context.Context, c *Call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// From returns the call that NewContext has stored, or nil.
func From(ctx context.Context) *Call {
	c, _ := ctx.Value(callKey{}).(*Call)
	return c
}
