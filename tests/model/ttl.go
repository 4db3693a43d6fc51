package model

import (
	"maps"

	"google.golang.org/protobuf/types/known/durationpb"
)

// startTTL returns the lease of a key that is written with a TTL. The key keeps its dedicated lease, unless that
// would change the TTL of other keys.
func (m *Leased) startTTL(d *draft, key string, ttl *durationpb.Duration) (int64, error) {
	seconds, ok := wholeSeconds(ttl)
	if !ok {
		return 0, &RefusalError{Kind: Invalid}
	}
	id := d.before[key].GetLease()
	if l := m.leases[id]; l.dedicatedTo != key || l.ttlSeconds != seconds && len(m.LeaseKeys(id)) > 1 {
		id = m.ChooseLease(key)
		if m.leases[id].dedicatedTo != key || len(m.LeaseKeys(id)) > 0 { // an empty lease is reused
			d.granted = append(d.granted, id)
		}
	}
	d.started[id] = lease{ttlSeconds: seconds, endMS: endMS(m.NowMS(), seconds), dedicatedTo: key}
	return id, nil
}

// commitTTLs starts the TTLs of a successful request.
func (m *Leased) commitTTLs(d *draft) error {
	for _, id := range d.granted {
		if m.Leases[id] {
			return &RefusalError{Kind: LeaseExists}
		}
		m.Leases[id] = true
	}
	maps.Copy(m.leases, d.started)
	return nil
}
