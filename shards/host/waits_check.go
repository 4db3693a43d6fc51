package host

import (
	"bytes"
	"errors"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// checksMax limits how many waits are checked in one batch, against a single view of the shard.
	checksMax = 512
	// checkTurn is the time after which a tenant's remaining waits are left for the next batch. Checks differ in cost by a factor of
	// thousands, so their number alone does not bound how long other tenants wait.
	checkTurn = 2 * time.Millisecond
	// waitResponseBytesMax limits the size of a response that is delivered directly to a waiter, because thousands of waiters may
	// wake at once. If the response is larger, the waiter is only woken, and fetches the response with a separate read.
	waitResponseBytesMax = 32 << 10
)

// check is the checker goroutine. It evaluates batches of waits until no more waits are queued for a check.
func (w *waits) check() {
	for due, from := w.take(); len(due) > 0; due, from = w.take() {
		if skipped := w.respond(due); len(skipped) > 0 {
			w.putBack(from, skipped)
		}
	}
}

// take returns the next batch of waits to check, and their queue. If a signal arrives while they are being checked, they are queued
// again, so no signal is missed.
func (w *waits) take() (due []*parked, from *waitQueue) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(due) == 0 {
		w.queueSignalled()
		from = &w.signalled
		fresh := from.empty() || w.freshNext && !w.fresh.empty()
		if fresh {
			from = &w.fresh
		}
		w.freshNext = !fresh
		if due = from.take(checksMax); len(due) == 0 && w.raised.stopChecking() {
			return nil, nil
		}
	}
	for _, one := range due {
		one.due, one.checked = false, true
	}
	return due, from
}

// putBack returns waits that were not checked to the front of their tenants' queues.
func (w *waits) putBack(to *waitQueue, skipped map[tenancy.TenantID][]*parked) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for tenant, list := range skipped {
		again := list[:0]
		for _, one := range list {
			if !one.due { // even if it was canceled, because it then passes its response on
				one.due, again = true, append(again, one)
			}
		}
		to.addFirst(tenant, again)
	}
}

// A question identifies the request of a wait. Thousands of waits can have the same request, for example when they all wait for
// the instances of one service. Each distinct request is therefore evaluated only once per batch.
type question struct {
	namespace tenancy.NamespaceID
	operation uint32
	request   string
}

// respond completes the waits that are ready. It returns those that it has skipped, because their tenant has used up its turn.
func (w *waits) respond(due []*parked) (skipped map[tenancy.TenantID][]*parked) {
	answers, errs := make([]*internalv1.CallAnswer, len(due)), make([]error, len(due))
	err := w.read(func(v *View) error {
		same, spent := make(map[question]int), make(map[tenancy.TenantID]time.Duration)
		for i, one := range due {
			asked := question{one.Namespace, one.Call.GetOperation(), string(one.Call.GetRequest())}
			if before, ok := same[asked]; ok {
				answers[i], errs[i] = answers[before], errs[before]
				continue
			}
			if spent[one.Tenant] >= checkTurn {
				if skipped == nil {
					skipped = make(map[tenancy.TenantID][]*parked)
				}
				skipped[one.Tenant] = append(skipped[one.Tenant], one)
				continue
			}
			same[asked] = i
			began := time.Now()
			if answers[i], errs[i] = poll(v, one); v.isAtFault(errs[i]) {
				return errs[i]
			}
			spent[one.Tenant] += time.Since(began)
		}
		return nil
	})
	for i, one := range due {
		if err != nil {
			errs[i] = err
		}
		if answers[i] == nil && errs[i] == nil {
			continue
		}
		w.mu.Lock()
		if errs[i] == nil {
			one = w.longest(one)
		}
		mine := w.leave(one)
		if mine && errs[i] == nil {
			w.leaveRest(one.signal)
		}
		w.mu.Unlock()
		if mine {
			one.Done(answers[i], errs[i])
		}
	}
	return skipped
}

// poll returns the response to a wait, or nil if it must keep waiting.
func poll(v *View, one *parked) (*internalv1.CallAnswer, error) {
	if _, _, err := v.Namespace(one.Namespace); err != nil {
		return nil, err
	}
	answer, err := machine.PollCall(v.rows, one.Namespace, turns.ShortOnly(), one.Call)
	// A long read or a large response would delay all waits of the shard. In that case the waiter is woken without the result, and
	// repeats the read as an ordinary query. Waking it is correct, because only a wait that is ready reads that much data.
	if len(answer.GetAnswer()) > waitResponseBytesMax || errors.Is(err, turns.ErrLong) {
		return &internalv1.CallAnswer{Withheld: true}, nil
	}
	return answer, err
}

// longest chooses the wait that receives the response computed for the given wait. It returns the oldest wait for the same signal
// if that has the same request, so that new waiters cannot starve it. Otherwise, it returns the given wait. The caller holds mu.
func (w *waits) longest(one *parked) *parked {
	line := w.parked[one.signal]
	if line == nil || line.first.Call.GetOperation() != one.Call.GetOperation() || !bytes.Equal(line.first.Call.GetRequest(), one.Call.GetRequest()) {
		return one
	}
	// If the given wait was canceled during its check, the oldest wait may have begun after the response was computed.
	if !line.first.checked && line.first.Since.After(one.Since) {
		return one
	}
	return line.first
}
