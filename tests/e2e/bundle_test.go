package e2e

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/tests/process"
)

// unpackBundle returns the files in the archive that a command has written. It also decompresses the profiles.
func unpackBundle(t *testing.T, result process.Result) map[string]string {
	t.Helper()
	require.Zero(t, result.Code, result.Stderr)
	unzipped := func(data []byte) io.Reader {
		reader, err := gzip.NewReader(bytes.NewReader(data))
		require.NoError(t, err)
		return reader
	}
	packed, err := os.ReadFile(strings.TrimSpace(result.Stdout))
	require.NoError(t, err)
	files := make(map[string]string)
	for archive := tar.NewReader(unzipped(packed)); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		require.NoError(t, err)
		content, err := io.ReadAll(archive)
		if strings.HasSuffix(header.Name, ".pprof") {
			content, err = io.ReadAll(unzipped(content))
		}
		require.NoError(t, err)
		_, name, _ := strings.Cut(header.Name, "/")
		files[name] = string(content)
	}
}

// TestIntegrationDebugBundleReportsProblemsAndContainsNoSecrets collects debug bundles from a healthy cluster, a cluster without a
// quorum, and a stopped node. The cluster is given recognizable secrets, and none of them may appear in a bundle.
func TestIntegrationDebugBundleReportsProblemsAndContainsNoSecrets(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	// The fake S3 server rejects every request with an error message that contains the AWS secret key.
	bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<Error><Code>AccessDenied</Code><Message>not with planted-in-environment</Message></Error>", http.StatusForbidden)
	}))
	defer bucket.Close()
	certs := process.Certificates(t, 3)
	c := process.StartCluster(t, process.ClusterConfig{
		Flags: []string{
			"--data-shards", "1", "--cert-dir", certs, "--log-level", "debug", "--slow-operation", "1ns",
			"--backup-to", "s3://backups/here?use_path_style=true&region=planted-in-url&endpoint=" + bucket.URL,
		},
	})
	c.Home = c.Home.With("AWS_ACCESS_KEY_ID=planted-id", "AWS_SECRET_ACCESS_KEY=planted-in-environment", "AWS_EC2_METADATA_DISABLED=true", "OTHER=planted-beside")
	c.Home = c.Home.With(process.PathWithBuckets(t)) // prebuilt, or each node would compile the S3 helper and leave the build running
	for range 3 {
		c.Add(t)
	}
	c.WaitReplicated(t, 0, 3, time.Minute)
	client := c.Client(t, 0)
	_, err := client.Namespace(c.Info.Namespace).KV.Put(t.Context(), "planted-key", []byte("planted-value"), nil)
	require.NoError(t, err)
	token, _, err := client.Token(t.Context(), nil)
	require.NoError(t, err)
	operator, err := os.ReadFile(filepath.Join(c.Nodes[0].DataDir, "operator.token"))
	require.NoError(t, err)
	private, err := os.ReadFile(filepath.Join(certs, "node-n1.key"))
	require.NoError(t, err)
	end := func(secret string) string { return strings.TrimSpace(secret)[len(secret)-21:] }
	secrets := []string{"planted", end(c.Info.APIKey), end(token), end(string(operator)), strings.Split(string(private), "\n")[1]}
	checked := func(result process.Result) map[string]string {
		files := unpackBundle(t, result)
		for name, content := range files {
			for _, secret := range secrets {
				require.NotContains(t, content, secret, name)
			}
		}
		return files
	}
	bundle := func(flags ...string) []string {
		return append([]string{"debug", "bundle", filepath.Join(t.TempDir(), "b.tar.gz"), "--ca-file", filepath.Join(certs, "ca.crt")}, flags...)
	}

	files := checked(c.Operate(t, 0, bundle("--cpu-profile", "1s")...))
	for _, name := range []string{"n1", "n2", "n3"} {
		for file, want := range map[string]string{
			"version.txt": "flotilla ", "settings.txt": "Backups.To: s3://backups/here?REDACTED\n", "status.json": `"name": "` + name, "ready.txt": "",
			"metrics.txt": "go_goroutines", "log.txt": "level=INFO", "certificates.json": name, "goroutines.txt": "ops/node.Run",
			"heap.pprof": "inuse_space", "cpu.pprof": "nanoseconds",
		} {
			require.NotEmpty(t, files["nodes/"+name+"/"+file], "%s of %s: %s", file, name, files["README.txt"])
			require.Contains(t, files["nodes/"+name+"/"+file], want)
		}
	}
	require.Contains(t, files["cluster/placement.json"], `"n3"`)
	require.Contains(t, files["cluster/history.json"], `"steps"`)
	require.Contains(t, files["README.txt"], "Not collected:\n  nothing")

	c.Nodes[1].Kill(t)
	c.Nodes[2].Kill(t)
	require.Eventually(t, func() bool { return c.Progress(0, 1).Leader == "" }, time.Minute, 20*time.Millisecond)
	partial := c.Home.Run(t, bundle("--cpu-profile", "0", "--ops-url", c.OpsURL(0)+","+c.OpsURL(1))...)
	require.Equal(t, 1, partial.Code)
	partial.Code = 0 // the archive is written nevertheless
	files = checked(partial)
	require.Contains(t, files["README.txt"], "n1 sees no leader")
	require.Contains(t, files["README.txt"], c.OpsURL(1)+" did not respond")
	require.Contains(t, files["nodes/n1/log.txt"], "level=INFO")
	require.Contains(t, files, "nodes/n3/not-reached.txt")

	c.Nodes[0].Kill(t)
	files = checked(c.Home.Run(t, bundle("--data-dir", c.Nodes[0].DataDir)...))
	require.Contains(t, files["data-dir/files.txt"], "operator.token")
	require.Contains(t, files["data-dir/identity.json"], "cluster_id")
	require.Equal(t, 5, c.Operate(t, 0, bundle()...).Code, "there is nothing to collect")
}
