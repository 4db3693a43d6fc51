package machine

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// LeaseTTLSecondsMax is the longest TTL of a lease, in seconds.
	LeaseTTLSecondsMax = 9_000_000_000
	// KeepAliveIDsMax is the most leases that one command renews.
	KeepAliveIDsMax = 10_000
	// LeaseKeysMax limits the number of keys and procedure objects, such as locks, that are attached to one lease. A lease that
	// has reached the limit accepts no further attachments, although a single transaction may take it past the limit. The limit
	// exists because one command must delete all attachments when the lease ends.
	LeaseKeysMax = 10_000

	// leaseGraceMS is added to the TTL of every lease. The deadline is counted from the log entry that granted or renewed the
	// lease, but a holder may count from the moment when it received the response. The grace period covers the commit latency
	// between the two.
	leaseGraceMS = 250
)

// CheckGrantLease validates a request. It returns an *mvcc.InvalidError or an *mvcc.TooLargeError.
func CheckGrantLease(req *flotillav1.GrantLeaseRequest) error {
	_, err := ttlSeconds(req.GetTtl())
	return cmp.Or(
		checkRequestID(req.GetRequestId()),
		procedure.Require(req.GetId() >= 0, "id", "must be greater than 0, or 0 to let the server choose"),
		err,
	)
}

// CheckKeepAlive validates a request. It returns the same error types as CheckGrantLease.
func CheckKeepAlive(req *flotillav1.KeepAliveRequest) error {
	n := len(req.GetIds())
	if n == 0 {
		return &mvcc.InvalidError{Field: "ids", Message: "must name at least one lease"}
	}
	if n > KeepAliveIDsMax {
		return &mvcc.TooLargeError{Limit: "keep_alive_ids_max", Value: uint64(n), Max: KeepAliveIDsMax}
	}
	return nil
}

// CheckRevokeLease validates a request. It returns the same error types as CheckGrantLease.
func CheckRevokeLease(req *flotillav1.RevokeLeaseRequest) error {
	return cmp.Or(checkRequestID(req.GetRequestId()), CheckLeaseID(req.GetId()))
}

// CheckLeaseID returns an *mvcc.InvalidError if id is not a valid lease ID.
func CheckLeaseID(id int64) error {
	return procedure.Require(id > 0, "id", "must be greater than 0")
}

func checkRequestID(id string) error {
	if n := len(id); n > mvcc.RequestIDBytesMax {
		return &mvcc.TooLargeError{Limit: "request_id_bytes_max", Value: uint64(n), Max: mvcc.RequestIDBytesMax}
	}
	return nil
}

// ttlSeconds validates a TTL, and rounds it up to whole seconds.
func ttlSeconds(ttl *durationpb.Duration) (uint64, error) {
	seconds := ttl.GetSeconds()
	if ttl.GetNanos() > 0 {
		seconds++
	}
	if ttl == nil || ttl.CheckValid() != nil || seconds < 1 || seconds > LeaseTTLSecondsMax {
		return 0, &mvcc.InvalidError{Field: "ttl", Message: fmt.Sprintf("must be 1 s to %d s", uint64(LeaseTTLSecondsMax))}
	}
	return uint64(seconds), nil
}

// grantLease returns the mutation that creates a lease, unless the namespace has reached its lease quota.
func grantLease(c *internalv1.GrantLease) func(*scope, *flotillav1.GrantLeaseRequest) (*flotillav1.GrantLeaseResponse, error) {
	return func(s *scope, req *flotillav1.GrantLeaseRequest) (*flotillav1.GrantLeaseResponse, error) {
		if err := CheckGrantLease(req); err != nil {
			return nil, err
		}
		id, leasesMax := cmp.Or(req.GetId(), c.GetId()), c.GetLeasesMax()
		if err := CheckLeaseID(id); err != nil {
			return nil, err
		}

		name := leaseName{s.id, id}
		if ofKey, err := s.keyLease(id); err != nil {
			return nil, err
		} else if ofKey.stored || s.m.leases.find(name) != nil {
			return nil, mvcc.ErrLeaseExists
		}
		if s.ns.leases >= leasesMax {
			return nil, &tenancy.QuotaError{Limit: "leases_max", Value: leasesMax}
		}
		if over := reached(s.m.command.GetNoLeases()); over != nil {
			return nil, over
		}

		ttl, err := ttlSeconds(req.GetTtl())
		if err != nil {
			return nil, err
		}
		return &flotillav1.GrantLeaseResponse{
			Revision: uint64(s.ns.state.Revision), Id: id, Ttl: &durationpb.Duration{Seconds: int64(ttl)},
		}, s.addLease(id, ttl)
	}
}

// addLease creates a lease whose ID is not in use.
func (s *scope) addLease(id int64, ttlSeconds uint64) error {
	l := Lease{TTLSeconds: ttlSeconds, DeadlineMS: s.m.deadline(ttlSeconds)}
	s.m.meter.Write(leaseKeyBytes)
	s.m.leases.add(leaseName{s.id, id}, l)
	s.ns.leases++
	return storeLease(s.batch, s.ns, id, l)
}

// deadline returns the shard clock value at which a lease expires if it is granted or renewed now.
func (m *Machine) deadline(ttlSeconds uint64) uint64 {
	return m.Clock() + ttlSeconds*1000 + leaseGraceMS
}

func storeLease(b Batch, ns *namespace, id int64, l Lease) error {
	name := leaseName{ns.id, id}
	l.DeadlineMS += uint64(ns.clockAhead)
	var key [leaseKeyBytes]byte
	var row [32]byte // a buffer on the stack; append grows it if the row is larger
	if err := b.SetRow(TableLeases, shardRows, appendLeaseKey(key[:0], name), appendLease(row[:0], l)); err != nil {
		return fmt.Errorf("store a lease: %w", err)
	}
	return nil
}

// keepAlive renews leases. Renewals are more frequent than all other lease commands together, so it is kept cheap: it finds the
// leases in memory, and writes only one row per lease.
func (m *Machine) keepAlive(b Batch, c *internalv1.Command, req *flotillav1.KeepAliveRequest) (proto.Message, error) {
	id := tenancy.NamespaceID(c.GetNamespaceId())
	ns, err := m.owned(b, id, c.GetEpoch())
	if err != nil {
		return nil, err
	}
	if err := CheckKeepAlive(req); err != nil {
		return nil, err
	}

	if err := m.checkRenewedBytes(b, ns, req.GetIds()); err != nil {
		return nil, err
	}

	// Allocate the results for all leases in two slices, instead of one by one. Consecutive leases with the same TTL also share
	// one Duration message.
	kept := make([]flotillav1.KeptLease, len(req.GetIds()))
	response := &flotillav1.KeepAliveResponse{
		Revision: uint64(ns.state.Revision), Leases: make([]*flotillav1.KeptLease, len(kept)),
	}

	ttl := &durationpb.Duration{}
	for _, i := range ascending(req.GetIds()) {
		leaseID := req.GetIds()[i]
		seconds, err := m.renew(b, ns, leaseID)
		if err != nil {
			return nil, err
		}
		if ttl.GetSeconds() != seconds {
			ttl = &durationpb.Duration{Seconds: seconds}
		}
		kept[i].Id, kept[i].Ttl = leaseID, ttl
		response.Leases[i] = &kept[i]
	}
	return response, nil
}

// ascending returns the positions in ids, ordered by the ID at each position. Leases are renewed in this order, because
// writing rows in key order takes half as long.
func ascending(ids []int64) []int {
	places := make([]int, len(ids))
	for i := range places {
		places[i] = i
	}
	slices.SortFunc(places, func(a, b int) int { return cmp.Compare(ids[a], ids[b]) })
	return places
}

// renew resets a lease to its full TTL. It returns the TTL in seconds, or 0 if the lease does not exist.
func (m *Machine) renew(b Batch, ns *namespace, id int64) (ttlSeconds int64, err error) {
	m.meter.Write(leaseKeyBytes)
	held := m.leases.find(leaseName{ns.id, id})
	if held == nil {
		return m.alone(b, ns).renewKeyLease(id)
	}
	if deadline := m.deadline(held.TTLSeconds); deadline != held.DeadlineMS {
		held.DeadlineMS = deadline
		err = storeLease(b, ns, id, held.Lease)
	}
	return int64(held.TTLSeconds), err
}

// revokeLease ends a lease at a client's request.
func revokeLease(s *scope, req *flotillav1.RevokeLeaseRequest) (*flotillav1.RevokeLeaseResponse, error) {
	if err := CheckRevokeLease(req); err != nil {
		return nil, err
	}
	name := leaseName{s.id, req.GetId()}
	held := s.m.leases.find(name)
	if held == nil {
		return s.revokeKeyLease(req.GetId())
	}
	// Check permissions before reading the keys, so that a rejected request costs less than ending the lease.
	if err := s.checkWritable(name, held); err != nil {
		return nil, err
	}
	attached, err := attachedTo(s.batch, name, held.Lease)
	if err != nil {
		return nil, err
	}
	deleted, err := s.endLease(req.GetId(), attached)
	return &flotillav1.RevokeLeaseResponse{Revision: uint64(s.ns.state.Revision), Deleted: uint64(deleted)}, err
}
