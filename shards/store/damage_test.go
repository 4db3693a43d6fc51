package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"
)

// An image holds the contents of a closed store's files, by path.
type image map[string]string

// imageBatches is the number of batches in the store that the tests damage. It is too small to trigger a compaction, so the MANIFEST gets
// exactly one record per flush.
const imageBatches = 3

// newImage creates a store, flushes after each batch, and returns the store's files. If the "reopened" argument is true, it also reopens
// the store, so that the MANIFEST starts with a snapshot of the previous MANIFEST.
func newImage(t *testing.T, reopened bool) image {
	t.Helper()
	files := vfs.NewMem()
	s := openStore(t, testConfig(files))
	for i := 1; i <= imageBatches; i++ {
		commitNumbered(t, s.Shard(1), i)
		require.NoError(t, s.Flush(t.Context()))
		if reopened && i == 1 {
			require.NoError(t, s.Close())
			s = openStore(t, testConfig(files))
		}
	}
	require.NoError(t, s.Close())
	return contents(t, files, "data")
}

// last is a method that returns the last path, in sorted order, that contains the given substring.
func (im image) last(part string) string {
	return slices.Max(slices.DeleteFunc(slices.Collect(maps.Keys(im)), func(name string) bool { return !strings.Contains(name, part) }))
}

func (im image) with(name, data string) image {
	changed := maps.Clone(im)
	changed[name] = data
	return changed
}

func (im image) without(parts ...string) image {
	changed := maps.Clone(im)
	for _, part := range parts {
		maps.DeleteFunc(changed, func(name, _ string) bool { return strings.Contains(name, part) })
	}
	return changed
}

func (im image) renamed(part, name string) image { return im.without(part).with("data/db/"+name, "") }

func (im image) files(t *testing.T) *vfs.MemFS {
	t.Helper()
	files := vfs.NewMem()
	for name, data := range im {
		require.NoError(t, files.MkdirAll(path.Dir(name), 0o700))
		writeFile(t, files, name, []byte(data))
	}
	return files
}

func writeFile(t *testing.T, files vfs.FS, name string, data []byte) {
	t.Helper()
	f, err := files.Create(name, vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	_, err = f.Write(data)
	require.NoError(t, errors.Join(err, f.Close()))
}

// smallConfig returns a store configuration that uses little memory, for tests that open thousands of stores.
func smallConfig(files vfs.FS) Config {
	cfg := testConfig(files)
	cfg.HeadBytes = 1 << 20
	return cfg
}

// open opens a store from these files. It returns the number of batches that the store contains, or the damage that Open reported. If
// there is damage, it also checks that Open has not changed any file.
func (im image) open(t *testing.T) (applied int, damaged *DamagedError) {
	t.Helper()
	files := im.files(t)
	s, err := Open(smallConfig(files))
	if err != nil {
		require.ErrorAs(t, err, &damaged)
		require.NotContains(t, err.Error(), "pebble")
		require.True(t, maps.Equal(im.without("data/LOCK"), image(contents(t, files, "data")).without("data/LOCK")), "files changed")
		return 0, damaged
	}
	applied = appliedIn(t, s.Shard(1))
	require.NoError(t, s.Close())
	return applied, nil
}

// recordEnds returns the offset after each record, according to Pebble's reader.
func recordEnds(t *testing.T, manifest string) (ends []int) {
	t.Helper()
	for r := record.NewReader(strings.NewReader(manifest), 0); ; {
		payload, err := r.Next()
		if err != nil {
			return ends
		}
		_, err = new(bytes.Buffer).ReadFrom(payload)
		require.NoError(t, err)
		ends = append(ends, int(r.Offset()))
	}
}

func flip(data string, at, bit int) string {
	flipped := []byte(data)
	flipped[at] ^= 1 << bit
	return string(flipped)
}

// A flipped bit in the MANIFEST is reported as damage, except in the last record, where it is indistinguishable from a torn write.
func TestFlippedBitInManifestIsReportedAsDamage(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(4, 4))
	for _, reopened := range []bool{false, true} {
		im := newImage(t, reopened)
		name := im.last("db/MANIFEST")
		ends := recordEnds(t, im[name])
		lastRecord := ends[len(ends)-2]
		for at := range len(im[name]) {
			applied, damaged := im.with(name, flip(im[name], at, random.IntN(8))).open(t)
			if at < lastRecord {
				require.NotNil(t, damaged, "offset %d", at)
				require.Equal(t, name, damaged.File)
			} else {
				require.Nil(t, damaged, "offset %d", at)
				require.Equal(t, imageBatches-1, applied)
			}
		}
	}
}

// A truncated MANIFEST opens with the state of its complete records. It is reported as damaged only if it lacks one of its first
// two records, which a crash cannot lose.
func TestTruncatedManifest(t *testing.T) {
	t.Parallel()
	for _, reopened := range []bool{false, true} {
		im := newImage(t, reopened)
		name := im.last("db/MANIFEST")
		ends := recordEnds(t, im[name])
		for length := 0; length < len(im[name]); length += 3 {
			complete, _ := slices.BinarySearch(ends, length+1)
			for _, zeros := range []int{0, len(im[name]) - length} {
				data := im[name][:length] + strings.Repeat("\x00", zeros)
				if data[:min(len(data), ends[complete])] == im[name][:ends[complete]] {
					continue // the missing end of the record consists of zeros, so the padding has restored it
				}
				applied, damaged := im.with(name, data).open(t)
				require.Equal(t, complete < 2, damaged != nil, "length %d: %v", length, damaged)
				if damaged == nil {
					require.Equal(t, imageBatches-(len(ends)-complete), applied)
				}
			}
		}
	}
}

func TestMissingAndDamagedFiles(t *testing.T) {
	t.Parallel()
	im := newImage(t, true)
	manifest, table, blob, options := im.last("db/MANIFEST"), im.last(tableSuffix), im.last(blobSuffix), im.last(optionsPrefix)
	var firstTable string
	for name := range im {
		if strings.HasSuffix(name, tableSuffix) && (firstTable == "" || name < firstTable) {
			firstTable = name
		}
	}

	var nonsense bytes.Buffer
	w := record.NewWriter(&nonsense)
	for range 2 {
		_, err := w.WriteRecord([]byte("not an edit"))
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())

	for name, test := range map[string]struct {
		image image
		file  string // the file that is reported as damaged, or "" if the store opens with all its data
	}{
		"no MANIFEST":              {im.without(manifest), manifest},
		"empty MANIFEST":           {im.with(manifest, ""), manifest},
		"records are not edits":    {im.with(manifest, nonsense.String()), manifest},
		"no MANIFEST marker":       {im.without("marker.manifest"), "marker.manifest.*"},
		"no format marker":         {im.without("marker.format"), "marker.format-version.*"},
		"only data files":          {im.without("marker.", "MANIFEST", optionsPrefix), "marker.manifest.*"},
		"stale marker":             {im.renamed("marker.manifest", "marker.manifest.000001."+firstManifest), firstManifest},
		"invalid marker":           {im.renamed("marker.manifest", "marker.manifest.x"), "marker.manifest.x"},
		"marker names other file":  {im.renamed("marker.manifest", "marker.manifest.000009.LOCK"), "marker.manifest.000009.LOCK"},
		"invalid format":           {im.renamed("marker.format", "marker.format-version.000009.x"), "marker.format-version.000009.x"},
		"no table":                 {im.without(table), table},
		"short table":              {im.with(table, im[table][1:]), table},
		"no blob file":             {im.without(blob), blob},
		"short blob file":          {im.with(blob, im[blob][1:]), blob},
		"corrupt format row":       {im.with(firstTable, flip(im[firstTable], 10, 0)), firstTable},
		"invalid OPTIONS":          {im.with(options, "nonsense"), options},
		"no OPTIONS, LOCK or log":  {im.without(optionsPrefix, "LOCK", ".log"), ""},
		"leftover of a compaction": {im.with("data/db/000999.sst", "torn"), ""},
		"leftover of a rotation":   {im.with("data/db/MANIFEST-000999", im[manifest][:recordEnds(t, im[manifest])[1]]), ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			applied, damaged := test.image.open(t)
			if test.file == "" {
				require.Nil(t, damaged)
				require.Equal(t, imageBatches, applied)
				return
			}
			require.NotNil(t, damaged)
			require.Equal(t, "data/db/"+path.Base(test.file), damaged.File)
		})
	}
}

// An unknown Pebble format is reported as written by a newer version, not as damage.
func TestUnknownPebbleFormatIsNotReportedAsDamage(t *testing.T) {
	t.Parallel()
	_, err := Open(testConfig(newImage(t, false).renamed("marker.format", "marker.format-version.000099.099").files(t)))
	require.ErrorAs(t, err, new(*NewerFormatError))
}

// Losing sectors of the MANIFEST's last record is a torn write and never counts as damage. That holds even if the record spans blocks,
// follows padding, or contains bytes that look like a record. Losing a sector of an earlier record always counts as damage.
func TestTornRecordsAreDistinguishedFromDamage(t *testing.T) {
	t.Parallel()
	const sector = 512
	encode := func(payloads ...[]byte) []byte {
		var file bytes.Buffer
		w := record.NewWriter(&file)
		for _, payload := range payloads {
			_, err := w.WriteRecord(payload)
			require.NoError(t, err)
		}
		require.NoError(t, w.Close())
		return file.Bytes()
	}
	random := rand.New(rand.NewPCG(2, 7))
	noise := func(n int) []byte {
		data := make([]byte, n)
		for i := range data {
			data[i] = byte(1 + random.IntN(255))
		}
		return data
	}
	for left := range 24 { // space left in the first block after the first record
		first, second := noise(manifestBlockBytes-chunkHeaderBytes-left), noise(1+random.IntN(2*manifestBlockBytes))
		synced := len(encode(first, second))
		data := encode(first, second, noise(3*manifestBlockBytes))
		require.Equal(t, manifestScan{records: 3, end: len(data), stop: len(data)}, scanManifest(data, 0))

		torn := bytes.Clone(data[:synced+random.IntN(len(data)-synced)])
		for at := synced; at < len(torn); at += sector - at%sector {
			if random.IntN(40) == 0 {
				clear(torn[at:min(at+sector-at%sector, len(torn))])
			}
		}
		scan := scanManifest(torn, 0)
		require.Equal(t, synced, scan.end)
		require.False(t, recordAfter(torn, scan.stop))

		at := random.IntN(synced - sector)
		clear(data[at : at+sector])
		require.True(t, recordAfter(data, scanManifest(data, 0).stop))
	}

	data := encode([]byte("first"), slices.Concat([]byte("key"), encode([]byte("like a record")), []byte("rest of the edit")))
	data = data[:len(data)-5]
	require.False(t, recordAfter(data, scanManifest(data, 0).stop), "a user key caused a false alarm")
}

// This test simulates a power failure before every write that a store makes, starting with the store's creation. Open must not
// report any of the resulting states as damaged.
func TestPowerLossIsNeverReportedAsDamage(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(5, 9))
	files := vfs.NewCrashableMem()
	type clone struct {
		files   *vfs.MemFS
		durable int
		before  string
	}

	var mu sync.Mutex // Pebble's background work writes too
	var clones []clone
	durable := 0
	cfg := smallConfig(errorfs.Wrap(files, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			clones = append(clones, clone{crash(files, random), durable, fmt.Sprint(op.Kind, " ", op.Path)})
		}
		return nil
	})))

	for life := range 2 {
		s := openStore(t, cfg)
		for i := 2*life + 1; i <= 2*life+2; i++ {
			commitNumbered(t, s.Shard(1), i)
			commitNumbered(t, s.Shard(2), 1)
			require.NoError(t, s.Flush(t.Context()))

			mu.Lock()
			durable = i
			mu.Unlock()
		}
		require.NoError(t, s.db.Compact(t.Context(), shardBound(0), shardBound(3), false))
		require.NoError(t, s.Shard(2).Destroy())
		require.NoError(t, s.Close())
	}

	for _, c := range clones {
		s, err := Open(smallConfig(c.files))
		require.NoError(t, err, "before %s", c.before)
		require.GreaterOrEqual(t, appliedIn(t, s.Shard(1)), c.durable)
		require.NoError(t, s.Close())
	}
}
