package store

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// spanModel is a reference model of the contents of namespace 1.
type spanModel struct {
	rows     map[string]bool
	versions map[string][]spanVersion // oldest first
	revision mvcc.Revision
}

type spanVersion struct {
	rev    mvcc.Revision
	stored []byte
}

type spanReader interface {
	Rows(table machine.Table, ns tenancy.NamespaceID, start, end []byte) machine.RowIterator
}

func newSpanModel() *spanModel {
	return &spanModel{rows: map[string]bool{}, versions: map[string][]spanVersion{}}
}

func (m *spanModel) clone() *spanModel {
	return &spanModel{maps.Clone(m.rows), maps.Clone(m.versions), m.revision}
}

// spanKey returns a key from a small set, in which many keys are directly adjacent in sort order.
func spanKey(rng *rand.Rand) string {
	return []string{"", "a", "b", "c", "d", "\xff"}[rng.IntN(6)] + []string{"", "\x00", "\x00\x00", "\x09"}[rng.IntN(4)]
}

func (m *spanModel) write(t *testing.T, rng *rand.Rand, b *Batch) {
	t.Helper()
	key, live := spanKey(rng), rng.IntN(4) == 0
	switch action := rng.IntN(300); {
	case action == 0:
		require.NoError(t, b.DropNamespace(1))
		require.NoError(t, b.ReopenNamespace(1))
		clear(m.rows)
		clear(m.versions)
	case action < 40:
		purged := rng.IntN(len(m.versions[key]) + 1)
		for _, v := range m.versions[key][:purged] {
			require.NoError(t, b.Namespace(1).DeleteVersion([]byte(key), v.rev, 0))
		}
		m.versions[key] = m.versions[key][purged:]
	case action < 200:
		version := mvcc.Version{Tombstone: true}
		if m.revision++; live {
			version = mvcc.Version{CreateRevision: m.revision, Version: 1 << rng.IntN(60), Lease: rng.Int64N(2), Value: make([]byte, 1<<rng.IntN(15))}
		}
		stored := mvcc.EncodeVersion(version)
		if action < 50 {
			require.NoError(t, b.StoreVersion(1, []byte(key), m.revision, stored))
		} else {
			require.NoError(t, b.Namespace(1).PutVersion([]byte(key), m.revision, stored))
		}
		m.versions[key] = append(slices.Clip(m.versions[key]), spanVersion{m.revision, stored})
	case live:
		m.rows[key] = true
		require.NoError(t, b.SetRow(machine.TableProcedures, 1, []byte(key), nil))
	default:
		delete(m.rows, key)
		require.NoError(t, b.DeleteRow(machine.TableProcedures, 1, []byte(key)))
	}
}

func (m *spanModel) check(t *testing.T, rng *rand.Rand, plain spanReader, r mvcc.Reader) {
	t.Helper()
	start, end := spanKey(rng), spanKey(rng)
	if end < start {
		start, end = end, ""
	}
	outside := func(key string) bool { return key < start || end != "" && key >= end }
	rows := plain.Rows(machine.TableProcedures, 1, []byte(start), []byte(end))
	for _, key := range slices.DeleteFunc(slices.Sorted(maps.Keys(m.rows)), outside) {
		require.True(t, rows.Next())
		require.Equal(t, key, string(rows.Key()))
	}
	require.False(t, rows.Next())
	require.NoError(t, rows.Close())

	from := mvcc.Revision(rng.Uint64N(uint64(m.revision) + 2))
	history := r.KeyHistory([]byte(start), from)
	for _, v := range m.versions[start] {
		require.True(t, v.rev < from || history.Next() && history.Revision() == v.rev)
	}
	require.False(t, history.Next())
	require.NoError(t, history.Close())

	at, descending, onlyLive := mvcc.Revision(math.MaxUint64), rng.IntN(2) == 0, rng.IntN(4) > 0
	if rng.IntN(2) == 0 {
		at = m.revision - min(m.revision, mvcc.Revision(rng.IntN(30)))
	}
	keys, open := slices.DeleteFunc(slices.Sorted(maps.Keys(m.versions)), outside), r.Versions
	if descending {
		slices.Reverse(keys)
	}
	if onlyLive {
		open = r.LiveVersions
	}
	it := open([]byte(start), []byte(end), at, descending)
	valid := it.Next()
	for _, key := range keys {
		visible := slices.DeleteFunc(slices.Clone(m.versions[key]), func(v spanVersion) bool { return v.rev > at })
		if len(visible) == 0 {
			continue
		}
		want := visible[len(visible)-1]
		if !valid || string(it.Key()) != key {
			require.True(t, onlyLive && mvcc.IsTombstone(want.stored), "%q is missing", key)
			continue
		}
		want.check(t, rng, it)
		valid = it.Next()
	}
	require.False(t, valid)
	require.NoError(t, it.Close())
}

func (v spanVersion) check(t *testing.T, rng *rand.Rand, it mvcc.VersionIterator) {
	t.Helper()
	require.Equal(t, v.rev, it.Revision())
	need := mvcc.Detail(rng.IntN(3))
	want, err := mvcc.HeadOf(v.rev, v.stored)
	require.NoError(t, err)
	got, err := it.Head(need)
	require.NoError(t, err)
	if need < mvcc.DetailHead {
		got.CreateRevision, got.Version = want.CreateRevision, want.Version
	}
	if need < mvcc.DetailSize {
		got.Lease, got.ValueBytes = want.Lease, want.ValueBytes
	}
	require.Equal(t, want, got)
	require.Len(t, v.stored, it.StoredBytes())
	if rng.IntN(2) == 0 {
		stored, err := it.Value()
		require.NoError(t, err)
		require.Equal(t, v.stored, stored)
	}
}

// Scans skip spans, which are key ranges known to have no live rows. Scans must still return the same rows as a reference model,
// whether the spans were found by batches, by old views or by concurrent background scans.
func TestScansThatSkipEmptyKeyRangesMatchTheModel(t *testing.T) {
	t.Parallel()
	for seed := range 8 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(uint64(seed), 0))
			s := openStore(t, testConfig(vfs.NewMem()))
			s.runSteps = 1 << (seed % 4)
			sh, m := s.Shard(1), newSpanModel()
			old, oldModel := sh.NewView(), m
			var saved bytes.Buffer
			var savedModel *spanModel
			for range 1000 {
				b, next := sh.NewBatch(), m.clone()
				for range rng.IntN(6) {
					if next.write(t, rng, b); rng.IntN(4) == 0 {
						next.check(t, rng, b, b.Namespace(1))
					}
				}
				sh.requestSurveys(appendSurveysAround(nil, appendRow(nil, 1, 1, machine.TableVersions, []byte(spanKey(rng))))...)
				oldModel.check(t, rng, old, old.Namespace(1))
				if rng.IntN(5) == 0 {
					require.NoError(t, old.Close())
					old, oldModel = sh.NewView(), m
				}
				if rng.IntN(5) > 0 {
					require.NoError(t, b.Commit())
					m = next
				}
				require.NoError(t, b.Close())
				switch action := rng.IntN(100); {
				case action == 0 && savedModel == nil:
					saved.Write(streamOf(t, sh))
					savedModel = m
				case action == 0:
					require.NoError(t, sh.Restore(&saved, nil))
					m, savedModel = savedModel, nil
				case action < 5:
					require.NoError(t, s.flush())
				}
			}
			require.NoError(t, old.Close())
		})
	}
}

// Each commit deletes the only live row and creates another. Every view must find exactly one row, even if the view is opened during
// a commit.
func TestViewsOpenedDuringACommitMissNoRows(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	s.runSteps = 1
	sh := s.Shard(1)
	move := func(i int) {
		commit(t, sh, func(b *Batch) {
			require.NoError(t, b.DeleteRow(machine.TableProcedures, 1, []byte{byte(i * 37)}))
			require.NoError(t, b.SetRow(machine.TableProcedures, 1, []byte{byte((i + 1) * 37)}, []byte(strings.Repeat("v", 100))))
		})
	}
	move(0)
	var stop, missed atomic.Bool
	var reader sync.WaitGroup
	reader.Go(func() {
		for !stop.Load() {
			v := sh.NewView()
			it := v.Rows(machine.TableProcedures, 1, nil, nil)
			one := it.Next() && !it.Next()
			if it.Close() != nil || v.Close() != nil || !one {
				missed.Store(true)
			}
		}
	})
	for i := range 20_000 {
		move(i + 1)
	}
	stop.Store(true)
	reader.Wait()
	require.False(t, missed.Load())
}
