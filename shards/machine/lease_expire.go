package machine

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// dueLease is a lease whose deadline has passed.
type dueLease struct {
	name     leaseName
	attached attachment
	tenant   TenantKey // whose turn it was
}

// expireLeases ends the leases whose deadlines the shard clock has reached, and fires the timers that are due. It reads the
// attachments of all those leases before it writes, because reading from a batch with pending writes is slower than reading
// committed data.
func (m *Machine) expireLeases(b Batch, req *internalv1.ExpireLeases) (proto.Message, error) {
	if err := m.applyTerms(b, req.GetTerms()); err != nil {
		return nil, err
	}
	defer clear(m.terms)
	due, err := m.dueLeases(b, req)
	if err != nil {
		return nil, err
	}

	response, spent := &internalv1.ExpireLeasesResponse{}, backgroundWork{}
	for _, d := range due {
		if m.backgroundDone() {
			m.leases.putBack(m.leases.find(d.name))
			continue
		}
		if err := m.expireAndCount(b, d, response, spent); err != nil {
			return nil, err
		}
		if !m.predatesWorkLimits() {
			m.storeLeaseTurn(d.tenant, d.name.ns)
		}
	}

	if m.predatesWorkLimits() {
		err = m.wakeDue(b, int(req.GetLeasesMax())-len(due))
	} else if err = m.expireSmallLeases(b, req, response, spent); err == nil {
		err = m.fireTimers(b, req, spent)
		response.Work, response.UnusedTerms = spent.list(), unusedTerms(req.GetTerms())
	}
	if err != nil {
		return nil, err
	}
	response.Sent = m.sent
	response.Keys += m.expiredKeys
	atMS, ok := m.leases.nextDeadline(m.Clock(), 0)
	onlySpared := req.GetGrace() != nil && len(due) == 0
	response.More = ok && atMS <= m.Clock() && !onlySpared || m.timersDue()
	if !response.GetMore() {
		m.endExpiryTurns()
	}
	return response, nil
}

// fireTimers fires due timers, unless the command only logs the shard clock. Afterwards, timersDue is exact.
func (m *Machine) fireTimers(b Batch, req *internalv1.ExpireLeases, spent backgroundWork) (err error) {
	if req.GetLeasesMax() > 0 {
		if err = m.fireInTurns(b, spent); err == nil {
			err = m.correctFirstTimers(b, spent)
		}
	}
	for i := range m.timers {
		if line := &m.timers[i]; err == nil && line.from <= m.reached(line) {
			err = m.findNextTimer(b, line)
		}
	}
	return err
}

// dueLeases takes expired leases from the expiry queue, until it reaches the command's limit on leases or on keys. A lease that
// exceeds the key limit by itself still expires, but as the only lease of its command.
func (m *Machine) dueLeases(b Batch, req *internalv1.ExpireLeases) ([]dueLease, error) {
	var due []dueLease
	keys, turns := uint64(0), m.leaseTurns()
	var spared []*heldLease
	defer func() {
		for _, held := range spared {
			m.leases.putBack(held)
		}
	}()

	for uint64(len(due)+len(spared)) < uint64(req.GetLeasesMax()) {
		held, err := m.takeInTurn(b, turns)
		if held == nil {
			return due, err
		}
		if inGrace(held.Lease, req.GetGrace()) {
			spared = append(spared, held)
			continue
		}
		if keys += held.attached(); len(due) > 0 && keys > uint64(req.GetKeysMax()) {
			m.leases.putBack(held)
			break
		}
		m.maintained = held.name.ns
		attached, err := attachedTo(b, held.name, held.Lease)
		if err != nil {
			return nil, err
		}
		m.maintained = 0
		due = append(due, dueLease{held.name, attached, turns.tenant})
	}
	return due, nil
}

// inGrace reports whether a lease whose deadline has passed must be kept for now, because an outage may have prevented its
// holder from renewing it. It returns false if there is no grace period, which a nil argument indicates.
func inGrace(l Lease, grace *internalv1.LeaseGrace) bool {
	return grace != nil && l.DeadlineMS > grace.GetDeadlineAfterMs() &&
		l.DeadlineMS < grace.GetRenewedBeforeMs()+l.TTLSeconds*1000+leaseGraceMS
}

func (m *Machine) expireAndCount(b Batch, d dueLease, response *internalv1.ExpireLeasesResponse, spent backgroundWork) error {
	before := m.meter.Units()
	m.maintained = d.name.ns
	deleted, err := m.expire(b, d)
	if err != nil {
		return err
	}
	m.maintained = 0
	response.Leases++
	response.Keys += uint64(deleted)
	spent[d.name.ns] += m.meter.Units() - before
	return nil
}

func (m *Machine) expire(b Batch, d dueLease) (deleted int, err error) {
	ns, err := m.namespaces.get(b, d.name.ns)
	if err != nil {
		return 0, err
	}
	if ns.drop != nil { // the namespace is being deleted, so the lease's keys are already gone
		return 0, m.dropLease(b, d.name)
	}
	// Holders cannot renew their leases in a restored copy before it is served, however long the restore takes.
	if ns.keepsLeases || ns.isRestoredCopy() && !m.predatesHolders() {
		_, err := m.renew(b, ns, d.name.id)
		m.leases.putBack(m.leases.find(d.name))
		return 0, err
	}
	before := ns.state
	if deleted, err = m.expiring(b, ns).endLease(d.name.id, d.attached); err != nil {
		return 0, err
	}
	return deleted, m.changed(b, ns, before, ns.historySeconds)
}

// expiryAheadMS is how far NextExpiry looks ahead of the shard clock. A renewal leaves the lease's old deadline in the expiry
// queue, and NextExpiry corrects all such deadlines within this window. Otherwise the leader would mistake an old deadline for a
// real one, and propose a needless expiry command. On a shard with many leases, that would happen many times per second.
const expiryAheadMS = 1000

// NextExpiry returns the earliest shard clock value, in milliseconds, at which a lease may expire or a timer may be due. ok is
// false if there are no leases or timers.
func (m *Machine) NextExpiry() (clockMS uint64, ok bool) {
	if clockMS, ok = m.leases.nextDeadline(m.Clock(), expiryAheadMS); !ok {
		clockMS = m.nextTimer()
		return clockMS, clockMS != noTimer
	}
	return min(clockMS, m.nextTimer()), true
}

// Leases is the number of leases of the shard.
func (m *Machine) Leases() int { return len(m.leases.byName) }
