package chaos

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/data/backup"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// made is a type that describes a backup, as printed by `backup create -o json`.
type made struct {
	Path     string
	Revision uint64 `json:",string"`
	Keys     uint64 `json:",string"`
}

// anyNode runs an operator command with the URLs of all nodes.
func anyNode(t *testing.T, c *process.Cluster, args ...string) process.Result {
	t.Helper()
	urls := make([]string, len(c.Nodes))
	for i := range c.Nodes {
		urls[i] = c.OpsURL(i)
	}
	return c.Home.Run(t, append(args, "--ops-url", strings.Join(urls, ","), "--operator-token-file", filepath.Join(c.Nodes[0].DataDir, "operator.token"))...)
}

func saveNamespace(t *testing.T, c *process.Cluster, namespace string) (b made, failed string) {
	t.Helper()
	result := anyNode(t, c, "backup", "create", c.Info.Tenant+"/"+namespace, "backups", "-o", "json")
	if result.Code != 0 {
		return b, result.Stderr
	}
	require.NoError(t, json.Unmarshal([]byte(result.Stdout), &b))
	return b, ""
}

// contentOf hashes each table of a backup: keys with their history, leases, and the rows of locks, queues, schedules and the other
// primitives. The hashes do not depend on how the backup is split into parts. Clock readings are left out.
func contentOf(t *testing.T, c *process.Cluster, b made) map[machine.Table]string {
	t.Helper()
	dir, folder := backup.Dir(filepath.Join(c.Home.Dir, filepath.Dir(b.Path))), filepath.Base(b.Path)
	m, err := backup.Open(t.Context(), dir, folder)
	require.NoError(t, err)
	type name [16]byte
	tables := make(map[machine.Table]map[name]name)
	short := func(data []byte) name {
		sum := sha256.Sum256(data)
		return name(sum[:])
	}
	found := backup.Found{Folder: folder, Manifest: m}
	for part, err := range found.Rows(t.Context(), dir, backup.Keys{}, 1<<20) {
		require.NoError(t, err)
		for len(part) > 0 {
			encoded, n := protowire.ConsumeBytes(part)
			require.Positive(t, n)
			part = part[n:]
			var row internalv1.MovedRow
			require.NoError(t, proto.Unmarshal(encoded, &row))
			key := short(fmt.Appendf(nil, "%d %q %d %d", row.GetTable(), row.GetKey(), row.GetRevision(), row.GetSub()))
			table := machine.Table(row.GetTable())
			switch table {
			case machine.TableAges, machine.TableTimers, machine.TableStoredHours:
				continue
			case machine.TableLeases:
				lease, err := machine.DecodeLease(row.GetValue())
				require.NoError(t, err)
				row.Value = fmt.Append(nil, lease.TTLSeconds)
			default:
			}
			if tables[table] == nil {
				tables[table] = make(map[name]name)
			}
			if tables[table][key] = short(row.GetValue()); row.GetRemoved() {
				delete(tables[table], key)
			}
		}
	}
	content := make(map[machine.Table]string)
	for table, rows := range tables {
		sum := sha256.New()
		for _, key := range slices.SortedFunc(maps.Keys(rows), func(a, b name) int { return slices.Compare(a[:], b[:]) }) {
			value := rows[key]
			_, _ = sum.Write(append(key[:], value[:]...))
		}
		if len(rows) > 0 {
			content[table] = fmt.Sprintf("%d rows, %x", len(rows), sum.Sum(nil))
		}
	}
	require.NotEmpty(t, content)
	return content
}

// TestBackupsSurviveNodeKills kills nodes at random times during backups and restores. Each operation resumes or fails cleanly. A
// restored namespace must match the backup's hash.
func TestBackupsSurviveNodeKills(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		rounds := 3
		if process.Slow() {
			rounds = 20
		}
		c := process.NewCluster(t, 3, "--data-shards", "2")
		c.WaitReplicated(t, 0, 3, replicatedMax)
		ns := c.Client(t, 0).Namespace("default")
		fill(t, ns, 10_000)
		lease, err := ns.Leases.Grant(t.Context(), time.Hour, nil)
		require.NoError(t, err)
		_, err = ns.KV.Put(t.Context(), "leased", nil, &flotilla.PutOptions{Lease: lease.ID})
		require.NoError(t, err)
		// Nothing renews the leases of a restored namespace, so the registration needs a long TTL. The test holds no lock,
		// because a restore invalidates fencing tokens and the hashes would differ.
		_, err = ns.Registry.Register(t.Context(), flotilla.Instance{Service: "web", ID: "one", Address: "127.0.0.1", Port: 80}, &flotilla.RegisterOptions{TTL: time.Hour})
		require.NoError(t, err)
		_, err = ns.Queue("queue").Send(t.Context(), []byte("message"), nil)
		require.NoError(t, err)

		random := rand.New(rand.NewPCG(process.Seed(t), 0))
		within, interrupted := map[string]time.Duration{"backup": time.Second, "restore": time.Second}, map[string]bool{}
		// killing is a function that schedules the kill and restart of a random node during a backup or restore. If the operation
		// finishes before the kill, later rounds use a shorter delay.
		killing := func(operation string) (wait func()) {
			node, began := c.Nodes[random.IntN(len(c.Nodes))], time.Now()
			var killedAfter time.Duration
			chance := rand.New(rand.NewPCG(random.Uint64(), 0))
			var killed sync.WaitGroup
			killed.Go(func() {
				moment(chance, 0, within[operation])
				killedAfter = time.Since(began)
				node.Kill(t)
				node.Start(t)
			})
			return func() {
				took := time.Since(began)
				killed.Wait()
				if killedAfter < took {
					interrupted[operation] = true
				} else {
					within[operation] = took
				}
			}
		}
		backups, restores := 0, 0
		for round := 0; round < rounds || len(interrupted) < len(within); round++ {
			require.Less(t, round, rounds+10, "the kills miss an operation; they interrupted %v", interrupted)
			wait := killing("backup")
			saved, failed := saveNamespace(t, c, "default")
			wait()
			if failed != "" {
				t.Logf("backup: %s", failed)
				saved, failed = saveNamespace(t, c, "default")
				require.Empty(t, failed)
			} else {
				backups++
			}
			name := fmt.Sprint("copy-", round)
			wait = killing("restore")
			result := anyNode(t, c, "backup", "restore", saved.Path, c.Info.Tenant+"/"+name)
			wait()
			if result.Code == 0 {
				restores++
			} else {
				t.Logf("restore: %s", result.Stderr)
			}
			if strings.Contains(operate(t, c, 0, "namespace", "list", "--tenant", c.Info.Tenant), name) {
				copied, failed := saveNamespace(t, c, name)
				require.Empty(t, failed)
				require.Equal(t, contentOf(t, c, saved), contentOf(t, c, copied))
			} else {
				require.NotZero(t, result.Code)
			}
		}
		t.Logf("%d backups and %d restores succeeded at the first attempt", backups, restores)
		require.Positive(t, backups+restores)
	})
}

// TestBackupDuringWrites backs up a namespace during writes, and checks the restored copy's hash. A long run reports the duration
// and the effect on write throughput.
func TestBackupDuringWrites(t *testing.T) {
	t.Parallel()
	keys, measured := 2000, 100*time.Millisecond
	if process.Slow() {
		keys, measured = process.Keys(), 20*time.Second
	}
	for name, nodes := range map[string]int{"on a node that is alone": 1, "in a cluster": 3} {
		t.Run(name, func(t *testing.T) {
			if !process.Slow() {
				t.Parallel()
			}
			c := process.NewCluster(t, nodes, "--data-shards", "2")
			c.WaitReplicated(t, 0, nodes, replicatedMax)
			ns := c.Client(t, 0).Namespace("default")
			fill(t, ns, keys)
			w := startSteady(t, ns.KV, 100, max(1000, keys/200))
			before := w.rate(func() { <-time.After(measured) })
			var saved made
			var failed string
			began := time.Now()
			during := w.rate(func() { saved, failed = saveNamespace(t, c, "default") })
			require.Empty(t, failed)
			took := time.Since(began)
			after := w.rate(func() { <-time.After(measured) })
			require.NoError(t, w.finish())

			began = time.Now()
			operate(t, c, 0, "backup", "restore", saved.Path, c.Info.Tenant+"/copy")
			t.Logf("%d keys backed up in %v beside %.0f writes/s (before: %.0f, after: %.0f), restored in %v",
				saved.Keys, took.Round(time.Millisecond), during, before, after, time.Since(began).Round(time.Millisecond))
			copied, failed := saveNamespace(t, c, "copy")
			require.Empty(t, failed)
			require.Equal(t, contentOf(t, c, saved), contentOf(t, c, copied))
		})
	}
}

// steady is a type that runs background writers at a constant total rate.
type steady struct {
	stop    context.CancelFunc
	writing sync.WaitGroup
	written atomic.Int64
	failed  chan error
}

func startSteady(t *testing.T, kv *flotilla.KV, writers, perSecond int) *steady {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	w := &steady{stop: stop, failed: make(chan error, writers)}
	for i := range writers {
		w.writing.Go(func() {
			ticker := time.NewTicker(time.Second * time.Duration(writers) / time.Duration(perSecond))
			defer ticker.Stop()
			for n := 0; ctx.Err() == nil; n++ {
				<-ticker.C
				if _, err := kv.Put(t.Context(), fmt.Sprintf("fill/%07d", i*100+n%100), fmt.Append(nil, "the value of write ", n), nil); err != nil {
					w.failed <- err
					return
				}
				w.written.Add(1)
			}
		})
	}
	return w
}

// rate returns the writes per second while the given function runs.
func (w *steady) rate(do func()) float64 {
	began, from := time.Now(), w.written.Load()
	do()
	return float64(w.written.Load()-from) / time.Since(began).Seconds()
}

func (w *steady) finish() error {
	w.stop()
	w.writing.Wait()
	close(w.failed)
	return <-w.failed
}
