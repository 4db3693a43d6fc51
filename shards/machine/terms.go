package machine

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// takeTurn reports whether the current command may process another due timer of a namespace. The command allows each namespace a
// number of timers, called turns, and takeTurn subtracts one from that number.
func (m *Machine) takeTurn(id tenancy.NamespaceID) bool {
	terms := m.terms[id]
	if terms == nil { // the command sets no limits for this namespace
		return true
	}
	if terms.GetTurns() == 0 {
		return false
	}
	terms.Turns--
	return true
}

// postponedUntil reports whether a run of a schedule must be postponed, because its namespace has already started as many runs as the
// current command allows. If so, it also returns the time at which to retry. Otherwise it counts the run against the limit.
func (m *Machine) postponedUntil(id tenancy.NamespaceID) (untilMS uint64, off bool) {
	terms := m.terms[id]
	if terms == nil {
		return 0, false
	}
	if terms.GetRuns() > 0 {
		terms.Runs--
		return 0, false
	}
	untilMS = m.Now() + uint64(max(terms.GetLaterMs(), 1))
	terms.LaterMs += terms.GetApartMs()
	return untilMS, true
}

// applyTerms stores the current tenant limits that an ExpireLeases command carries for namespaces with due schedules. A namespace
// otherwise learns its limits only from client requests, so the schedules of a namespace without requests would keep using
// outdated limits.
func (m *Machine) applyTerms(b Batch, terms []*internalv1.NamespaceTerms) error {
	for _, t := range terms {
		ns, err := m.namespaces.get(b, tenancy.NamespaceID(t.GetNamespaceId()))
		if err != nil {
			return err
		}
		if !ns.here() {
			continue
		}
		if m.terms == nil {
			m.terms = make(map[tenancy.NamespaceID]*internalv1.NamespaceTerms)
		}
		m.terms[ns.id] = t
		limits := mvcc.Quota{KeysMax: t.GetKeysMax(), StoredBytesMax: t.GetStoredBytesMax()}
		if ns.limits != limits || ns.messagesMax != t.GetMessagesMax() {
			ns.limits, ns.messagesMax = limits, t.GetMessagesMax()
			m.namespaces.touch(ns)
		}
	}
	return nil
}

// unusedTerms returns the terms that still allow runs at the end of their command. The tenants have already paid for these runs,
// so the leader adds them to the next command.
func unusedTerms(terms []*internalv1.NamespaceTerms) (unused []*internalv1.NamespaceTerms) {
	for _, t := range terms {
		if t.GetRuns() > 0 {
			unused = append(unused, t)
		}
	}
	return unused
}
