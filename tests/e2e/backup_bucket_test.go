package e2e

import (
	"encoding/json"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestIntegrationEncryptedBackupsInABucket checks that the S3 URL printed by `backup create` works in the other backup commands, and that a
// restore requires the decryption key.
func TestIntegrationEncryptedBackupsInABucket(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	objects := s3mem.New()
	require.NoError(t, objects.CreateBucket("ships"))
	store := httptest.NewServer(gofakes3.New(objects).Server())
	t.Cleanup(store.Close)
	c := process.NewCluster(t, 1, "--data-shards", "1")
	c.Home = c.Home.With("AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_EC2_METADATA_DISABLED=true")
	c.Home = c.Home.With(process.GoCaches(t)...) // the CLI compiles its S3 helper binary on first use
	kv := c.Client(t, 0).Namespace("default").KV
	_, err := kv.Put(t.Context(), "key", []byte("value"), nil)
	require.NoError(t, err)
	key, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(c.Home.Dir, "key.txt"), []byte(key.String()+"\r\n"), 0o600))
	run := func(code int, args ...string) process.Result {
		result := c.Operate(t, 0, args...)
		require.Equal(t, code, result.Code, "%s: %s", args, result.Stderr)
		return result
	}
	local := func(code int, args ...string) process.Result {
		result := c.Home.Run(t, args...)
		require.Equal(t, code, result.Code, "%s: %s", args, result.Stderr)
		return result
	}

	place := "s3://ships/backups?region=eu-west-1&endpoint=" + store.URL
	var made []madeBackup
	for range 2 {
		var one madeBackup
		text := run(done, "backup", "create", "test/default", place, "--encrypt-to", key.Recipient().String(), "--rate", "20MB/s", "-o", "json").Stdout
		require.NoError(t, json.Unmarshal([]byte(text), &one))
		made = append(made, one)
	}
	require.Contains(t, local(done, "backup", "list", place).Stdout, made[0].Path)
	require.Contains(t, local(done, "backup", "verify", made[0].Path).Stdout, "verified, encrypted")
	require.Contains(t, run(failed, "backup", "restore", made[0].Path, "test/copy").Stderr, "--identity")
	run(done, "backup", "restore", made[0].Path, "test/copy", "--identity", "key.txt")
	require.Equal(t, keysAt(t, kv, 0), keysAt(t, c.Client(t, 0).Namespace("copy").KV, 0))
	local(done, "backup", "prune", place, "--keep-last", "1", "--yes")
	require.NotContains(t, local(done, "backup", "list", place).Stdout, made[0].Path)
	local(done, "backup", "verify", place, "--identity", "key.txt")
	require.Contains(t, local(failed, "backup", "list", "s3://boats?region=eu-west-1&endpoint="+store.URL).Stderr, "create the bucket boats first")
}
