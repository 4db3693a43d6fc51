package model

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// graceMS is how long a lease outlives its TTL.
const graceMS = 250

// ttlSecondsMax is the longest TTL.
const ttlSecondsMax = 9_000_000_000

// Leased models a namespace with lease grants and expiry. Times are milliseconds on a monotonic clock.
type Leased struct {
	*Model
	// NowMS returns the current time. ChooseLease returns the ID for the lease that a write with a TTL creates for its key.
	NowMS       func() uint64
	ChooseLease func(key string) int64

	leases map[int64]lease
	// issued has every lease ID that a key with a TTL ever had.
	issued map[int64]bool
	// expiries lists the revisions in which keys expired.
	expiries []uint64
}

type lease struct {
	ttlSeconds int64
	endMS      uint64
	// dedicatedTo is the key whose write granted the lease, if any.
	dedicatedTo string
}

// NewLeased returns an empty namespace.
func NewLeased() *Leased {
	m := &Leased{Model: New(), leases: map[int64]lease{}, issued: map[int64]bool{}}
	m.leased = m
	return m
}

// wholeSeconds rounds a TTL up, and reports whether it is valid.
func wholeSeconds(ttl *durationpb.Duration) (int64, bool) {
	seconds := ttl.GetSeconds()
	if ttl.GetNanos() > 0 {
		seconds++
	}
	return seconds, seconds >= 1 && seconds <= ttlSecondsMax
}

// GrantLease models LeaseService.GrantLease. The request must specify the lease ID.
func (m *Leased) GrantLease(nowMS uint64, req *flotillav1.GrantLeaseRequest) (*flotillav1.GrantLeaseResponse, error) {
	seconds, ok := wholeSeconds(req.GetTtl())
	if req.GetId() <= 0 || !ok {
		return nil, &RefusalError{Kind: Invalid}
	}
	if m.Leases[req.GetId()] {
		return nil, &RefusalError{Kind: LeaseExists}
	}
	m.Leases[req.GetId()] = true
	m.leases[req.GetId()] = lease{ttlSeconds: seconds, endMS: endMS(nowMS, seconds)}
	return &flotillav1.GrantLeaseResponse{
		Revision: m.Revision(), Id: req.GetId(), Ttl: &durationpb.Duration{Seconds: seconds},
	}, nil
}

// KeepAlive is LeaseService.KeepAlive.
func (m *Leased) KeepAlive(nowMS uint64, req *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error) {
	if len(req.GetIds()) == 0 {
		return nil, &RefusalError{Kind: Invalid}
	}
	response := &flotillav1.KeepAliveResponse{Revision: m.Revision()}
	for _, id := range req.GetIds() {
		l, ok := m.leases[id]
		if ok {
			l.endMS = endMS(nowMS, l.ttlSeconds)
			m.leases[id] = l
		}
		response.Leases = append(response.Leases, &flotillav1.KeptLease{Id: id, Ttl: &durationpb.Duration{Seconds: l.ttlSeconds}})
	}
	return response, nil
}

// RevokeLease is LeaseService.RevokeLease.
func (m *Leased) RevokeLease(req *flotillav1.RevokeLeaseRequest) (*flotillav1.RevokeLeaseResponse, error) {
	if req.GetId() <= 0 {
		return nil, &RefusalError{Kind: Invalid}
	}
	if !m.Leases[req.GetId()] {
		return nil, &RefusalError{Kind: LeaseNotFound}
	}
	if err := m.begin().writableLease(req.GetId()); err != nil {
		return nil, err
	}
	deleted := m.endLease(req.GetId())
	return &flotillav1.RevokeLeaseResponse{Revision: m.Revision(), Deleted: uint64(deleted)}, nil
}

// ExpireLeases expires the leases that are due. Leases that count toward the quota expire one by one, earliest first, and the rest
// then expire together. It returns the number of expired leases that counted toward the quota, and the number of deleted keys.
func (m *Leased) ExpireLeases(nowMS uint64) (leases, keys int) {
	due := slices.DeleteFunc(m.LeaseIDs(), func(id int64) bool { return m.leases[id].endMS > nowMS })
	slices.SortStableFunc(due, func(a, b int64) int { return cmp.Compare(m.leases[a].endMS, m.leases[b].endMS) })
	var together []int64
	for _, id := range due {
		if m.CountsTowardQuota(id) {
			keys += m.expire(id)
		} else {
			together = append(together, id)
		}
	}
	return len(due) - len(together), keys + m.expire(together...)
}

func (m *Leased) expire(ids ...int64) (deleted int) {
	if deleted = m.endLease(ids...); deleted > 0 {
		m.expiries = append(m.expiries, m.Revision())
	}
	return deleted
}

// LeaseIDs returns the IDs of all leases in ascending order.
func (m *Leased) LeaseIDs() []int64 { return slices.Sorted(maps.Keys(m.leases)) }

// LeaseKeys are the keys that are attached to a lease, in byte order.
func (m *Leased) LeaseKeys(id int64) []string {
	var keys []string
	for _, kv := range m.Keys() {
		if kv.GetLease() == id {
			keys = append(keys, string(kv.GetKey()))
		}
	}
	return keys
}

// endLease removes leases, and their keys in one revision.
func (m *Leased) endLease(ids ...int64) (deleted int) {
	d := m.begin()
	for _, id := range ids {
		for _, key := range m.LeaseKeys(id) {
			delete(d.keys, key)
			d.changes = append(d.changes, key)
		}
		delete(m.leases, id)
		delete(m.Leases, id)
	}
	_ = m.end(d, nil)
	return len(d.changes)
}

func endMS(nowMS uint64, ttlSeconds int64) uint64 { return nowMS + uint64(ttlSeconds)*1000 + graceMS }
