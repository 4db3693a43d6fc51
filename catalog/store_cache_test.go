package catalog

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// TestAwaitedRecordIsShown: who waits for a record to change has it from the watch, and never one that is older than
// what this node has written itself.
func TestAwaitedRecordIsShown(t *testing.T) {
	t.Parallel()
	c := newCache(1 << 20)
	show := func(revision uint64, value string) {
		c.observe("a", revision, func() (any, error) { return value, nil })
	}
	show(1, "one")
	require.False(t, c.get("a").known, "nobody waits for it")

	changed, leave := c.await("a")
	defer leave()
	show(2, "two")
	<-changed
	require.Equal(t, "two", c.get("a").value)

	c.wrote([]string{"a"}, 2)
	require.Equal(t, "two", c.get("a").value)
	c.wrote([]string{"a"}, 4)
	require.False(t, c.get("a").known)

	changed, leave = c.await("a")
	defer leave()
	show(3, "three")
	<-changed
	require.False(t, c.get("a").known)
}

// TestOnlyItsOwnChangeKeepsARecordOut of the cache: tenants that wake are remembered while others are created.
func TestOnlyItsOwnChangeKeepsARecordOut(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(c *cache, key string){
		"failed":  func(c *cache, key string) { c.markStale([]string{key}) },
		"written": func(c *cache, key string) { c.wrote([]string{key}, 1) },
		"shown":   func(c *cache, key string) { c.observe(key, 1, nil) },
	} {
		c := newCache(1 << 20)
		other := "b"
		for c.lastChange(other) == c.lastChange("a") {
			other += "b"
		}
		before := c.get("a").generation
		change(c, other)
		c.fill("a", "read", before)
		c.fill(other, "read", before)
		require.True(t, c.get("a").known, name)
		require.False(t, c.get(other).known, name)

		before = c.get(other).generation
		c.markAllStale()
		c.fill(other, "read", before)
		require.False(t, c.get(other).known, "it may have been among the changes that were missed")
	}
}
