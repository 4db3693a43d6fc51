package rowcache

import (
	"bytes"
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestRowCacheSlotSizes(t *testing.T) {
	t.Parallel()
	before := -1
	for bytes := 1; bytes <= slotBytesMax; bytes++ {
		size := slotSize(bytes)
		require.Less(t, size, slotSizes)
		require.GreaterOrEqual(t, size, before)
		require.GreaterOrEqual(t, slotBytes(size), bytes)
		if bytes > slotBytesMin {
			require.LessOrEqual(t, slotBytes(size), bytes+bytes/8+1, "too much is wasted on %d bytes", bytes)
		}
		before = size
	}
	require.Equal(t, slotSizes-1, before)
}

// A cached value is always the last value that was set, and a removed row is gone. The test compares random operations with a
// map. Many keys have the same hash, and the cache has only a few pages, which forces evictions.
func TestRowCacheBehavesLikeAMap(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := newSlots(PageBytes * int64(rapid.IntRange(1, 9).Draw(t, "pages")))
		defer s.Close()
		model := map[string][]byte{}
		hashOf := func(key string) uint64 { return uint64(key[0]) % 3 }
		check := func(key string) {
			value, ok := s.get(nil, hashOf(key), []byte(key))
			if ok {
				require.Equal(t, string(model[key]), string(value))
			}
		}

		for range rapid.IntRange(1, 400).Draw(t, "steps") {
			key := string(rapid.SliceOfN(rapid.Byte(), 1, 2).Draw(t, "key"))
			if rapid.IntRange(0, 3).Draw(t, "remove") == 0 {
				s.Remove(hashOf(key), []byte(key), nil)
				delete(model, key)
				_, ok := s.get(nil, hashOf(key), []byte(key))
				require.False(t, ok)

				continue
			}
			value := bytes.Repeat([]byte{byte(len(model))}, rapid.SampledFrom([]int{0, 1, 100, 5000, 16000, slotBytesMax}).Draw(t, "bytes"))
			s.set(hashOf(key), []byte(key), value[:len(value)/2], value[len(value)/2:], nil)
			model[key] = value
			if _, ok := s.get(nil, hashOf(key), []byte(key)); len(value) < slotBytesMax {
				require.True(t, ok, "the most recently set row is cached")
			} else {
				require.False(t, ok, "the row is too large to cache")
			}

			check(key)
		}
		for _, key := range slices.Sorted(maps.Keys(model)) {
			check(key)
		}
	})
}

// The cache grows up to its limit, then retains the most recent rows, and releases memory as rows are removed.
func TestRowCacheGrowsAndShrinks(t *testing.T) {
	t.Parallel()
	const most, valueBytes = 32 << 20, 300
	s := newSlots(most)
	defer s.Close()
	rest := rand.New(rand.NewPCG(1, 2))
	hashes := make([]uint64, 2*most/valueBytes)
	set := func(i int) {
		s.set(hashes[i], binary.BigEndian.AppendUint32(nil, uint32(i)), make([]byte, valueBytes), nil, nil)
	}

	known := func(from, to int) (known int) {
		for i := from; i < to; i++ {
			if _, ok := s.get(nil, hashes[i], binary.BigEndian.AppendUint32(nil, uint32(i))); ok {
				known++
			}
		}
		return known
	}

	for i := range hashes {
		hashes[i] = rest.Uint64()
	}
	few := len(hashes) / 10
	for i := range few {
		set(i)
		set(i) // overwriting uses no additional memory
	}
	require.Equal(t, few, known(0, few))
	require.Less(t, s.Bytes(), int64(few*valueBytes*4/3+len(s.parts)*PageBytes))

	for i := range hashes {
		set(i)
	}
	require.Less(t, s.Bytes(), int64(most*11/10))
	require.Equal(t, few, known(len(hashes)-few, len(hashes)))
	require.Greater(t, known(0, len(hashes)), len(hashes)*4/10)

	for i := range hashes {
		s.Remove(hashes[i], binary.BigEndian.AppendUint32(nil, uint32(i)), nil)
	}
	require.Zero(t, known(0, len(hashes)))
	for i := range s.parts {
		require.Equal(t, 1, len(s.parts[i].pages)-len(s.parts[i].unused), "the last page is kept for the next row")
	}
}

func TestRowCacheHonorsConditionalSetAndRemove(t *testing.T) {
	t.Parallel()
	s := newSlots(PageBytes)
	defer s.Close()
	s.set(1, []byte("k"), []byte("v"), nil, func() bool { return false })
	_, ok := s.get(nil, 1, []byte("k"))
	require.False(t, ok)
	s.set(1, []byte("k"), []byte("v"), nil, func() bool { return true })
	s.Remove(1, []byte("k"), []byte("w"))
	value, ok := s.get(nil, 1, []byte("k"))
	require.True(t, ok, "the row is kept, because its value has a different prefix")
	require.Equal(t, "v", string(value))
}

// Each cache page holds rows of one size class. With rows of many sizes, at least half of the cache must still hold live rows.
func TestRowCacheHoldsRowsOfAllSizes(t *testing.T) {
	t.Parallel()
	const most = 85 << 20
	s := newSlots(most)
	defer s.Close()
	rest := rand.New(rand.NewPCG(3, 4))
	var sizes []int
	for written := 0; written < 2*most; written += sizes[len(sizes)-1] {
		bytes := 64 << rest.IntN(8)
		sizes = append(sizes, bytes+rest.IntN(bytes)-20)
		s.set(uint64(len(sizes))*0x9e3779b97f4a7c15, binary.BigEndian.AppendUint32(nil, uint32(len(sizes))), make([]byte, sizes[len(sizes)-1]), nil, nil)
	}
	held := 0
	for i, bytes := range sizes {
		if _, ok := s.get(nil, uint64(i+1)*0x9e3779b97f4a7c15, binary.BigEndian.AppendUint32(nil, uint32(i+1))); ok {
			held += bytes
		}
	}
	require.Greater(t, held, most/2)
}
