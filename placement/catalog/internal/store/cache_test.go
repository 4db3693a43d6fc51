package store

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// A caller that waits for a record to change gets the new record from the watch. It never gets a version older than this node's own
// write.
func TestWaiterReceivesTheChangedRecord(t *testing.T) {
	t.Parallel()
	c := NewCache(1 << 20)
	show := func(revision uint64, value string) {
		c.Observe("a", revision, func() (any, error) { return value, nil })
	}
	show(1, "one")
	require.False(t, c.Get("a").Known, "a watch event is not cached unless a caller is waiting for the key")

	changed, leave := c.Await("a")
	defer leave()
	show(2, "two")
	<-changed
	require.Equal(t, "two", c.Get("a").Value)

	c.wrote([]string{"a"}, 2)
	require.Equal(t, "two", c.Get("a").Value)
	c.wrote([]string{"a"}, 4)
	require.False(t, c.Get("a").Known)

	changed, leave = c.Await("a")
	defer leave()
	show(3, "three")
	<-changed
	require.False(t, c.Get("a").Known)
}

// A value that was read is cached unless its own key changed during the read. If changes to other keys prevented caching, nothing would be
// cached while many tenants are being created.
func TestUnrelatedChangesDoNotPreventCaching(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(c *Cache, key string){
		"failed":  func(c *Cache, key string) { c.markStale([]string{key}) },
		"written": func(c *Cache, key string) { c.wrote([]string{key}, 1) },
		"shown":   func(c *Cache, key string) { c.Observe(key, 1, nil) },
	} {
		c := NewCache(1 << 20)
		other := "b"
		for c.lastChange(other) == c.lastChange("a") {
			other += "b"
		}
		before := c.Get("a").Generation
		change(c, other)
		c.Fill("a", "read", before)
		c.Fill(other, "read", before)
		require.True(t, c.Get("a").Known, name)
		require.False(t, c.Get(other).Known, name)

		before = c.Get(other).Generation
		c.MarkAllStale()
		c.Fill(other, "read", before)
		require.False(t, c.Get(other).Known, "it may have been among the changes that were missed")
	}
}

// After any sequence of operations, the cache's byte count equals the total size of its entries, and is within the limit.
func TestCacheStaysWithinItsLimit(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		const limit = 8 << 10
		c := NewCache(limit)
		key := func(t *rapid.T) string { return fmt.Sprint(rapid.IntRange(0, 30).Draw(t, "key")) }
		value := func(t *rapid.T) any { return make([]byte, rapid.IntRange(0, limit).Draw(t, "bytes")) }
		t.Repeat(map[string]func(*rapid.T){
			"fill":   func(t *rapid.T) { c.Fill(key(t), value(t), c.generation) },
			"stale":  func(t *rapid.T) { c.markStale([]string{key(t)}) },
			"wrote":  func(t *rapid.T) { c.wrote([]string{key(t)}, 1) },
			"forget": func(t *rapid.T) { c.Forget(key(t)) },
			"observe": func(t *rapid.T) {
				k := key(t)
				_, leave := c.Await(k)
				defer leave()
				c.Observe(k, 1, func() (any, error) { return value(t), nil })
			},
			"": func(t *rapid.T) {
				sum := 0
				for _, k := range append(c.records.small.Keys(), c.records.large.Keys()...) {
					e, _ := c.records.peek(k)
					sum += int(EntryBytes(k, e.value))
				}
				require.Equal(t, sum, c.records.bytes())
				require.LessOrEqual(t, sum, limit)
			},
		})
	})
}
