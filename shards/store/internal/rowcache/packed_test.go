package rowcache

import (
	"encoding/binary"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

// The cache's hash table grows with the number of keys, and retains nearly all of them until it reaches its size limit. After that, it
// stays nearly full and retains the most recent keys.
func TestCacheTableGrowsUpToItsSizeLimit(t *testing.T) {
	t.Parallel()
	const bytes = 1 << 20
	p := newPacked(bytes)
	rest := rand.New(rand.NewPCG(1, 2))
	keys := make([]Key, 4*bytes/20)
	for i := range keys {
		keys[i] = Key{tag: rest.Uint64(), hash: rest.Uint64()}
	}

	inUse := func() (bytes, used int) {
		for i := range p.parts {
			bytes += p.parts[i].buckets * packedBucketBytes
			used += p.parts[i].used
		}
		return bytes, used
	}

	allocated, _ := inUse()
	require.Equal(t, packedParts*packedBucketBytes, allocated)
	known := func(keys []Key, first int) (known int) {
		for i, key := range keys {
			if value, ok := p.get(nil, key); ok {
				require.Equal(t, first+i, int(binary.LittleEndian.Uint32(value)))

				known++
			}
		}
		return known
	}
	few := len(keys) / 8
	for i, key := range keys {
		p.set(key, binary.LittleEndian.AppendUint64(nil, uint64(i)))
		if i+1 == few {
			require.Greater(t, known(keys[:few], 0), few*98/100)
		}
	}

	allocated, used := inUse()
	require.Equal(t, bytes, allocated)
	require.Greater(t, used, bytes*9/10)
	require.Greater(t, known(keys[len(keys)-few:], len(keys)-few), few*95/100)
	for _, key := range keys {
		p.Remove(key)
	}

	_, used = inUse()
	require.Zero(t, used)
	p.set(keys[0], []byte{1})
	p.Clear()
	require.Zero(t, known(keys, 0))
	allocated, used = inUse()
	require.Equal(t, packedParts*packedBucketBytes, allocated)
	require.Zero(t, used)
}
