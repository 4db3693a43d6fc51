package machine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// A revoked lease leaves an obsolete item in the expiry queue. Such items must not accumulate, even if their deadlines are far away.
func TestExpiryQueueItemsOfRevokedLeasesDoNotAccumulate(t *testing.T) {
	t.Parallel()
	table := newLeaseTable()
	kept := leaseName{ns: 1, id: 1}
	table.add(kept, Lease{DeadlineMS: 1 << 50})
	for id := range int64(100_000) {
		name := leaseName{ns: 2, id: id}
		table.add(name, Lease{DeadlineMS: 1<<40 + uint64(id)})
		table.remove(name)
		require.LessOrEqual(t, len(table.queue), 2+leasePlacesMin)
	}
	at, ok := table.settle(0)
	for ok && at < 1<<50 { // each call processes only a few items, so several calls are needed
		at, ok = table.settle(at)
	}
	require.True(t, ok)
	require.EqualValues(t, 1<<50, at)
}

func TestKeysPerLeaseAreLimited(t *testing.T) {
	t.Parallel()
	s := &scope{m: New(), ns: &namespace{}}
	full, room := leaseName{ns: 1, id: 1}, leaseName{ns: 1, id: 2}
	s.m.leases.add(full, Lease{Keys: LeaseKeysMax})
	s.m.leases.add(room, Lease{Keys: LeaseKeysMax - 1})
	require.NoError(t, s.checkAttach(room))
	require.Equal(t, &mvcc.TooLargeError{Limit: "lease_keys_max", Value: LeaseKeysMax + 1, Max: LeaseKeysMax}, s.checkAttach(full))
	require.ErrorIs(t, s.checkAttach(leaseName{ns: 2, id: 1}), mvcc.ErrLeaseNotFound)
}

func TestDamagedLeaseRowsAreDetected(t *testing.T) {
	t.Parallel()
	good := appendLease(nil, Lease{TTLSeconds: 1000, DeadlineMS: 1 << 40, Keys: 3})
	decoded, err := DecodeLease(good)
	require.NoError(t, err)
	require.Equal(t, Lease{TTLSeconds: 1000, DeadlineMS: 1 << 40, Keys: 3}, decoded)
	holding := appendLease(nil, Lease{TTLSeconds: 1000, DeadlineMS: 1 << 40, Keys: 3, Held: 2})
	decoded, err = DecodeLease(holding)
	require.NoError(t, err)
	require.EqualValues(t, 2, decoded.Held)
	for _, bad := range [][]byte{nil, {3, 1, 1, 1}, good[:len(good)-1], append(good, 0), append(holding, 1, 1)} {
		_, err := DecodeLease(bad)
		require.ErrorIs(t, err, errBadLease)
	}
	_, _, err = DecodeLeaseKey([]byte("short"))
	require.ErrorIs(t, err, errBadLease)
}
