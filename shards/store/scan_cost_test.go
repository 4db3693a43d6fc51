package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/mvcc/mvcctest"
)

// keySpace runs key operations on namespace 1.
type keySpace struct {
	tb    testing.TB
	shard *Shard
	state mvcc.State
	hooks *mvcctest.Hooks
}

var jobs = &flotillav1.KeyRange{Prefix: []byte("jobs/")}

func job(i int) []byte { return fmt.Appendf(nil, "jobs/%09d", i) }

func newKeySpace(tb testing.TB) *keySpace {
	tb.Helper()
	s := openStore(tb, Config{Dir: "data", FS: vfs.NewMem(), CacheBytes: 16 << 20})
	return &keySpace{tb: tb, shard: s.Shard(1), state: mvcc.NewState(), hooks: mvcctest.NewHooks()}
}

// apply commits a batch, and waits for the background scans that find ranges of deleted rows. It returns Batch.Skipped, which
// measures the batch's overhead, such as stepping over deleted rows.
func (k *keySpace) apply(f func(b *Batch)) (skipped int) {
	commit(k.tb, k.shard, func(b *Batch) { f(b); skipped = b.Skipped() })
	k.awaitSurveys()
	return skipped
}

func (k *keySpace) awaitSurveys() {
	s := k.shard.spans
	require.Eventually(k.tb, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return !s.surveying
	}, waitMax, waitTick)
}

// forget flushes the memtables, and clears the cached key metadata and deleted ranges, as a restart would.
func (k *keySpace) forget() {
	require.NoError(k.tb, k.shard.spans.replace(k.shard.store.flush))
	k.shard.store.heads.Clear()
}

func (k *keySpace) put(b *Batch, key []byte, valueBytes int) {
	_, err := mvcc.Put(b.Namespace(1), &k.state, k.hooks, &flotillav1.PutRequest{Key: key, Value: make([]byte, valueBytes)})
	require.NoError(k.tb, err)
}

func (k *keySpace) fill(keys, valueBytes int) {
	k.apply(func(b *Batch) {
		for i := range keys {
			k.put(b, job(i), valueBytes)
		}
	})
}

func (k *keySpace) delete(b *Batch, key []byte) {
	_, err := mvcc.Delete(b.Namespace(1), &k.state, k.hooks, &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: key}})
	require.NoError(k.tb, err)
}

func (k *keySpace) deleteAll(b *Batch) {
	_, err := mvcc.Delete(b.Namespace(1), &k.state, k.hooks, &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Range{Range: jobs}})
	require.NoError(k.tb, err)
}

func (k *keySpace) read(r mvcc.Reader, req *flotillav1.RangeRequest) {
	req.Keys = jobs
	_, err := mvcc.Range(r, &k.state, req, mvcc.ReadLimits{})
	require.NoError(k.tb, err)
}

func (k *keySpace) readInView(req *flotillav1.RangeRequest) (skipped int) {
	v := k.shard.NewView()
	k.read(v.Namespace(1), req)
	require.NoError(k.tb, v.Close())
	k.awaitSurveys()
	return v.skipped
}

func TestScansSkipDeletedKeys(t *testing.T) {
	t.Parallel()
	const keys, locks = 20_000, 50
	churn := func(k *keySpace) {
		rng := rand.New(rand.NewPCG(1, 1))
		for range 10 {
			k.apply(func(b *Batch) {
				for range keys / 10 {
					key := append(job(rng.IntN(keys)), 'c')
					k.put(b, key, 1)
					k.delete(b, key)
				}
			})
		}
	}
	for name, prepare := range map[string]func(*keySpace){
		"range":   func(k *keySpace) { k.fill(keys, 1); k.apply(k.deleteAll) },
		"churned": churn,
		"interleaved": func(k *keySpace) {
			for i := range 5 {
				k.apply(func(b *Batch) { k.put(b, job(i*keys/5), 1) })
			}
			churn(k)
		},
		"purged": func(k *keySpace) {
			churn(k)
			k.state.CompactRevision = k.state.Revision
			k.apply(func(b *Batch) {
				_, err := mvcc.Purge(b.Namespace(1), &k.state, 2*keys)
				require.NoError(k.tb, err)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k, rng := newKeySpace(t), rand.New(rand.NewPCG(2, 2))
			prepare(k)
			for _, descending := range []bool{false, true} {
				req := &flotillav1.RangeRequest{Descending: descending}
				lock := func(b *Batch) {
					for range locks {
						key := append(job(rng.IntN(keys)), 'l')
						k.put(b, key, 1)
						k.read(b.Namespace(1), req)
						k.delete(b, key)
					}
				}
				require.Less(t, k.apply(lock), 100*locks, "even the first scan is cheap")
				k.forget()
				require.Less(t, k.apply(lock), 3*keys+100*locks, "only the first scan steps over the deleted keys")
				require.Less(t, k.readInView(req), 100)
				k.forget()
				k.readInView(req)
				require.Less(t, k.readInView(req), 100, "views benefit from earlier views")
			}
		})
	}
}

func TestFindingTheFirstRowStaysCheapAfterManyDeletions(t *testing.T) {
	t.Parallel()
	const rows = 10_000
	for _, backlog := range []int{0, 1, 1000} {
		k, skipped := newKeySpace(t), 0
		for i := range rows {
			commit(t, k.shard, func(b *Batch) {
				require.NoError(t, b.SetRow(machine.TableProcedures, 1, job(i+backlog), nil))
				require.NoError(t, b.DeleteRow(machine.TableProcedures, 1, job(i)))
				it := b.Rows(machine.TableProcedures, 1, nil, nil)
				require.Equal(t, backlog > 0, it.Next())
				require.NoError(t, it.Close())
				skipped += b.Skipped()
			})
		}
		require.Positive(t, skipped)
		require.Less(t, skipped, rows*runStepsDefault)
	}
}

func TestScansLoadOnlyNeededValues(t *testing.T) {
	t.Parallel()
	const keys, valueKiB = 100, 10
	k := newKeySpace(t)
	k.fill(keys, valueKiB<<10)
	for _, descending := range []bool{false, true} {
		k.forget()
		require.Less(t, k.readInView(&flotillav1.RangeRequest{CountOnly: true, Descending: descending}), keys)
		names := &flotillav1.RangeRequest{KeysOnly: true, Descending: descending}
		list := func(b *Batch) { k.read(b.Namespace(1), names) }
		require.GreaterOrEqual(t, k.apply(list), keys*valueKiB, "uncached metadata is loaded and counted")
		require.Less(t, k.apply(list), keys)
		require.Less(t, k.readInView(names), keys)
	}
	k.forget()
	require.Less(t, k.apply(k.deleteAll), keys)
	require.Zero(t, k.state.LiveBytes)
}

func TestRestoreStoresLargeValuesInBlobFiles(t *testing.T) {
	t.Parallel()
	const keys, valueBytes = 100, 10 << 10
	source, k := newKeySpace(t), newKeySpace(t)
	source.fill(keys, valueBytes)
	stream := streamOf(t, source.shard)
	k.shard.store.tableBytes = 10 * valueBytes
	require.NoError(t, k.shard.Restore(bytes.NewReader(stream), nil))
	require.GreaterOrEqual(t, k.shard.store.db.Metrics().BlobFiles.ValueSize, uint64(keys*valueBytes))
	require.Equal(t, stream, streamOf(t, k.shard))
	k.state = source.state
	require.Less(t, k.apply(k.deleteAll), keys)
	require.Zero(t, k.state.LiveBytes)
}

func BenchmarkDeleteLargestRange(b *testing.B) {
	for range b.N {
		b.StopTimer()
		k := newKeySpace(b)
		k.fill(mvcc.TxnKeysMax, 1000)
		k.forget()
		b.StartTimer()
		commit(b, k.shard, k.deleteAll)
	}
}
