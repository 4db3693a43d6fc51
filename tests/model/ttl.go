package model

import (
	"cmp"
	"maps"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// startTTL returns the lease for a key that is written with a TTL. It reuses the lease from the key's previous TTL write, unless that would
// change the TTL of other keys on that lease.
func (m *Leased) startTTL(d *draft, key string, ttl *durationpb.Duration) (int64, error) {
	seconds, ok := wholeSeconds(ttl)
	if !ok {
		return 0, &RefusalError{Kind: Invalid}
	}
	id := d.before[key].GetLease()
	if l := m.leases[id]; l.dedicatedTo != key || l.ttlSeconds != seconds && len(m.LeaseKeys(id)) > 1 {
		id = m.ChooseLease(key)
		d.granted = append(d.granted, id)
	}
	d.started[id] = lease{ttlSeconds: seconds, endMS: endMS(m.NowMS(), seconds), dedicatedTo: key}
	return id, nil
}

// commitTTLs starts the TTLs of a successful request.
func (m *Leased) commitTTLs(d *draft) error {
	for _, id := range d.granted {
		if m.Leases[id] || m.issued[id] {
			return &RefusalError{Kind: LeaseExists}
		}
		m.Leases[id], m.issued[id] = true, true
	}
	maps.Copy(m.leases, d.started)
	for _, key := range d.changes { // once a key is detached from its dedicated lease, the lease is no longer dedicated to it
		if id := d.before[key].GetLease(); m.leases[id].dedicatedTo == key && d.keys[key].GetLease() != id {
			l := m.leases[id]
			l.dedicatedTo = ""
			m.leases[id] = l
		}
	}
	return nil
}

// CountsTowardQuota reports whether a lease counts toward leases_max. The lease of a key with a TTL counts only while another key
// is attached.
func (m *Leased) CountsTowardQuota(id int64) bool {
	keys := m.LeaseKeys(id)
	return !m.issued[id] || len(keys) > 1 || len(keys) == 1 && keys[0] != m.leases[id].dedicatedTo
}

// GetWithTTL is KVService.GetWithTTL for a valid key.
func (m *Leased) GetWithTTL(req *flotillav1.GetWithTTLRequest) *flotillav1.GetWithTTLResponse {
	response := &flotillav1.GetWithTTLResponse{Revision: m.Revision(), Kv: copyOf(m.newest()[string(req.GetKey())])}
	if l, ok := m.leases[response.GetKv().GetLease()]; ok {
		response.RemainingTtl = durationpb.New(time.Duration(max(l.endMS-graceMS, m.NowMS())-m.NowMS()) * time.Millisecond)
	}
	for revision := m.Revision(); response.GetKv() == nil && revision >= max(m.compact, 1); revision-- {
		if last := m.snapshots[revision][string(req.GetKey())]; last != nil {
			response.HadLease = last.GetLease() != 0
			break
		}
	}
	return response
}

// ExtendTTL is KVService.ExtendTTL.
func (m *Leased) ExtendTTL(req *flotillav1.ExtendTTLRequest) (*flotillav1.ExtendTTLResponse, error) {
	key := string(req.GetKey())
	seconds, ok := wholeSeconds(req.GetTtl())
	if key == "" || req.GetTtl() != nil && !ok {
		return nil, &RefusalError{Kind: Invalid}
	}
	id := m.newest()[key].GetLease()
	l := m.leases[id]
	seconds = cmp.Or(seconds, l.ttlSeconds)
	switch end := endMS(m.NowMS(), seconds); {
	case l.dedicatedTo != key || end <= l.endMS:
	case seconds != l.ttlSeconds && len(m.LeaseKeys(id)) > 1: // the other keys keep their TTL
		if _, err := m.Put(&flotillav1.PutRequest{Key: req.GetKey(), IgnoreValue: true, Ttl: req.GetTtl()}); err != nil {
			return nil, err
		}
	default:
		m.leases[id] = lease{ttlSeconds: seconds, endMS: end, dedicatedTo: key}
	}
	found := m.GetWithTTL(&flotillav1.GetWithTTLRequest{Key: req.GetKey()})
	return &flotillav1.ExtendTTLResponse{Revision: found.GetRevision(), Kv: found.GetKv(), RemainingTtl: found.GetRemainingTtl()}, nil
}
