package etcdfile

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// rows holds a database's contents, by bucket and key.
type rows map[string]map[string][]byte

// name returns the bbolt key under which etcd stores a change. The mark argument is "t" for a tombstone.
func name(revision, sub uint64, mark string) string {
	b := binary.BigEndian.AppendUint64(nil, revision)
	return string(binary.BigEndian.AppendUint64(append(b, '_'), sub)) + mark
}

func written(key string, created, revision, version int, lease int64, value string) []byte {
	encoded, _ := proto.Marshal(&mvccpb.KeyValue{
		Key: []byte(key), CreateRevision: int64(created), ModRevision: int64(revision), Version: int64(version), Lease: lease, Value: []byte(value),
	})
	return encoded
}

func deleted(key string) []byte {
	encoded, _ := proto.Marshal(&mvccpb.KeyValue{Key: []byte(key)})
	return encoded
}

func leaseOf(id, ttl int64) []byte {
	b := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), uint64(id))
	return protowire.AppendVarint(protowire.AppendTag(b, 2, protowire.VarintType), uint64(ttl))
}

func leaseName(id int64) string { return string(binary.BigEndian.AppendUint64(nil, uint64(id))) }

// write creates a database file in the format of an etcd member, and returns its path.
func write(t *testing.T, content rows) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "db")
	db, err := bolt.Open(path, 0o600, &bolt.Options{NoFreelistSync: true, NoSync: true})
	require.NoError(t, err)
	require.NoError(t, db.Update(func(tx *bolt.Tx) error {
		for bucket, of := range content {
			b, err := tx.CreateBucketIfNotExists([]byte(bucket))
			for _, name := range slices.Sorted(maps.Keys(of)) { // bbolt takes quadratic time for any other order
				err = errors.Join(err, b.Put([]byte(name), of[name]))
			}
			if err != nil {
				return err
			}
		}
		return nil
	}))
	require.NoError(t, db.Close())
	return path
}

// read converts a file to rows, and formats them in key and revision order.
func read(path string, keysAtOnce uint64) (found Found, lines []string, state *internalv1.NamespaceState, err error) {
	file, err := Open(path)
	if err != nil {
		return found, nil, nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	file.keysAtOnce = keysAtOnce
	var all bytes.Buffer
	found, encoded, err := file.Rows(time.UnixMilli(machine.AgeBucketMS*7), func(rows []byte) error {
		all.Write(rows)
		return nil
	})
	if err != nil {
		return found, nil, nil, err
	}
	var backup internalv1.BackupState
	if err := proto.Unmarshal(encoded, &backup); err != nil {
		return found, nil, nil, err
	}
	var taken []*internalv1.MovedRow
	for {
		row := &internalv1.MovedRow{}
		if err := protodelim.UnmarshalFrom(&all, row); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return found, nil, nil, err
		}
		taken = append(taken, row)
	}
	if taken, err = machine.Restored(taken, 0); err != nil {
		return found, nil, nil, err
	}
	for _, row := range taken {
		lines = append(lines, describe(row))
	}
	slices.Sort(lines)
	return found, lines, backup.GetState(), nil
}

func describe(row *internalv1.MovedRow) string {
	switch table := machine.Table(row.GetTable()); table {
	case machine.TableVersions:
		v, _ := mvcc.DecodeVersion(row.GetValue())
		if v.Tombstone {
			return fmt.Sprintf("%s@%d deleted", row.GetKey(), row.GetRevision())
		}
		return fmt.Sprintf("%s@%d = %s, created %d, version %d, lease %d", row.GetKey(), row.GetRevision(), v.Value, v.CreateRevision, v.Version, v.Lease)
	case machine.TableEvents:
		return fmt.Sprintf("event %d.%d %s", row.GetRevision(), row.GetSub(), row.GetKey())
	case machine.TableLeases:
		l, _ := machine.DecodeLease(row.GetValue())
		return fmt.Sprintf("lease %d of %d s has %d", binary.BigEndian.Uint64(row.GetKey()), l.TTLSeconds, l.Keys)
	case machine.TableLeaseKeys:
		return fmt.Sprintf("lease %d has %s", binary.BigEndian.Uint64(row.GetKey()), machine.AttachedKey(row.GetKey()))
	case machine.TableAges:
		from, _ := binary.Uvarint(row.GetValue())
		return fmt.Sprintf("old since %d: %d", binary.BigEndian.Uint64(row.GetKey()), from)
	default:
		return fmt.Sprintf("%v", row)
	}
}

func TestConversionKeepsExactlyTheHistoryThatEtcdCouldRead(t *testing.T) {
	t.Parallel()
	compacted := func(scheduled, finished uint64) map[string][]byte {
		meta := map[string][]byte{"scheduledCompactRev": []byte(name(scheduled, 0, ""))}
		if finished > 0 {
			meta["finishedCompactRev"] = []byte(name(finished, 0, ""))
		}
		return meta
	}
	for title, tt := range map[string]struct {
		content rows
		want    string
		state   *internalv1.NamespaceState
	}{
		"history": {
			content: rows{"meta": nil, "key": {
				name(2, 0, ""):  written("a", 2, 2, 1, 0, "1"),
				name(3, 0, ""):  written("a", 2, 3, 2, 0, "22"),
				name(4, 0, "t"): deleted("a"),
				name(5, 0, ""):  written("a", 5, 5, 1, 0, "333"),
				name(5, 1, ""):  written("b", 5, 5, 1, 0, ""),
			}},
			want: `a@2 = 1, created 2, version 1, lease 0
a@3 = 22, created 2, version 2, lease 0
a@4 deleted
a@5 = 333, created 5, version 1, lease 0
b@5 = , created 5, version 1, lease 0
event 2.0 a
event 3.0 a
event 4.0 a
event 5.0 a
event 5.1 b
old since 7: 1`,
			state: &internalv1.NamespaceState{Revision: 5, Keys: 2, LiveBytes: 5, AgeBucket: 7},
		},
		// Revisions 2 and 3 are left behind by a compaction that was not finished when the snapshot was made.
		"half compacted": {
			content: rows{"meta": compacted(6, 1), "key": {
				name(2, 0, ""):  written("a", 2, 2, 1, 0, "1"),
				name(3, 0, ""):  written("a", 2, 3, 2, 0, "2"),
				name(4, 0, ""):  written("b", 4, 4, 1, 0, "1"),
				name(5, 0, "t"): deleted("b"),
				name(6, 0, "t"): deleted("c"),
				name(7, 0, ""):  written("a", 2, 7, 3, 0, "3"),
			}},
			want: `a@3 = 2, created 2, version 2, lease 0
a@7 = 3, created 2, version 3, lease 0
c@6 deleted
event 6.0 c
event 7.0 a
old since 7: 6`,
			state: &internalv1.NamespaceState{Revision: 7, CompactRevision: 6, PurgedRevision: 6, Keys: 1, LiveBytes: 2, AgeBucket: 7},
		},
		"one transaction changes a key twice": {
			content: rows{"meta": nil, "key": {
				name(2, 0, ""):  written("a", 2, 2, 1, 0, "1"),
				name(3, 0, "t"): deleted("a"),
				name(3, 1, ""):  written("a", 3, 3, 1, 0, "2"),
				name(3, 2, ""):  written("b", 3, 3, 1, 0, "2"),
				name(3, 3, "t"): deleted("b"),
			}},
			want: `a@2 = 1, created 2, version 1, lease 0
a@3 = 2, created 3, version 1, lease 0
b@3 deleted
event 2.0 a
event 3.1 a
event 3.3 b
old since 7: 1`,
			state: &internalv1.NamespaceState{Revision: 3, Keys: 1, LiveBytes: 2, AgeBucket: 7},
		},
		// The lease of key c no longer exists. Revision 900 is an empty row, which advances the revision without changing a key.
		"leases": {
			content: rows{
				"meta": nil, "lease": {leaseName(7): leaseOf(7, 60), leaseName(8): leaseOf(8, 5)},
				"key": {
					name(2, 0, ""): written("a", 2, 2, 1, 8, ""), name(3, 0, ""): written("a", 2, 3, 2, 7, ""),
					name(4, 0, ""): written("b", 4, 4, 1, 7, ""), name(5, 0, ""): written("c", 5, 5, 1, 9, ""),
					name(900, 0, ""): nil,
				},
			},
			want: `a@2 = , created 2, version 1, lease 8
a@3 = , created 2, version 2, lease 7
b@4 = , created 4, version 1, lease 7
c@5 = , created 5, version 1, lease 0
event 2.0 a
event 3.0 a
event 4.0 b
event 5.0 c
lease 7 has a
lease 7 has b
lease 7 of 60 s has 2
lease 8 of 5 s has 0
old since 7: 1`,
			state: &internalv1.NamespaceState{Revision: 900, Keys: 3, LiveBytes: 3, Leases: 2, AgeBucket: 7},
		},
		"all is deleted": {
			content: rows{"meta": compacted(9, 9), "key": nil},
			want:    "old since 7: 9",
			state:   &internalv1.NamespaceState{Revision: 9, CompactRevision: 9, PurgedRevision: 9, AgeBucket: 7},
		},
	} {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			path := write(t, tt.content)
			for _, keysAtOnce := range []uint64{1, 2, 1000} {
				_, lines, state, err := read(path, keysAtOnce)
				require.NoError(t, err)
				require.Equal(t, tt.want, strings.Join(lines, "\n"))
				require.True(t, proto.Equal(tt.state, state), "%v", state)
			}
		})
	}
}

// The history of a very large change is omitted, because shards assume that no transaction changes this many keys in one
// revision.
func TestHistoryOfVeryLargeRevisionsIsOmitted(t *testing.T) {
	t.Parallel()
	content := rows{"meta": nil, "key": {name(2, 0, ""): written("a", 2, 2, 1, 0, ""), name(4, 0, ""): written("b", 4, 4, 1, 0, "")}}
	for i := range uint64(mvcc.TxnKeysMax + 1) {
		content["key"][name(3, i, "t")] = deleted(fmt.Sprint(i))
	}
	_, lines, state, err := read(write(t, content), 1<<20)
	require.NoError(t, err)
	require.Equal(t, []string{"a@2 = , created 2, version 1, lease 0", "b@4 = , created 4, version 1, lease 0", "event 4.0 b", "old since 7: 4"}, lines)
	require.EqualValues(t, 4, state.GetCompactRevision())
}

// some returns a small sample database.
func some() rows {
	content := rows{"meta": nil, "key": {}, "lease": {leaseName(7): leaseOf(7, 60)}}
	for i := range 300 {
		content["key"][name(uint64(i+2), 0, "")] = written(fmt.Sprint("key", i%100), i%100+2, i+2, i/100+1, 7, strings.Repeat("v", i))
	}
	return content
}

func TestUnusableFilesAreRejected(t *testing.T) {
	t.Parallel()
	whole, err := os.ReadFile(write(t, some()))
	require.NoError(t, err)
	sum := sha256.Sum256(whole)
	file := func(data []byte) string {
		path := filepath.Join(t.TempDir(), "file")
		require.NoError(t, os.WriteFile(path, data, 0o600))
		return path
	}
	_, _, _, err = read(file(slices.Concat(whole, sum[:])), 1000)
	require.NoError(t, err)
	for path, refused := range map[string]bool{file(slices.Concat(whole, sum[:])): false, file(whole): true} {
		snapshot, err := Open(path)
		require.NoError(t, err)
		err = snapshot.CheckSnapshot()
		require.Equal(t, refused, errors.As(err, new(*UnusableError)), "%v", err)
		require.NoError(t, snapshot.Close())
	}
	used := write(t, some())
	db, err := bolt.Open(used, 0o600, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	member := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(member, "member", "snap"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(member, "member", "snap", "db"), nil, 0o600))
	folder := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(folder, "manifest.json"), nil, 0o600))
	one := func(value []byte) rows { return rows{"meta": nil, "key": {name(2, 0, ""): value}} }
	crowd := rows{"meta": nil, "key": {}, "lease": {leaseName(7): leaseOf(7, 60)}}
	for i := range machine.LeaseKeysMax + 1 {
		crowd["key"][name(2, uint64(i), "")] = written(fmt.Sprint(i), 2, 2, 1, 7, "")
	}
	for want, path := range map[string]string{
		"is empty":                         file(nil),
		"checksum mismatch":                file(slices.Concat(whole, make([]byte, 32))),
		"is truncated":                     file(whole[:len(whole)/2/4096*4096]),
		"unexpected data after":            file(slices.Concat(whole, []byte("more"))),
		"is not an etcd database":          file([]byte("PK\x03\x04" + strings.Repeat("zip", 5000))),
		"is not an etcd database (":        file([]byte("a note")),
		"not from etcd 3":                  write(t, rows{"logs": nil, "conf": nil}),
		"in use by another process":        used,
		"member/snap/db, is not enough":    member,
		"the latest writes may be only in": member,
		"`flotilla backup restore`":        folder,
		"is a directory":                   t.TempDir(),
		"has no keys":                      write(t, rows{"meta": nil, "key": nil}),
		"has a key of 5000 bytes":          write(t, one(written(strings.Repeat("k", 5000), 2, 2, 1, 0, ""))),
		"has a value of 5000000 bytes":     write(t, one(written("k", 2, 2, 1, 0, strings.Repeat("v", 5_000_000)))),
		"cannot be read":                   write(t, one([]byte("no message"))),
		"with more than 10000 keys":        write(t, crowd),
		"TTL (ID -7, 60 s)":                write(t, rows{"meta": nil, "key": {name(2, 0, ""): written("a", 2, 2, 1, 0, "")}, "lease": {leaseName(-7): leaseOf(-7, 60)}}),
		"a compact revision cannot be ":    write(t, rows{"meta": {"scheduledCompactRev": []byte("7")}, "key": nil}),
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			_, _, _, err := read(path, 1000)
			require.ErrorAs(t, err, new(*UnusableError))
			require.ErrorContains(t, err, want)
			require.ErrorContains(t, err, path)
		})
	}
	_, _, _, err = read(filepath.Join(folder, "nothing"), 1)
	require.ErrorIs(t, err, os.ErrNotExist)
}

// A corrupt database file without a checksum is either converted or rejected, and never causes a crash.
func TestDamagedDatabasesDoNotCrash(t *testing.T) {
	t.Parallel()
	whole, err := os.ReadFile(write(t, some()))
	require.NoError(t, err)
	path, refused := filepath.Join(t.TempDir(), "db"), 0
	for seed := range uint64(150) {
		chance, data := rand.New(rand.NewPCG(seed, 1)), bytes.Clone(whole)
		for range 1 + chance.IntN(20) {
			data[8192+chance.IntN(len(data)-8192)] ^= 1 << chance.IntN(8)
		}
		require.NoError(t, os.WriteFile(path, data, 0o600))
		if _, _, _, err := read(path, 1000); err != nil {
			refused++
		}
	}
	require.Greater(t, refused, 30)
}

// Missing changes must be detected even without a checksum.
func TestMissingChangesAreDetected(t *testing.T) {
	t.Parallel()
	compacted := map[string][]byte{"scheduledCompactRev": []byte(name(3, 0, "")), "finishedCompactRev": []byte(name(3, 0, ""))}
	all := map[string][]byte{
		name(3, 0, ""):  written("a", 2, 3, 2, 0, "2"), // revision 2 has been compacted
		name(4, 0, ""):  written("b", 4, 4, 1, 0, ""),
		name(4, 1, ""):  written("c", 4, 4, 1, 0, ""),
		name(5, 0, "t"): deleted("b"),
		name(6, 0, ""):  written("a", 2, 6, 3, 0, "3"),
	}
	_, _, _, err := read(write(t, rows{"meta": compacted, "key": all}), 1000)
	require.NoError(t, err)
	for missing := range all {
		if missing == name(4, 1, "") || missing == name(6, 0, "") {
			continue // a missing last change of a revision, or a missing last revision, cannot be detected
		}
		content := maps.Clone(all)
		delete(content, missing)
		for _, keysAtOnce := range []uint64{1, 1000} {
			_, _, _, err := read(write(t, rows{"meta": compacted, "key": content}), keysAtOnce)
			require.ErrorAs(t, err, new(*UnusableError), "%x", missing)
			require.ErrorContains(t, err, "was copied while etcd was writing to it")
		}
	}
}

// If a file is copied while etcd writes to it, the root page can be replaced by a newer leaf. The copy looks valid, but has
// only ten of the 400 keys.
func TestTornCopiesAreRejected(t *testing.T) {
	t.Parallel()
	const keys, together, pageBytes = 400, 50, 4096
	path := filepath.Join(t.TempDir(), "db")
	db, err := bolt.Open(path, 0o600, &bolt.Options{NoFreelistSync: true, NoSync: true, PageSize: pageBytes})
	require.NoError(t, err)
	revision, root := 1, 0
	versions := make(map[int][]byte, keys) // the last row of each key
	// round writes every nth key, where n is its second argument. It then compacts the history as etcd does, and returns the contents of
	// the file.
	round := func(version, every int) []byte {
		require.NoError(t, db.Update(func(tx *bolt.Tx) error {
			changes, err := tx.CreateBucketIfNotExists(bucketKey)
			for i := range keys {
				if i%together == 0 {
					revision++
				}
				if i%every == 0 {
					row := []byte(name(uint64(revision), uint64(i%together/every), ""))
					value := written(fmt.Sprint("key", i), i/together+2, revision, version, 0, strings.Repeat("v", 300))
					err = errors.Join(err, changes.Put(row, value), changes.Delete(versions[i]))
					versions[i] = row
				}
			}
			meta, failed := tx.CreateBucketIfNotExists(bucketMeta)
			at := []byte(name(uint64(revision), 0, ""))
			return errors.Join(err, failed, meta.Put(metaScheduled, at), meta.Put(metaFinished, at))
		}))
		require.NoError(t, db.View(func(tx *bolt.Tx) error {
			root = int(tx.Bucket(bucketKey).Root()) * pageBytes
			return nil
		}))
		file, err := os.ReadFile(path)
		require.NoError(t, err)
		return file
	}
	round(1, 1)
	torn := round(2, 1)
	at := root
	later := round(3, 5)
	require.NoError(t, db.Close())
	require.NoError(t, os.WriteFile(path, torn, 0o600))
	found, _, _, err := read(path, 1000)
	require.NoError(t, err)
	require.EqualValues(t, keys, found.Keys)
	leaves := 0
	for i := 0; i < len(later); i += pageBytes {
		page := later[i : i+pageBytes]
		if isNew := i >= len(torn) || !bytes.Equal(page, torn[i:i+pageBytes]); isNew && page[8] == 2 && page[10] > 2 { // a leaf with some rows
			leaves++
			file := slices.Concat(torn[:at+8], page[8:], later[at+pageBytes:]) // overwrite the root page, but keep its page ID
			require.NoError(t, os.WriteFile(path, file, 0o600))
			found, _, _, err := read(path, 1000)
			require.ErrorAs(t, err, new(*UnusableError), "it has %d keys", found.Keys)
		}
	}
	require.Greater(t, leaves, 10)
}

// FuzzChange compares the row decoder with the protobuf library.
func FuzzChange(f *testing.F) {
	f.Add([]byte(name(5, 1, "")), written("key", 2, 5, 3, 7, "value"))
	f.Add([]byte(name(5, 1, "t")), deleted("key"))
	f.Add([]byte(name(5, 1, "x")), []byte{0x0a, 0x80, 0x01})
	f.Add([]byte(name(5, 1, "")), []byte("0\xe6\xb8\xb00100000000")) // the lease field, repeated with another wire type
	f.Fuzz(func(t *testing.T, name, stored []byte) {
		c, ok := decodeChange(name, stored)
		if !ok {
			return
		}
		kv := new(mvccpb.KeyValue)
		if proto.Unmarshal(stored, kv) != nil { // the library is stricter about unknown fields
			return
		}
		require.Equal(t, string(kv.GetKey()), string(c.key))
		require.Equal(t, string(kv.GetValue()), string(c.value))
		require.Equal(t, kv.GetLease(), c.lease)
		require.Equal(t, uint64(kv.GetVersion()), c.version)
		require.Equal(t, uint64(kv.GetCreateRevision()), c.created)
	})
}
