package watch

import (
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/tenancy"
)

// Accounts tracks each tenant's watch usage on this node: the number of watches and streams, and the bytes of buffered events
// and in-flight responses. An event that is buffered for several watches counts once. The zero value is ready for use.
type Accounts struct {
	mu       sync.Mutex
	byTenant map[tenancy.TenantID]*account

	// These fields are node-wide totals in bytes: waiting counts the events in watch buffers, queued counts the events in feed
	// queues, and sending counts the in-flight responses.
	waiting, queued, sending atomic.Int64
}

// An account tracks one tenant's usage. It exists while the tenant has watches or watch streams on this node.
type account struct {
	tenant           tenancy.TenantID
	watches, streams int          // guarded by Accounts.mu
	bytes            amount       // the size of the events in watch buffers
	queued           amount       // the size of the events in feed queues, which are not yet matched to watches
	recent           atomic.Int64 // bytes of recent events cached for lagging watches
	sending          sending      // the responses that have been handed out but not yet sent
}

// open counts a new watch, or returns a *tenancy.QuotaError if the tenant is at its limit. Each successful call must be paired
// with one call to close.
func (a *Accounts) open(tenant tenancy.TenantID, watchesMax int) (*account, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	own := a.of(tenant)
	if watchesMax > 0 && own.watches >= watchesMax {
		return nil, &tenancy.QuotaError{Limit: "watches_max", Value: uint64(watchesMax)}
	}
	own.watches++
	a.byTenant[tenant] = own
	return own, nil
}

func (a *Accounts) close(own *account) {
	a.mu.Lock()
	defer a.mu.Unlock()
	own.watches--
	a.drop(own)
}

// openStream is like open, but counts a stream. It must be paired with closeStream.
func (a *Accounts) openStream(tenant tenancy.TenantID, streamsMax int) (*account, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	own := a.of(tenant)
	if streamsMax > 0 && own.streams >= streamsMax {
		return nil, &tenancy.QuotaError{Limit: "watch_streams_max", Value: uint64(streamsMax)}
	}
	own.streams++
	a.byTenant[tenant] = own
	return own, nil
}

func (a *Accounts) closeStream(own *account) {
	a.mu.Lock()
	defer a.mu.Unlock()
	own.streams--
	a.drop(own)
}

// of returns the tenant's account, or a new account that the caller must add to byTenant. The caller must hold mu.
func (a *Accounts) of(tenant tenancy.TenantID) *account {
	if a.byTenant == nil {
		a.byTenant = make(map[tenancy.TenantID]*account)
	}
	if own := a.byTenant[tenant]; own != nil {
		return own
	}
	return &account{
		tenant: tenant, sending: newSending(&a.sending), bytes: amount{all: &a.waiting}, queued: amount{all: &a.queued},
	}
}

// drop deletes an account that has no watches or streams left. The caller must hold mu.
func (a *Accounts) drop(own *account) {
	if own.watches == 0 && own.streams == 0 {
		delete(a.byTenant, own.tenant)
	}
}

// Watches returns the number of watches on this node.
func (a *Accounts) Watches() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	n := 0
	for _, own := range a.byTenant {
		n += own.watches
	}
	return n
}

// Usage returns the numbers of a tenant's watches and streams.
func (a *Accounts) Usage(tenant tenancy.TenantID) (watches, streams int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if own := a.byTenant[tenant]; own != nil {
		return own.watches, own.streams
	}
	return 0, 0
}

// referenceBytes is the memory that one buffer uses to refer to an event, excluding the event itself.
const referenceBytes = 16

// hold charges the account for an event that is added to a watch's buffer. If several buffers share the event, its size is
// charged only once, and each further buffer adds only referenceBytes.
func (a *account) hold(e *Event) {
	bytes := int64(referenceBytes)
	if e.refs.Add(1) == 1 {
		bytes += int64(e.size())
	}
	a.bytes.Add(bytes)
}

// release undoes hold when an event leaves a watch's buffer.
func (a *account) release(e *Event) {
	bytes := int64(referenceBytes)
	if e.refs.Add(-1) == 0 {
		bytes += int64(e.size())
	}
	a.bytes.Add(-bytes)
}

// WaitingBytes returns the total size of the events in this node's watch buffers.
func (a *Accounts) WaitingBytes() int64 { return a.waiting.Load() }

// SendingBytes returns the total size of this node's in-flight responses.
func (a *Accounts) SendingBytes() int64 { return a.sending.Load() }
