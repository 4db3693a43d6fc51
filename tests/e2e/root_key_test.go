package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"io/fs"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/raft/raftlog"
	"github.com/flotillakv/flotilla/shards/store"
	keyring "github.com/flotillakv/flotilla/tenancy/secrets"
	"github.com/flotillakv/flotilla/tests/fakeidp"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func newRootKey() []byte {
	key := make([]byte, keyring.KeyBytes)
	_, _ = rand.Read(key)
	return key
}

// rootKeyFlags writes the keys to a file, and returns the flags that use it. The file has a BOM and CRLF line endings, as if edited on
// Windows.
func rootKeyFlags(t *testing.T, keys ...[]byte) []string {
	t.Helper()
	lines, path := []string{"\ufeff# root keys"}, filepath.Join(t.TempDir(), "root.key")
	for _, key := range keys {
		lines = append(lines, base64.StdEncoding.EncodeToString(key))
	}
	require.NoError(t, os.WriteFile(path, []byte(strings.Join(lines, " \r\n")), 0o600))
	return []string{"--root-key-file", path}
}

// diskContents holds a stopped node's files, and the decoded rows and log entries of its replicas.
type diskContents struct{ files, rows, entries []byte }

func readFilesUnder(t *testing.T, dir string) (all []byte) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			all = append(all, succeeds(os.ReadFile(path))(t)...)
		}
		return err
	}))
	return all
}

func readDisk(t *testing.T, path string) diskContents {
	t.Helper()
	disk := diskContents{files: readFilesUnder(t, path)}
	dir := succeeds(datadir.Open(path, datadir.Options{}))(t)
	st := succeeds(store.Open(store.Config{Dir: dir.State(), FS: fakeclock.FS()}))(t)
	decoder := succeeds(zstd.NewReader(nil))(t)
	defer decoder.Close()
	for _, r := range dir.Replicas() {
		var stream bytes.Buffer
		shard := uint64(r.Shard)
		snapshot := st.Shard(shard).Snapshot()
		require.NoError(t, snapshot.WriteTo(&stream, nil))
		require.NoError(t, snapshot.Close())
		for stream.Next(16); stream.Len() > 0; { // see shards/store/stream.go
			if payload := stream.Next(int(binary.BigEndian.Uint32(stream.Next(8)))); payload[0] == 1 {
				disk.rows = succeeds(decoder.DecodeAll(payload[1:], disk.rows))(t)
			}
		}
		log := succeeds(raftlog.OpenReader(dir.Raft(), shard%dir.Identity().LogStoreShards))(t)
		for index := log.LastIndex(shard, r.Replica); index > 0; index-- {
			entries, _, err := log.IterateEntries(nil, 0, shard, r.Replica, index, index+1, math.MaxUint64)
			if err != nil || len(entries) == 0 { // the rest is compacted
				break
			}
			disk.entries = append(disk.entries, entries[0].Cmd...)
		}
		require.NoError(t, log.Close())
	}
	require.NoError(t, st.Close())
	require.NoError(t, dir.Close())
	return disk
}

// unwrapAll scans data for master keys that are encrypted with the root key, and returns them decrypted. The scan is needed because no API
// exports the token signing keys.
func unwrapAll(t *testing.T, root, data []byte) map[string]bool {
	t.Helper()
	const sealedBytes = 12 + keyring.KeyBytes + 16 // with the nonce and the tag
	keys, id, found := succeeds(keyring.ParseRootKeys(hex.EncodeToString(root)))(t), keyring.ID(root), make(map[string]bool)
	for part := range strings.SplitSeq(string(data), id) {
		for kind := range adminv1.MasterKeyKind_value {
			if len(part) < sealedBytes {
				break
			}
			if key, err := keys.Unwrap(kind, []byte(id+part[:sealedBytes])); err == nil {
				found[string(key)] = true
			}
		}
	}
	return found
}

func TestStolenDiskHasNoCredentials(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		root := newRootKey()
		node := process.Dev(t, append(append(drillFlags(3), "--credentials-dir", t.TempDir()), rootKeyFlags(t, root)...)...)
		h := newKeyHolder(t, node)
		operate(t, node, done, "master-key rotate all --sign-now")
		h.requireWorking()
		require.NotContains(t, operate(t, node, done, "master-key list"), "plaintext")
		node.Stop(t)

		disks := []diskContents{{files: []byte(node.Output())}}
		for _, name := range []string{"n1", "n2", "n3"} {
			disks = append(disks, readDisk(t, filepath.Join(node.DataDir, name)))
		}
		hidden := unwrapAll(t, root, disks[1].rows)
		require.Len(t, hidden, 6, "two keys of each kind")
		require.Equal(t, hidden, unwrapAll(t, root, disks[1].entries))
		for _, secret := range []string{string(root), h.aws.GetAws().GetSecretAccessKey(), h.token, fakeidp.ClientSecret, fakeidp.RefreshToken, heldHeader} {
			hidden[secret] = true
		}
		for _, credential := range []string{ownerToken(t, node), node.Info.APIKey, h.aws.GetSecret(), h.session, h.pushSecret} {
			hidden[credential[len(credential)-24:]] = true
		}
		for i, disk := range disks {
			for secret := range hidden {
				for _, form := range []string{secret, hex.EncodeToString([]byte(secret)), base64.RawStdEncoding.EncodeToString([]byte(secret))} {
					for _, data := range [][]byte{disk.files, disk.rows, disk.entries} {
						require.Equal(t, -1, bytes.Index(data, []byte(form)), "%q on node %d", secret, i)
					}
				}
			}
		}
	})
}

func TestRootEncryptionKeyCanBeAddedAndReplacedIfItIsLost(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node, root, next := drillCluster(t, 1), newRootKey(), newRootKey()
		h := newKeyHolder(t, node)
		var state internalv1.ClusterBackupState
		require.NoError(t, proto.Unmarshal(succeeds(newPackingClient(t, node).ExportCluster(t.Context(), &adminv1.ExportClusterRequest{Secrets: true}))(t).GetState(), &state))
		node.Stop(t)
		disk, plain := readDisk(t, node.DataDir), state.GetSecretsKeys()[0].GetKey()
		require.True(t, bytes.Contains(disk.rows, plain) && bytes.Contains(disk.entries, plain), "the search finds a plaintext key")

		node.Start(t, append(drillFlags(1), rootKeyFlags(t, root)...)...)
		node.WaitOutput(t, "the data directory contains a credential")
		require.Eventually(t, func() bool { return strings.Count(node.Home.Run(t, "master-key", "list").Stdout, "was plaintext") == 3 }, time.Minute, 50*time.Millisecond)
		h.requireWorking()
		node.Stop(t)

		stored := func() []byte {
			return append(readFilesUnder(t, filepath.Join(node.DataDir, "state")), readFilesUnder(t, filepath.Join(node.DataDir, "raft"))...)
		}
		before := stored()
		for _, flags := range [][]string{nil, rootKeyFlags(t, next), {"--lost-root-key", keyring.ID(next)}} {
			requireRejectedStart(t, node, "requires the root key "+keyring.ID(root), flags...)
		}
		requireRejectedStart(t, node, "is not lost", append(rootKeyFlags(t, root), "--lost-root-key", keyring.ID(root))...)
		requireRejectedStart(t, node, "is in the data directory", "--root-key-file", filepath.Join(node.DataDir, "root.key"))
		require.Zero(t, bytes.Compare(before, stored()))

		node.Start(t, append(append(drillFlags(1), "--lost-root-key", keyring.ID(root)), rootKeyFlags(t, next)...)...)
		node.WaitOutput(t, "the lost root key is no longer used")
		dependents := operate(t, node, done, "master-key dependents")
		for _, name := range []string{"API key " + h.aws.GetApiKey().GetId(), "push target default/q", "single sign-on provider", "session "} {
			require.Regexp(t, `missing +dev +`+name, dependents)
			require.Contains(t, node.Output(), name)
		}
		require.Equal(t, http.StatusForbidden, sqsStatus(t, node, h.aws.GetAws()))
		require.Error(t, h.whoAmI(h.token))
		require.ErrorContains(t, h.user().resume(), "set the target again")
		newKeyHolder(t, node).requireWorking()
	})
}

func requireRejectedStart(t *testing.T, node *process.Process, message string, flags ...string) {
	t.Helper()
	node.Launch(t, flags...)
	require.Eventually(t, node.HasEnded, time.Minute, 50*time.Millisecond)
	require.Contains(t, node.Output(), message)
}

func TestRootEncryptionKeyIsChangedOnlyOnceAllNodesHaveTheNewKey(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "1", "--push-allow", "127.0.0.0/8")
		c.WaitReplicated(t, 0, 3, time.Minute)
		first, second, receiver := newRootKey(), newRootKey(), newPushReceiver(t, nil)
		u := newPushUser(t, c.APIURLs(0)[0], c.Info.APIKey, "")
		secret := u.set(&flotillav1.PushSettings{Url: receiver.url})
		await := func(status string) {
			t.Helper()
			require.Eventually(t, func() bool { return strings.Contains(c.Operate(t, 0, "master-key", "list").Stdout, status) }, time.Minute, 100*time.Millisecond, status)
		}
		restart := func(i int, flags ...string) {
			c.Nodes[i].Kill(t)
			c.Nodes[i].Start(t, flags...)
		}
		current := "none"
		for _, keys := range [][][]byte{{first}, {second, first}} {
			for i := range c.Nodes {
				if restart(i, rootKeyFlags(t, keys...)...); i < 2 {
					await(current + " (a change is pending")
				}
			}
			current = keyring.ID(keys[0])
			await("root key: " + current + "\n")
		}

		fresh := filepath.Join(t.TempDir(), "data")
		require.Contains(t, c.Refused(t, "--node-name", "n4", "--data-dir", fresh, "--join", c.PeerAddress(0)), "requires the root key")
		require.Contains(t, c.Refused(t, append(rootKeyFlags(t, first), "--data-dir", fresh, "--bootstrap")...), "--credentials-dir")
		require.NoDirExists(t, fresh)
		restart(2, "--lost-root-key", current)
		await("declared lost, but not on n1, n2")

		// `flotilla recover` does not need the root encryption key. It keeps the stored secrets, although the cluster gets a new ID.
		for _, node := range c.Nodes {
			node.Kill(t)
		}
		recovered := c.Home.Run(t, "recover", "--data-dir", c.Nodes[0].DataDir, "--yes")
		require.Equal(t, done, recovered.Code, recovered.Stderr)
		requireRejectedStart(t, c.Nodes[0], "requires the root key", rootKeyFlags(t, first)...)
		c.Nodes[0].Start(t, rootKeyFlags(t, second)...)
		await("root key: " + current + "\n")
		require.NoError(t, u.resume())
		u.send("hello")
		require.True(t, receiver.next(t).signedWith(secret))
	})
}
