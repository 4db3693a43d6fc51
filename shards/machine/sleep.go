package machine

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// An idle namespace can be put to sleep, after which it uses only disk space. It has no history to compact, no leases in memory
// and no watches. It can be read, backed up and moved without waking it.
//
// The catalog gives each sleep a sequence number, so that delayed steps can be ignored. Gateways wake a namespace before they
// forward a request to it. The machine also wakes a namespace when one of its timers fires, or when a command arrives from a
// gateway that does not know yet that it sleeps.

// IsAsleep reports whether a namespace sleeps.
func IsAsleep(rows Rows, id tenancy.NamespaceID) (bool, error) {
	var rec internalv1.NamespaceState
	err := readState(rows, id, &rec)
	return rec.GetAsleep(), err
}

// sleepOrWake applies SLEEP or WAKE. It does not change the epoch, so that a backup or move in progress can continue.
func (s *moveStep) sleepOrWake(sleep bool) error {
	ns, number := s.ns, s.req.GetSleep()
	switch {
	case !ns.here():
		return &WrongEpochError{Epoch: ns.epoch}
	case number < ns.sleeps, number == ns.sleeps && sleep:
		return nil
	}
	if err := s.m.noteRouted(s.b, ns, ns.epoch); err != nil {
		return err
	}
	ns.sleeps = number
	s.m.namespaces.touch(ns)
	if !sleep {
		return s.m.wakeForClients(s.b, ns)
	}
	ns.asleep, ns.fellAsleep = true, true
	s.m.shard.Moved = true // makes Load check which namespaces have paused leases
	if err := s.m.restLeases(s.b, ns.id); err != nil {
		return err
	}
	unsent, _, err := unsentChanges(s.b, ns.id, ns.triggers)
	if err != nil {
		return err
	}
	upTo := ns.state.Revision
	if unsent != 0 { // unsent changes are cheaper to keep in the history than in a backlog
		upTo = unsent - 1
	}
	_, err = compact(s.m.alone(s.b, ns), &flotillav1.CompactRequest{Revision: uint64(upTo)})
	if mvcc.IsRefusal(err) { // the namespace is already fully compacted
		return nil
	}
	return err
}

// wakeForClients is like wakeUp, when clients can reach the namespace. It also restarts the leases that a tenant restore has kept.
func (m *Machine) wakeForClients(b Batch, ns *namespace) error {
	if !ns.keepsLeases {
		return m.wakeUp(b, ns)
	}
	ns.keepsLeases, ns.asleep = false, false
	m.namespaces.touch(ns)
	if err := m.restLeases(b, ns.id); err != nil {
		return err
	}
	if err := m.renewLeases(b, ns); err != nil {
		return err
	}
	return m.alone(b, ns).resumeTTLs()
}

// wakeUp wakes a namespace if it is asleep. Its leases get their full TTL, so that their holders can reconnect.
func (m *Machine) wakeUp(b Batch, ns *namespace) error {
	if !ns.asleep {
		return nil
	}
	ns.asleep = false
	m.namespaces.touch(ns)
	return m.renewLeases(b, ns)
}
