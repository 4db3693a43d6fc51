package conformance

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/flotillakv/flotilla/tests/process"
)

// writer sends identical writes to several servers.
type writer struct {
	*rand.Rand
	to     []*clientv3.Client
	leases []clientv3.LeaseID
}

// write performs up to the given number of random key and lease operations. Each creates at most one revision.
func (w *writer) write(ctx context.Context, t *testing.T, times int) {
	t.Helper()
	key := func() string { return fmt.Sprintf("key/%02d", w.IntN(40)) }
	for range times {
		var do func(c *clientv3.Client) error
		txn := func(ops ...clientv3.Op) {
			do = func(c *clientv3.Client) error {
				_, err := c.Txn(ctx).Then(ops...).Commit()
				return err
			}
		}
		value := strings.Repeat("v", w.IntN(100))
		switch w.IntN(12) {
		case 0:
			id := clientv3.LeaseID(w.Int64N(1<<62) + 1)
			w.leases = append(w.leases, id)
			do = func(c *clientv3.Client) error { return grant(ctx, c, id) }
		case 1:
			if len(w.leases) < 3 {
				continue
			}
			id := w.leases[0]
			w.leases = w.leases[1:]
			do = func(c *clientv3.Client) error {
				_, err := c.Revoke(ctx, id)
				return err
			}
		case 2:
			txn(clientv3.OpDelete("key/1", clientv3.WithPrefix()), clientv3.OpPut("key/2", value), clientv3.OpPut("other", value))
		case 3, 4:
			txn(clientv3.OpDelete(key()))
		case 5, 6, 7:
			if len(w.leases) == 0 {
				continue
			}
			txn(clientv3.OpPut(key(), value, clientv3.WithLease(w.leases[w.IntN(len(w.leases))])))
		default:
			txn(clientv3.OpPut(key(), value))
		}
		for _, c := range w.to {
			require.NoError(t, do(c))
		}
	}
}

// grant grants a lease with a fixed ID, so that all servers match.
func grant(ctx context.Context, c *clientv3.Client, id clientv3.LeaseID) error {
	_, err := clientv3.RetryLeaseClient(c).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: 600})
	return err
}

// figures returns the namespace's key count and size.
func (s side) figures(t *testing.T) (keys, size string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.endpoint+"/metrics", nil)
	require.NoError(t, err)
	_, name, _ := strings.Cut(s.user, "/")
	req.Header.Set("Authorization", s.password+"@"+name)
	response, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	figure := func(name string) string {
		found := regexp.MustCompile(`(?m)^` + name + ` (\S+)$`).FindSubmatch(text)
		require.NotNil(t, found, "%s", text)
		return string(found[1])
	}
	return figure("etcd_debugging_mvcc_keys_total"), figure("etcd_mvcc_db_total_size_in_use_in_bytes")
}

// save takes a snapshot as etcdctl does, with its checksum.
func (s side) save(t *testing.T) (path string) {
	t.Helper()
	reader, err := s.connect(t).Snapshot(callContext(t))
	require.NoError(t, err)
	defer reader.Close()
	data, err := io.ReadAll(reader)
	require.NoError(t, err)
	path = dataDir(t, "snapshot.db")
	require.NoError(t, os.WriteFile(path, data, 0o600))
	return path
}

// requireSame compares the keys of two servers at a revision. If the revision is 0, it compares the current keys and also the leases.
func requireSame(t *testing.T, a, b *clientv3.Client, revision int64) {
	t.Helper()
	ctx := callContext(t)
	var texts [2]string
	for i, c := range []*clientv3.Client{a, b} {
		all, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(revision))
		require.NoError(t, err, "revision %d", revision)
		for _, kv := range all.Kvs {
			texts[i] += fmt.Sprintf("%s = %s: %d %d %d %d\n", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
		}
		if revision != 0 {
			continue
		}
		leases, err := c.Leases(ctx)
		require.NoError(t, err)
		var of []string
		for _, l := range leases.Leases {
			info, err := c.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
			require.NoError(t, err)
			of = append(of, fmt.Sprintf("%x of %d has %q", l.ID, info.GrantedTTL, slices.SortedFunc(slices.Values(info.Keys), bytes.Compare)))
		}
		texts[i] += strings.Join(slices.Sorted(slices.Values(of)), "\n")
	}
	require.Equal(t, texts[0], texts[1], "revision %d", revision)
}

// A namespace restored from an etcd snapshot must have the same data and counters as a namespace that received the same writes directly.
// They must still match after further writes.
func TestEtcdSnapshotIsRestoredIntoANamespace(t *testing.T) {
	t.Parallel()
	node, ctx := startFlotilla(t), callContext(t)
	source, same := startEtcd(t), newNamespace(t, node, "same")
	etcd, like := source.connect(t), same.connect(t)
	w := &writer{Rand: rand.New(rand.NewPCG(process.Seed(t), 0)), to: []*clientv3.Client{etcd, like}}
	w.write(ctx, t, 150)
	before, err := etcd.Get(ctx, "nothing")
	require.NoError(t, err)
	compacted := before.Header.GetRevision() - 20
	for _, c := range w.to {
		_, err := c.Compact(ctx, compacted, clientv3.WithCompactPhysical())
		require.NoError(t, err)
	}
	w.write(ctx, t, 150)
	now, err := etcd.Get(ctx, "nothing")
	require.NoError(t, err)
	revision := now.Header.GetRevision()

	restore := func(from side, name string) side {
		to := side{name: name, endpoint: node.Info.EtcdURL, user: node.Info.Tenant + "/" + name, password: node.Info.APIKey}
		result := node.Home.Run(t, "etcd", "restore", from.save(t), to.user)
		require.Zero(t, result.Code, result.Stderr)
		return to
	}
	restored := restore(source, "restored")
	moved := restored.connect(t)
	for at := compacted; at <= revision; at++ {
		requireSame(t, etcd, moved, at)
	}
	_, err = moved.Get(ctx, "key", clientv3.WithRev(compacted-1))
	require.ErrorContains(t, err, "compacted")
	requireSame(t, etcd, moved, 0)
	requireCounted := func(a, b side) {
		t.Helper()
		keys, size := a.figures(t)
		keysThere, sizeThere := b.figures(t)
		require.Equal(t, []string{keys, size}, []string{keysThere, sizeThere})
	}
	requireCounted(same, restored)

	w.to = []*clientv3.Client{like, moved}
	for range 3 {
		w.write(ctx, t, 100)
		requireCounted(same, restored)
		for _, c := range w.to {
			newest, err := c.Get(ctx, "nothing")
			require.NoError(t, err)
			_, err = c.Compact(ctx, newest.Header.GetRevision())
			require.NoError(t, err)
		}
	}
	again := restore(restored, "again") // restores a snapshot that Flotilla produced
	requireSame(t, moved, again.connect(t), 0)
	requireCounted(restored, again)
	for _, id := range w.leases {
		_, err := moved.Revoke(ctx, id)
		require.NoError(t, err)
	}
	_, err = moved.Delete(ctx, "", clientv3.WithPrefix())
	require.NoError(t, err)
	keys, size := restored.figures(t)
	require.Equal(t, []string{"0", "0"}, []string{keys, size})
}
