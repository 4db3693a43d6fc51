package e2e

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// saveSnapshot takes a snapshot as `etcdctl snapshot save` does.
func saveSnapshot(ctx context.Context, t *testing.T, etcdURL, path string) {
	t.Helper()
	stream, err := pb.NewMaintenanceClient(dialEtcd(t, etcdURL)).Snapshot(ctx, new(pb.SnapshotRequest))
	require.NoError(t, err)
	file, err := os.Create(path)
	require.NoError(t, err)
	for {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		_, err = file.Write(part.GetBlob())
		require.NoError(t, err)
	}
	require.NoError(t, file.Close())
}

// TestSnapshotIsRestored restores a snapshot from the etcd API, and checks that invalid restores are rejected.
func TestSnapshotIsRestored(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		client := dev.Client(t)
		from, ctx := client.Namespace("default"), t.Context()
		lease, err := from.Leases.Grant(ctx, time.Hour, nil)
		require.NoError(t, err)
		for _, key := range []string{"a", "b", "a", "c"} {
			_, err := from.KV.Put(ctx, key, []byte("of "+key), &flotilla.PutOptions{Lease: lease.ID})
			require.NoError(t, err)
		}
		_, err = from.KV.Delete(ctx, "c", nil)
		require.NoError(t, err)
		file := filepath.Join(dev.Home.Dir, "etcd.db")
		saveSnapshot(ctx, t, dev.Info.EtcdURL, file)

		result := dev.Home.Run(t, "etcd", "restore", "etcd.db", "dev/copy")
		require.Equal(t, done, result.Code, result.Stderr)
		copied := client.Namespace("copy")
		require.Equal(t, keysAt(t, from.KV, 0), keysAt(t, copied.KV, 0))
		info, err := copied.Leases.Get(ctx, lease.ID, &flotilla.GetLeaseOptions{Keys: true})
		require.NoError(t, err)
		require.Equal(t, []string{"a", "b"}, info.Keys)
		require.Equal(t, time.Hour, info.GrantedTTL)

		whole, err := os.ReadFile(file)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dev.Home.Dir, "member.db"), whole[:len(whole)-sha256.Size], 0o600)) // the format of an etcd member's database file
		whole[len(whole)/2] ^= 1
		require.NoError(t, os.WriteFile(filepath.Join(dev.Home.Dir, "damaged.db"), whole, 0o600))
		for _, tt := range []struct {
			file, to string
			code     int
			want     string
		}{
			{file: "etcd.db", to: "dev/copy", code: failed, want: "restore under another name, or delete it first"},
			{file: "etcd.db", to: "nobody/copy", code: notFound, want: "tenant"},
			{file: "etcd.db", to: "copy", code: usage, want: "TENANT/NAMESPACE"},
			{file: "nothing.db", to: "dev/other", code: usage, want: "nothing.db"},
			{file: "damaged.db", to: "dev/other", code: failed, want: "damaged.db is damaged (checksum mismatch)"},
			{file: "member.db", to: "dev/other", code: failed, want: "has no checksum"},
		} {
			result := dev.Home.Run(t, "etcd", "restore", tt.file, tt.to)
			require.Equal(t, tt.code, result.Code, "%s: %s", tt.file, result.Stderr)
			require.Contains(t, result.Stderr, tt.want)
		}
		require.NotContains(t, dev.Home.Run(t, "namespace", "list").Stdout, "other")
		result = dev.Home.Run(t, "etcd", "restore", "member.db", "dev/other", "--skip-hash-check")
		require.Equal(t, done, result.Code, result.Stderr)
		require.Equal(t, keysAt(t, from.KV, 0), keysAt(t, client.Namespace("other").KV, 0))
	})
}
