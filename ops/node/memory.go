package node

import (
	"cmp"

	"github.com/flotillakv/flotilla/shards/watch"
)

const (
	// memoryBytesDefault is the default of Config.MemoryBytes.
	memoryBytesDefault = 16 << 30
	// fullBuffersMemory is the memory from which buffers have their full size.
	fullBuffersMemory = 4 << 30
	// smallBuffersMemory is the memory below which buffers stop shrinking, so that the largest response still fits.
	smallBuffersMemory = 512 << 20
)

// buffer returns the size on this node of a buffer with the given full size.
func (c Config) buffer(fullBytes int) int {
	memory := min(max(c.MemoryBytes, smallBuffersMemory), fullBuffersMemory)
	return int(int64(fullBytes) * (memory >> 20) / (fullBuffersMemory >> 20))
}

// watchBuffers returns the watch settings, with defaults that suit the node's memory.
func (c Config) watchBuffers() watch.Config {
	w, full := c.Shards.Watch, watch.Config{}.WithDefaults()
	// Watches that overflow a buffer read from disk, so the buffers must still hold a large revision.
	size := func(fullBytes int) int { return max(c.buffer(fullBytes), fullBytes/2) }
	w.WatchBytesMax = cmp.Or(w.WatchBytesMax, size(full.WatchBytesMax))
	w.TenantBytesMax = cmp.Or(w.TenantBytesMax, size(full.TenantBytesMax))
	w.SendingBytesMax = cmp.Or(w.SendingBytesMax, size(full.SendingBytesMax))
	w.RecentBytesMax = cmp.Or(w.RecentBytesMax, size(full.RecentBytesMax))
	w.TenantRecentBytesMax = cmp.Or(w.TenantRecentBytesMax, size(full.TenantRecentBytesMax))
	return w
}
