package releases

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// forEachRelease runs a subtest with the archive of each release. A release without an archive fails.
func forEachRelease(t *testing.T, test func(*testing.T, *archive)) {
	t.Helper()
	t.Parallel()
	for commit := range strings.FieldsSeq(string(regexp.MustCompile(`(?m)^RELEASED :=(.*)`).FindSubmatch(must(os.ReadFile("../../Makefile")))[1])) {
		t.Run(commit, func(t *testing.T) { test(t, readArchive(t, commit)) })
	}
}

// afterKill runs a test on a fake clock that starts shortly after the archive's node was killed.
func (a *archive) afterKill(t *testing.T, test func(*testing.T)) {
	t.Helper()
	inprocess.TestAt(t, a.Killed.Add(10*time.Second), test)
}

// TestDataDirectoryOfAKilledNodeOpens is an upgrade right after a crash. Nothing may change, and tokens and receipts stay valid.
func TestDataDirectoryOfAKilledNodeOpens(t *testing.T) {
	forEachRelease(t, func(t *testing.T, a *archive) {
		a.afterKill(t, func(t *testing.T) {
			n := a.start(t, func(dataDir string) {
				requireUnappliedTail(t, a.TailAfter, a.extract(t, dataFolder, dataDir))
				forgetBirthTime(t, dataDir)
			})
			a.compare(t, n, a.Reads, unchanged)
			a.awaitCurrentLevel(t, n)
			n.Nodes[0].Kill(t)
			n.Nodes[0].Start(t)
			a.compare(t, n, a.Reads, unchanged)
			a.requireEtcdUsers(t, n)
			a.requirePushSecrets(t, n)
			for _, write := range a.Writes {
				n.succeed(t, write)
			}
			a.requireIntact(t, n)
		})
	})
}

// TestCopiedDataDirectoryOpens starts from the files exactly as the release left them. The node notices that they are a copy.
func TestCopiedDataDirectoryOpens(t *testing.T) {
	forEachRelease(t, func(t *testing.T, a *archive) {
		a.afterKill(t, func(t *testing.T) {
			n := a.start(t, func(dataDir string) { a.extract(t, dataFolder, dataDir) })
			a.awaitCurrentLevel(t, n)
			a.compare(t, n, a.Reads, copied)
			a.requireEtcdUsers(t, n)
			a.requirePushSecrets(t, n)
			a.requireIntact(t, n)
		})
	})
}

func TestBackupsAreRestored(t *testing.T) {
	forEachRelease(t, func(t *testing.T, a *archive) {
		t.Parallel()
		require.Equal(t, a.Level >= 8, len(a.Backups) > 0, "only the first release had no backups")
		for _, location := range a.Backups {
			t.Run(location.Folder, func(t *testing.T) {
				a.afterKill(t, func(t *testing.T) { a.restore(t, location) })
			})
		}
	})
}

func (a *archive) restore(t *testing.T, location backupLocation) {
	t.Helper()
	n := node{sqsAddress: process.FreeAddress(t)}
	n.Cluster = process.NewCluster(t, 1, nodeFlags(machine.Level, n.sqsAddress)...)
	folder := a.extract(t, location.Folder, filepath.Join(t.TempDir(), "backups"))
	verified := n.Home.Run(t, "backup", "verify", folder)
	require.Zero(t, verified.Code, "%s%s", verified.Stdout, verified.Stderr)

	args := []string{"backup", "restore", folder, "--all", "--yes"}
	if location.Encrypted {
		args = append(args, "--identity", a.extract(t, identityFile, filepath.Join(t.TempDir(), identityFile)))
	}
	result := n.Operate(t, 0, args...)
	require.Zero(t, result.Code, "%s%s", result.Stdout, result.Stderr)

	hasRecords := a.Level >= 11
	a.compare(t, n, a.Reads[:location.Reads], restored(hasRecords, hasRecords && location.Encrypted))
	a.requireEtcdUsers(t, n)
	if hasRecords && location.Encrypted {
		a.requirePushSecrets(t, n)
	}
}

// start starts the current code on the data directory that the given function creates.
func (a *archive) start(t *testing.T, create func(dataDir string)) node {
	t.Helper()
	n := node{sqsAddress: process.FreeAddress(t)}
	flags := nodeFlags(a.Level, n.sqsAddress)
	if a.Level >= 12 {
		flags = append(flags, "--root-key-file", a.extract(t, rootKeyFile, filepath.Join(t.TempDir(), rootKeyFile)), "--credentials-dir", t.TempDir())
	}
	n.Cluster = process.StartOnData(t, create, flags...)
	return n
}

// requireUnappliedTail checks that the store has the first half of the writes, and none of the second half. It changes no data.
func requireUnappliedTail(t *testing.T, tailAfter map[uint64]uint64, dataDir string) {
	t.Helper()
	require.Len(t, tailAfter, 3)
	errChecked := errors.New("checked")
	_, err := store.Open(store.Config{Dir: filepath.Join(dataDir, "state"), Verify: func(stored store.Stored) error {
		for shard, last := range tailAfter {
			applied := must(stored.AppliedIndex(shard))
			require.Greater(t, applied, last/2, "shard %d has too little in the store", shard)
			require.LessOrEqual(t, applied, last, "shard %d has applied the tail of its log to the store", shard)
		}
		return errChecked
	}})
	require.ErrorIs(t, err, errChecked)
}

// forgetBirthTime keeps a node from noticing that its directory was extracted from an archive. No copy preserves the creation times
// of files, so this deletes the recorded time, together with the checksum at the end of its file.
func forgetBirthTime(t *testing.T, dataDir string) {
	t.Helper()
	for _, path := range must(filepath.Glob(filepath.Join(dataDir, "starts.json*"))) {
		text := regexp.MustCompile(`"birth": "[^"]*"`).ReplaceAllString(string(must(os.ReadFile(path))), `"birth": ""`)
		require.NoError(t, os.WriteFile(path, []byte(strings.TrimSpace(text)), 0o600))
	}
}

// awaitCurrentLevel waits until the cluster has raised its feature level, and has had time to migrate its data in the background.
func (a *archive) awaitCurrentLevel(t *testing.T, n node) {
	t.Helper()
	<-time.After(time.Minute)
	var status struct{ Level uint32 }
	require.NoError(t, json.Unmarshal([]byte(n.run(t, a.Operator, "upgrade", "status", "-o", "json").Stdout), &status))
	require.EqualValues(t, machine.Level, status.Level)
}

func (a *archive) requireIntact(t *testing.T, n node) {
	t.Helper()
	checked := n.run(t, a.Operator, "shard", "check")
	if a.Level < 9 {
		require.Contains(t, checked.Stdout, "the store passed, but the Raft log has the legacy format")
	} else {
		require.Zero(t, checked.Code, "%s%s", checked.Stdout, checked.Stderr)
	}
	require.NotRegexp(t, `damaged|set aside|halted`, n.Nodes[0].Output())
}

func (a *archive) requireEtcdUsers(t *testing.T, n node) {
	t.Helper()
	for name, password := range a.EtcdUsers {
		conn, ctx := n.etcdLogin(t, name, password)
		found, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("/" + name + "/key")})
		require.NoError(t, err)
		require.Len(t, found.GetKvs(), 1)
		require.Equal(t, name, string(found.GetKvs()[0].GetValue()))
	}
}

// requirePushSecrets checks that the node can decrypt the secrets of each push target.
func (a *archive) requirePushSecrets(t *testing.T, n node) {
	t.Helper()
	if len(a.PushTargets) == 0 {
		return
	}
	type push struct {
		header http.Header
		body   []byte
	}
	received := make(chan push, 1)
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		received <- push{r.Header, must(io.ReadAll(r.Body))}
	})}
	defer func() { _ = server.Close() }()
	listener := process.ListenOn(t, a.PushAddress)
	go func() { _ = server.Serve(listener) }()
	for _, target := range a.PushTargets {
		tested := n.succeed(t, exchange{Procedure: "flotilla.v1.PushService/TestPushTarget", Credential: target.APIKey, Request: []byte(`{"queue": "pushed"}`)})
		require.Len(t, received, 1, "%s", tested.Response)
		request := <-received
		require.Equal(t, target.Token, request.header.Get("X-Token"))
		for _, secret := range target.SigningSecrets {
			_, err := must(flotilla.NewPushVerifier(secret)).Verify(request.header, request.body)
			require.NoError(t, err)
		}
	}
}
