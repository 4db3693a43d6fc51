package machine

import (
	"bytes"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// leaseKeysBytesMax limits the total size of a lease's keys in one response.
const leaseKeysBytesMax = 16 << 20

// GetLease returns the state of a lease when the shard clock is at clockMS. It fails with mvcc.ErrLeaseNotFound if there is no
// such lease.
func GetLease(rows Rows, ns tenancy.NamespaceID, clockMS uint64, state *mvcc.State, req *flotillav1.GetLeaseRequest) (*flotillav1.GetLeaseResponse, error) {
	var rec internalv1.NamespaceState
	if err := readState(rows, ns, &rec); err != nil {
		return nil, err
	}
	lease, ownKey, err := readLease(rows, ns, rec.GetKeyLeases(), req.GetId())
	if err != nil {
		return nil, err
	}
	response := &flotillav1.GetLeaseResponse{
		Revision:     uint64(state.Revision),
		Id:           req.GetId(),
		GrantedTtl:   &durationpb.Duration{Seconds: int64(min(lease.TTLSeconds, LeaseTTLSecondsMax))},
		RemainingTtl: lease.remaining(clockIn(&rec, clockMS)),
	}
	if req.GetKeys() && ownKey != nil {
		response.Keys = [][]byte{ownKey}
	} else if req.GetKeys() {
		response.Keys, err = leaseKeys(rows, ns, req.GetId(), leaseKeysBytesMax)
	}
	return response, err
}

// readLease reads an ordinary lease or a key lease, with its deadline on the namespace's clock. For a key lease that is not shared,
// it also returns the key. It fails with mvcc.ErrLeaseNotFound if there is no such lease.
func readLease(rows Rows, ns tenancy.NamespaceID, keyLeases *internalv1.KeyLeaseState, id int64) (_ Lease, ownKey []byte, err error) {
	if keyLeases.GetCount() > 0 {
		if l, err := readKeyLease(rows, ns, id); err != nil || l.stored && !l.shared {
			return Lease{TTLSeconds: l.TTLSeconds, DeadlineMS: fromTTLClock(keyLeases, l.DeadlineMS)}, l.key, err
		}
	}
	row, ok, err := rows.Row(TableLeases, shardRows, LeaseKey(ns, id))
	if err != nil {
		return Lease{}, nil, fmt.Errorf("read a lease: %w", err)
	}
	if !ok {
		return Lease{}, nil, mvcc.ErrLeaseNotFound
	}
	lease, err := DecodeLease(row)
	return lease, nil, err
}

func (l Lease) remaining(clockMS uint64) *durationpb.Duration {
	ms := l.RemainingMS(clockMS)
	return &durationpb.Duration{Seconds: int64(ms / 1000), Nanos: int32(ms%1000) * 1_000_000}
}

// leaseKeys returns the keys that are attached to a lease, in byte order. It returns an *mvcc.TooLargeError if their total size
// exceeds bytesMax.
func leaseKeys(rows Rows, ns tenancy.NamespaceID, id int64, bytesMax int) (keys [][]byte, err error) {
	start, end := LeaseKeysRange(id)
	it := rows.Rows(TableLeaseKeys, ns, start, end)
	size := 0
	for size <= bytesMax && it.Next() {
		key := bytes.Clone(AttachedKey(it.Key()))
		size += len(key)
		keys = append(keys, key)
	}
	if err := it.Close(); err != nil {
		return nil, fmt.Errorf("read the keys of a lease: %w", err)
	}
	if size > bytesMax {
		return nil, &mvcc.TooLargeError{Limit: "lease_keys_bytes_max", Value: uint64(size), Max: uint64(bytesMax)}
	}
	return keys, nil
}

// ListLeases returns a page of a namespace's lease IDs, in ascending order.
func ListLeases(rows Rows, ns tenancy.NamespaceID, state *mvcc.State, req *flotillav1.ListLeasesRequest) (*flotillav1.ListLeasesResponse, error) {
	limit := int(req.GetLimit())
	keys, err := keysIn(rows, TableLeases, shardRows, LeaseKey(ns, req.GetAfterId()+1), LeaseKey(ns+1, 0), limit+1)
	if err != nil {
		return nil, err
	}
	ofKeys, err := keysIn(rows, TableKeyLeases, ns, keyLeaseKey(req.GetAfterId()+1), []byte{keyLeaseRows + 1}, limit+1)
	if err != nil {
		return nil, err
	}
	var ids []int64
	for _, key := range slices.Concat(keys, ofKeys) {
		ids = append(ids, trailingID(key))
	}
	slices.Sort(ids)
	ids = slices.Compact(ids) // a shared key lease is in both tables
	return &flotillav1.ListLeasesResponse{Revision: uint64(state.Revision), Ids: ids[:min(len(ids), limit)], More: len(ids) > limit}, nil
}

// leasesPage is the number of leases that are read between checks for cancellation.
const leasesPage = 256

// LeaseTTLs returns the ID and TTL of each lease that counts toward leases_max. The response takes 16 bytes per lease. LeaseTTLs
// periodically calls the given function, and stops if that returns an error.
func LeaseTTLs(rows Rows, ns tenancy.NamespaceID, state *mvcc.State, interrupted func() error) (*internalv1.LeaseTTLsResponse, error) {
	response := &internalv1.LeaseTTLsResponse{Revision: uint64(state.Revision)}
	err := eachRow(rows, TableLeases, shardRows, LeaseKey(ns, 0), LeaseKey(ns+1, 0), func(key, row []byte) error {
		if len(response.GetIds())%leasesPage == 0 {
			if err := interrupted(); err != nil {
				return err
			}
		}
		_, id, err := DecodeLeaseKey(key)
		if err != nil {
			return err
		}
		lease, err := DecodeLease(row)
		response.Ids = append(response.Ids, id)
		response.TtlSeconds = append(response.TtlSeconds, int64(min(lease.TTLSeconds, LeaseTTLSecondsMax)))
		return err
	})
	return response, err
}

// KeyLeaseTTLs is like LeaseTTLs, but returns the page of key leases that follows an ID. The page after the last is empty.
func KeyLeaseTTLs(rows Rows, ns tenancy.NamespaceID, after int64, interrupted func() error) (*internalv1.LeaseTTLsResponse, error) {
	response := &internalv1.LeaseTTLsResponse{}
	it := rows.Rows(TableKeyLeases, ns, keyLeaseKey(after+1), []byte{keyLeaseRows + 1})
	for len(response.GetIds()) < listLeasesMax && it.Next() {
		row, err := it.Value()
		var l keyLease
		if err == nil {
			l, err = decodeKeyLease(trailingID(it.Key()), row)
		}
		if err == nil && len(response.GetIds())%leasesPage == 0 {
			err = interrupted()
		}
		if err != nil {
			return nil, errJoinClose(it, err)
		}
		response.Ids = append(response.Ids, l.Lease)
		response.TtlSeconds = append(response.TtlSeconds, int64(min(l.TTLSeconds, LeaseTTLSecondsMax)))
	}
	return response, closeExport(it)
}
