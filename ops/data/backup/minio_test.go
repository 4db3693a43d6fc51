package backup

import (
	"crypto/sha256"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

// startMinIO starts a server with the versioned buckets "ships" and "vault", of which the second has Object Lock. It returns the
// query of their addresses.
func startMinIO(t *testing.T) string {
	t.Helper()
	program := os.Getenv("FLOTILLA_MINIO")
	if program == "" {
		t.Skip("it needs MinIO: run make test-minio")
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	address, home := free.Addr().String(), t.TempDir()
	require.NoError(t, free.Close())
	keys := aws.Credentials{AccessKeyID: os.Getenv("AWS_ACCESS_KEY_ID"), SecretAccessKey: os.Getenv("AWS_SECRET_ACCESS_KEY")}
	server := exec.CommandContext(t.Context(), program, "server", "--quiet", "--address", address, "--certs-dir", home, t.TempDir())
	server.Env = []string{
		"HOME=" + home, "MINIO_ROOT_USER=" + keys.AccessKeyID, "MINIO_ROOT_PASSWORD=" + keys.SecretAccessKey,
		"MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CALLHOME_ENABLE=off",
	}
	server.Stderr = t.Output()
	require.NoError(t, server.Start())
	t.Cleanup(func() { _ = server.Wait() })

	put := func(path, body string, header http.Header) bool {
		request, err := http.NewRequest(http.MethodPut, "http://"+address+path, strings.NewReader(body))
		if err != nil {
			return false
		}
		sum := fmt.Sprintf("%x", sha256.Sum256([]byte(body)))
		request.Header = header
		request.Header.Set("X-Amz-Content-Sha256", sum)
		if v4.NewSigner().SignHTTP(t.Context(), keys, request, sum, "s3", "us-east-1", time.Now()) != nil {
			return false
		}
		response, err := http.DefaultClient.Do(request)
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}
	require.Eventually(t, func() bool { return put("/ships", "", http.Header{}) }, time.Minute, 100*time.Millisecond)
	require.True(t, put("/ships?versioning=", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>", http.Header{}))
	require.True(t, put("/vault", "", http.Header{"X-Amz-Bucket-Object-Lock-Enabled": {"true"}}))
	return "?endpoint=http://" + address
}

func TestMinIOWithVersioning(t *testing.T) {
	t.Parallel()
	query := startMinIO(t)
	prune := func(t *testing.T, place Place) []string {
		t.Helper()
		plan, err := PlanPrune(t.Context(), place, Rules{Last: 1}, time.Now().Add(time.Minute))
		require.NoError(t, err)
		require.NoError(t, Prune(t.Context(), place, plan, func(uint64, uint64, string) {}))
		folders, err := place.Folders(t.Context())
		require.NoError(t, err)
		return folders
	}
	began := time.Now().Add(-time.Hour)

	t.Run("the contract of a location", func(t *testing.T) { testPlace(t, openBucket(t, "s3://ships/place"+query)) })

	t.Run("pruning continues", func(t *testing.T) {
		place := openBucket(t, "s3://ships/pruned"+query)
		for i := range 5 {
			folder := writeOne(t, place, began.Add(time.Duration(i)*time.Minute), "", func() {})
			require.Equal(t, []string{folder}, prune(t, place))
		}
	})

	t.Run("as_of reads several pages", func(t *testing.T) {
		place := openBucket(t, "s3://ships/versions"+query)
		folder := writeOne(t, place, began, "", func() {})
		written, err := place.Written(t.Context(), folder)
		require.NoError(t, err)
		require.Eventually(t, func() bool { return time.Since(written) > 2*time.Second }, time.Minute, 50*time.Millisecond)
		var overwriting errgroup.Group
		overwriting.SetLimit(atOnce)
		for range 1100 { // a page has 1,000 versions
			overwriting.Go(func() error { return place.Write(t.Context(), folder+"/history-000001.zst", nil) })
		}
		require.NoError(t, overwriting.Wait())
		require.NoError(t, place.Remove(t.Context(), folder))

		before := openBucket(t, "s3://ships/versions"+query+"&as_of="+written.Add(time.Second).UTC().Format(time.RFC3339))
		list, err := List(t.Context(), before)
		require.NoError(t, err)
		require.Len(t, list, 1)
		require.NoError(t, list[0].Err)
		require.NoError(t, intact(t.Context(), before, &list[0]))
		require.NoError(t, (&Copier{Place: before}).Verify(t.Context(), &list[0]))
	})

	t.Run("locked backups are kept", func(t *testing.T) {
		plain := openBucket(t, "s3://vault"+query)
		place, err := lockBucket(t.Context(), plain, time.Hour, time.Now)
		require.NoError(t, err)
		writeOne(t, plain, began, "", func() {})
		base := writeOne(t, plain, began.Add(time.Minute), "", func() {})
		locked := writeOne(t, place, began.Add(2*time.Minute), base, func() {})
		newest := writeOne(t, plain, began.Add(3*time.Minute), "", func() {})
		require.Equal(t, []string{base, locked, newest}, prune(t, plain))
		until, err := plain.LockedUntil(t.Context(), base)
		require.NoError(t, err)
		require.NotZero(t, until)
	})
}
