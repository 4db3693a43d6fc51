package host

import (
	"context"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// Terms is a function that looks up the current tenant limits for the namespaces that have due schedules. It omits the namespaces
// that it cannot look up in time. The argument turns is the number of schedules that one command may run, which the function
// divides among the tenants. After the command is applied, the host calls the returned function count to report the messages that
// the schedules sent. count must not block.
type Terms func(ctx context.Context, due []machine.DueSchedules, turns int) (terms []*internalv1.NamespaceTerms, count func([]*internalv1.NamespaceSent))

// termsWait limits how long the host waits for Terms. Due schedules are run by the command that also expires leases, so this wait
// delays lease expiry. If Terms returns nothing for a namespace, the limits that came with the namespace's most recent request
// are used.
const termsWait = 250 * time.Millisecond

// SetTerms sets the function that supplies tenants' current limits when their schedules are due.
func (sm *stateMaintenance) SetTerms(terms Terms) { sm.terms.Store(&terms) }

// termsOfDue finds the namespaces that have due schedules, and looks up their current limits with the given Terms function.
func (sm *stateMaintenance) termsOfDue(ctx context.Context, s *shard, ask Terms) ([]*internalv1.NamespaceTerms, func([]*internalv1.NamespaceSent)) {
	ctx, cancel := context.WithTimeout(ctx, termsWait)
	defer cancel()
	var due []machine.DueSchedules
	err := s.read(ctx, shards.Serializable, func(v *View) (err error) {
		due, err = machine.DueSchedulesOf(v.rows, uint64(max(0, sm.cfg.clusterTime().UnixMilli())), s.clock.NowMS(), expireLeasesMax)
		return err
	})
	if err != nil || len(due) == 0 {
		return nil, nil
	}
	var unused []*internalv1.NamespaceTerms
	if last := s.expiry.unused.Swap(nil); last != nil {
		unused = *last
	}
	paid := deductPaidRuns(due, unused)
	terms, count := ask(ctx, due, expireLeasesMax)
	for _, t := range terms {
		t.Runs += paid[t.GetNamespaceId()]
	}
	return terms, count
}

// deductPaidRuns subtracts the runs that an earlier command left unused from the due runs, so that they count toward their
// tenants' request rates only once. It returns the subtracted runs by namespace.
func deductPaidRuns(due []machine.DueSchedules, unused []*internalv1.NamespaceTerms) map[uint64]uint32 {
	paid := make(map[uint64]uint32, len(unused))
	for _, t := range unused {
		paid[t.GetNamespaceId()] = t.GetRuns()
	}
	for i := range due {
		if id := uint64(due[i].Namespace); paid[id] > 0 {
			paid[id] = min(paid[id], uint32(due[i].Runs))
			due[i].Runs -= int(paid[id])
		}
	}
	return paid
}
