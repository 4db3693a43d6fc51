package totals

import (
	"maps"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

const (
	// The margin is the unit in which the free space above the reserve is judged. It is 1/marginShare of the space that the node
	// can use, but at least 3/4 of the reserve. History is shortened below two margins, growth stops below one, and all writes stop
	// below half of one.
	marginShare = 16
	// causeBytesMin is the size below which a tenant is never the cause of a shortage.
	causeBytesMin = 16 << 20
)

// Disk describes a node's disk.
type Disk struct {
	// FreeBytes includes ReserveBytes. DataBytes is the size of the data directory.
	FreeBytes, ReserveBytes, DataBytes uint64
}

func (d Disk) usable() uint64 { return d.FreeBytes - min(d.FreeBytes, d.ReserveBytes) }

// spare returns the usable space that would be left if keys of the given total length were deleted. A deletion writes its key again,
// and expiry can be neither slowed nor rejected. Keys can be much smaller on disk, so no more than two margins are set aside.
func (d Disk) spare(keyBytes uint64) uint64 {
	return d.usable() - min(d.usable(), keyBytes, 2*d.margin())
}

func (d Disk) margin() uint64 { return max(d.ReserveBytes/4*3, (d.DataBytes+d.usable())/marginShare) }

// shortage returns the tenants that a disk is short of space for, or nil. It takes the bytes that each tenant uses, and the
// length of all keys.
func (d Disk) shortage(used map[machine.TenantKey]uint64, keyBytes uint64) *internalv1.DiskShortage {
	usable, margin := d.spare(keyBytes), d.margin()
	if usable >= 2*margin || len(used) == 0 {
		return nil
	}
	// Small tenants are spared, because the disk may be full of something that restraining them would not free.
	share := max(fairShare(slices.Sorted(maps.Values(used)), 2*margin-usable), margin/8, causeBytesMin)
	shortage := &internalv1.DiskShortage{ShareBytes: share, StopsGrowth: usable < margin}
	for tenant, bytes := range used {
		if bytes >= share {
			shortage.Tenants = append(shortage.Tenants, uint64(tenant))
		}
	}
	if len(shortage.GetTenants()) == 0 {
		return nil
	}
	shortage.HeadroomBytes = (usable - min(usable, margin/2)) / uint64(len(shortage.GetTenants()))
	return shortage
}

// fairShare returns the size to which the largest tenants would have to shrink to free the missing bytes, but at least three
// quarters of the average size. With the average itself, two tenants could keep growing by overtaking each other. The sizes are in
// ascending order.
func fairShare(sizes []uint64, missing uint64) uint64 {
	var sum, level uint64
	for i, size := range slices.Backward(sizes) {
		sum += size
		level = max(level, (sum-min(sum, missing))/uint64(len(sizes)-i))
	}
	return max(level, sum/uint64(len(sizes))/4*3)
}
