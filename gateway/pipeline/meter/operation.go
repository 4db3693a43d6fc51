package meter

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/tenancy"
)

// A Request describes an operation to admit.
type Request struct {
	Class Class
	// Count is how many requests the operation counts as for the request rate. Bytes is the size of its keys and values.
	Count, Bytes int
	// Separate makes the operation count toward the request rate even if an earlier operation of the same Call was admitted.
	Separate bool
	// Message is the request itself, and Connection is the connection on which it arrived. Both are used to identify the cause of
	// an overload, and both may be nil.
	Message    proto.Message
	Connection *Connection
}

// An Operation is a request that was admitted and whose response has not been charged yet. The zero value is not metered.
type Operation struct {
	payer
	call    *Call
	class   Class
	message proto.Message
	// checked is set if this operation was itself checked against the rates. over then says whose reserve admitted it.
	checked bool
	over    overRate
	// See Provisional and MustAfford.
	provisional, mustAfford bool
	// prepaid is the number of response bytes that were already charged.
	prepaid int
}

// AdmitRequest admits a principal's operation, or rejects it with a *tenancy.QuotaError or a *shards.BusyError. Within a
// Call, only the first operation counts as a request.
func (m *Meter) AdmitRequest(ctx context.Context, p *tenancy.Principal, r Request) (Operation, error) {
	by, err := m.payerOf(p)
	if by.tenant == nil {
		return Operation{}, err
	}
	o, state := Operation{payer: by, call: callFrom(ctx), class: r.Class, message: r.Message}, callNew
	if o.call != nil && !r.Separate {
		state = o.call.state.Load()
	}

	switch state {
	case callAdmitted:
		by.owe(r.Bytes)
		by.tenant.countRequest(0, r.Bytes)
		o.prepaid = int(o.call.deposit.Swap(0))
		return o, nil
	case callWriting:
		if err := by.spendOrWait(ctx, Write, r.Bytes); err != nil {
			return Operation{}, err
		}
		by.tenant.countRequest(0, r.Bytes)
		if o.class == Read {
			o.class = Unsized
		}
		return o, nil
	case callReading:
		r.Count = 0
	}

	over, err := by.admit(r)
	if err != nil {
		by.tenant.yield(1) // no rate limits the rejections
		return Operation{}, err
	}
	o.mustAfford = r.Class == Read && (over.either() || by.limitsKeyBytes())
	if !r.Separate {
		o.call.admit(r.Class, over.either() || o.mustAfford)
	}

	o.checked, o.over = true, over
	o.provisional = over.either() && r.Class == Read
	return o, nil
}

// Admit is a shorthand for AdmitRequest. It is for an operation that has a small response and changes no stored data.
func (m *Meter) Admit(ctx context.Context, p *tenancy.Principal, requests, bytes int) (Operation, error) {
	return m.AdmitRequest(ctx, p, Request{Class: Read, Count: requests, Bytes: bytes})
}

// Tenant returns the operation's tenant, or nil if it is not metered.
func (o Operation) Tenant() *Tenant { return o.tenant }

// Provisional reports whether the operation is a read that was admitted although its tenant is over its byte rate. The response
// may be sent only after Afford or Await has succeeded.
func (o Operation) Provisional() bool { return o.provisional }

// MustAfford reports whether the response may be sent only after Afford or Await has succeeded. That applies to provisional reads,
// and to the reads of an API key with a byte limit, whose concurrent responses would otherwise put its tenant in debt.
func (o Operation) MustAfford() bool { return o.mustAfford }

// Afford charges the response of a read, if the tenant and the API key can afford it now. It returns the updated operation.
func (o Operation) Afford(bytes int) (_ Operation, ok bool) {
	if _, rejection := o.spend(Request{Class: Read, Bytes: bytes}); rejection != nil {
		return o, false
	}
	return o.Paid(bytes), true
}

// Discard records that the response of a provisional read was dropped because the tenant could not afford it. If the tenant's
// discarded responses exceed their budget (discardReserve), further reads of the same keys are rejected without being run.
func (o Operation) Discard(bytes int) {
	record := func(t *Tenant) {
		t.charge(t.rates.Load(), discardReserve, bytes)
		t.blame(o.message, discardBlame)
	}
	if o.over.key || o.key != nil && !o.over.tenant {
		record(o.key)
	} else {
		record(o.tenant)
	}
}

// Await is like Afford, but waits. If ctx is done first, it returns a *tenancy.QuotaError.
func (o Operation) Await(ctx context.Context, bytes int) (Operation, error) {
	if o.wait(ctx, Read, bytes) != nil {
		if _, rejection := o.spend(Request{Class: Read, Bytes: bytes}); rejection != nil {
			return o, o.tenant.meter.metrics.count(rejection)
		}
	}
	return o.Paid(bytes), nil
}

// Paid records that the bytes of the response were charged, for example by an EventThrottle. It returns the updated operation.
func (o Operation) Paid(bytes int) Operation {
	o.provisional, o.mustAfford, o.prepaid = false, false, bytes
	return o
}

// Answered is called when the operation's response is ready. It charges the response's bytes to the tenant's rate, and records
// its cost for billing.
func (o Operation) Answered(cost Cost) {
	if o.tenant != nil {
		o.settle(cost.Bytes - o.prepaid)
	}
	o.Delivered(cost)
}

// Rewrote charges the stored values that the operation wrote again to the tenant's byte rate. They are not billed.
func (o Operation) Rewrote(bytes int) {
	if o.tenant != nil && bytes > 0 {
		o.settle(bytes)
	}
}

// Copied charges the data that the node has read into a shared copy for the operation to the byte rate. It is not billed.
func (o Operation) Copied(bytes int) { o.Rewrote(bytes) }

// Delivered bills a response whose bytes were already charged to the rate, such as events that passed an EventThrottle.
func (o Operation) Delivered(cost Cost) {
	if o.tenant != nil {
		o.tenant.countCost(cost)
	}
	if o.call != nil {
		o.call.readUnits.Add(cost.ReadUnits)
		o.call.writeUnits.Add(cost.WriteUnits)
	}
}
