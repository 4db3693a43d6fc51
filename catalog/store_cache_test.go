package catalog

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A waiter gets a changed record from the watch, and never a version older than this node's own write.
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

// Unrelated changes must not prevent caching: waking tenants are cached while others are created.
func TestUnrelatedChangesDoNotPreventCaching(t *testing.T) {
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
