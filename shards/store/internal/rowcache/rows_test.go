package rowcache

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCachedLargeRowsAreNeverStale(t *testing.T) {
	t.Parallel()
	r := NewRows()
	defer r.Close()
	k, old, newer := r.Key([]byte("message"), 1), bytes.Repeat([]byte("o"), 300), bytes.Repeat([]byte("n"), 900)
	for name, c := range map[string]struct {
		change func()
		cached bool
		want   []byte
	}{
		"unchanged": {func() {}, true, old},
		"grown":     {func() { r.PutAnySize(k, newer) }, true, newer},
		"shrunk":    {func() { r.PutAnySize(k, newer[:5]) }, true, newer[:5]},
		"deleted":   {func() { r.PutAbsent(k) }, true, nil},
		"too large": {func() { r.PutAnySize(k, make([]byte, slotBytesMax)) }, false, nil},
		"read":      {func() { r.Put(k, newer) }, false, nil},
		"discarded": {func() { r.Remove(k) }, false, nil},
		"evicted":   {func() { r.Free(k) }, false, nil},
		"cleared":   {r.Clear, false, nil},
	} {
		r.PutAnySize(k, old)
		c.change()
		value, exists, cached := r.Find(new([]byte), k)
		require.Equal(t, c.cached, cached, name)
		require.Equal(t, c.want != nil, exists, name)
		require.Equal(t, string(c.want), string(value), name)
	}
}
