package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// TestMain restricts the cloud libraries to test credentials. A local proxy rejects requests to other hosts.
func TestMain(m *testing.M) {
	path := "" // only integration tests may build flotilla-buckets
	if integration.Enabled() {
		program, err := buckets.Program(context.Background()) // the proxy would block the build's downloads
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		path = filepath.Dir(program) + string(filepath.ListSeparator) + os.Getenv("PATH")
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test-secret", "AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull, "AWS_NEW_RETRIES_2026": "true",
		"AZURE_STORAGE_ACCOUNT": "test", "AZURE_STORAGE_KEY": "dGVzdA==", "NO_PROXY": "127.0.0.1",
		"GOOGLE_APPLICATION_CREDENTIALS": os.DevNull, "HTTP_PROXY": proxy.URL, "HTTPS_PROXY": proxy.URL,
		"PATH": path,
	} {
		if err := os.Setenv(name, value); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	code := m.Run()
	proxy.Close()
	os.Exit(code)
}

// openStore opens a bucket on a local S3 server. The given handler can intercept requests.
func openStore(t *testing.T, first func(w http.ResponseWriter, r *http.Request) (answered bool)) *bucket {
	t.Helper()
	return openBucket(t, "s3://ships/backups?endpoint="+startStore(t, first))
}

func startStore(t *testing.T, first func(w http.ResponseWriter, r *http.Request) (answered bool)) (address string) {
	t.Helper()
	objects := s3mem.New()
	require.NoError(t, objects.CreateBucket("ships"))
	s3 := gofakes3.New(objects).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if first == nil || !first(w, r) {
			s3.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func openBucket(t *testing.T, address string) *bucket {
	t.Helper()
	at, err := ParseAddress(address)
	require.NoError(t, err)
	place, err := OpenPlace(t.Context(), at)
	require.NoError(t, err)
	b, ok := place.(*bucket)
	require.True(t, ok)
	b.pause = time.Millisecond
	return b
}

// refuse writes an S3 error response.
func refuse(w http.ResponseWriter, status int, code string) bool {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>said the store</Message></Error>", code)
	return true
}

// testPlace checks that a backup location meets the contract of the Place interface.
func testPlace(t *testing.T, place Place) {
	t.Helper()
	ctx := t.Context()
	_, err := place.Read(ctx, "acme.live.1/manifest.json")
	require.ErrorIs(t, err, fs.ErrNotExist)
	free, err := place.Claim(ctx, "acme.live.2")
	require.NoError(t, err)
	require.True(t, free)
	large := bytes.Repeat([]byte("rows"), 17<<18) // above the library's multipart threshold
	for name, data := range map[string][]byte{
		"acme.live.1/manifest.json": []byte("{}"), "acme.live.1/part-000001.zst": large, "acme.live.2/part-000001.zst": nil, "acme.live.10/x": []byte("x"),
	} {
		require.NoError(t, place.Write(ctx, name, data))
		read, err := place.Read(ctx, name)
		require.NoError(t, err)
		require.True(t, bytes.Equal(data, read), name)
	}
	free, err = place.Claim(ctx, "acme.live.2")
	require.NoError(t, err)
	require.False(t, free, "another backup has claimed the folder")
	folders, err := place.Folders(ctx)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"acme.live.1", "acme.live.2", "acme.live.10"}, folders)
	written, err := place.Written(ctx, "acme.live.2")
	require.NoError(t, err)
	require.WithinDuration(t, time.Now(), written, time.Minute)
	require.NoError(t, place.Remove(ctx, "acme.live.1"))
	require.NoError(t, place.Remove(ctx, "acme.live.1"), "removing a missing folder succeeds")
	_, err = place.Read(ctx, "acme.live.1/part-000001.zst")
	require.ErrorIs(t, err, fs.ErrNotExist)
	folders, err = place.Folders(ctx)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"acme.live.2", "acme.live.10"}, folders)
}

// archivedName is the name of the files that the fake servers have archived.
const archivedName = "archived.zst"

// testArchive checks that archived files are recognized, both in a list and when they are read.
func testArchive(t *testing.T, b *bucket) {
	t.Helper()
	require.NoError(t, b.Write(t.Context(), "acme.live.1/"+archivedName, []byte("x")))
	require.NoError(t, b.Write(t.Context(), "acme.live.2/part-000001.zst", []byte("x")))
	archived, err := b.scan(t.Context())
	require.NoError(t, err)
	require.Equal(t, map[string]bool{"acme.live.1": true, "acme.live.2": false}, archived)
	_, err = b.Read(t.Context(), "acme.live.1/"+archivedName)
	require.ErrorIs(t, err, ErrArchived)
}

func TestIntegrationS3ReportsArchivedFiles(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	testArchive(t, openStore(t, func(w http.ResponseWriter, r *http.Request) bool {
		if q := r.URL.Query(); q.Has("list-type") && !q.Has("delimiter") {
			const object = "<Contents><Key>backups/%s</Key><LastModified>2026-01-01T00:00:00Z</LastModified><StorageClass>%s</StorageClass></Contents>"
			fmt.Fprintf(w, "<ListBucketResult>"+object+object+"</ListBucketResult>", "acme.live.1/"+archivedName, "DEEP_ARCHIVE", "acme.live.2/part-000001.zst", "GLACIER_IR")
			return true
		}
		return r.Method == http.MethodGet && filepath.Base(r.URL.Path) == archivedName && refuse(w, http.StatusForbidden, "InvalidObjectState")
	}))
}

func TestListingSkipsTheFilesOfUnrelatedFolders(t *testing.T) {
	t.Parallel()
	backups := []string{"_cluster.1", "acme.1", "acme.live.1", "beta.1"}
	require.Equal(t, []string{""}, coveringPrefixes(backups, nil))
	require.Equal(t, []string{"_", "acme.", "b"}, coveringPrefixes(backups, []string{"photos", "acme"}))
}

func TestLocalDirectoryWorksAsABackupLocation(t *testing.T) {
	t.Parallel()
	testPlace(t, Dir(t.TempDir()))
}

func TestIntegrationS3WorksAsABackupLocation(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	testPlace(t, openStore(t, nil))
}

// Transient object store errors are retried. The message of a permanent error suggests a fix.
func TestIntegrationObjectStoreErrors(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	cut := func(w http.ResponseWriter, _ *http.Request) bool {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			_ = conn.Close()
		}
		return true
	}
	half := func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet {
			return cut(w, r)
		}
		w.Header().Set("Content-Length", "4")
		_, _ = io.WriteString(w, "ro")
		return true
	}
	answers := func(status int, code string) func(http.ResponseWriter, *http.Request) bool {
		return func(w http.ResponseWriter, _ *http.Request) bool { return refuse(w, status, code) }
	}
	const forever = 1 << 30
	for name, tt := range map[string]struct {
		first func(http.ResponseWriter, *http.Request) bool
		times int32
		want  string
	}{
		"slow down":              {first: answers(http.StatusServiceUnavailable, "SlowDown"), times: 1},
		"errors":                 {first: answers(http.StatusInternalServerError, "InternalError"), times: 5},
		"cut connections":        {first: cut, times: 5},
		"half an answer":         {first: half, times: 5},
		"errors without end":     {first: answers(http.StatusInternalServerError, "InternalError"), times: forever, want: "InternalError said the store: check that the storage service is available"},
		"not allowed":            {first: answers(http.StatusForbidden, "AccessDenied"), times: forever, want: "need permission to list, read, write and delete objects in ships"},
		"a wrong key":            {first: answers(http.StatusForbidden, "SignatureDoesNotMatch"), times: forever, want: "set AWS_ACCESS_KEY_ID"},
		"a clock that is behind": {first: answers(http.StatusForbidden, "RequestTimeTooSkewed"), times: forever, want: "correct this machine's clock"},
		"another region":         {first: answers(http.StatusMovedPermanently, "PermanentRedirect"), times: forever, want: "?region=REGION"},
		"no bucket":              {first: answers(http.StatusNotFound, "NoSuchBucket"), times: forever, want: "create the bucket ships first"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var met atomic.Int32
			b := openStore(t, func(w http.ResponseWriter, r *http.Request) bool { return met.Add(1) <= tt.times && tt.first(w, r) })
			b.reached.Store(true)
			check := func(err error, path string) {
				if tt.want == "" {
					require.NoError(t, err)
					return
				}
				_, ok := errors.AsType[*StoreError](err)
				require.True(t, ok, "%v", err)
				require.ErrorContains(t, err, tt.want)
				require.ErrorContains(t, err, "s3://ships/backups"+path)
			}
			check(b.Write(t.Context(), "f/part", []byte("rows")), "/f/part")
			met.Store(0)
			_, err := b.Read(t.Context(), "f/part")
			check(err, "/f/part")
			met.Store(0)
			_, err = b.Folders(t.Context())
			check(err, "")
		})
	}
}

// Requests to an unresponsive store time out, and a canceled backup leaves no partial file.
func TestIntegrationUnresponsiveObjectStore(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	// Each case has its own store, because an abandoned request can reach the handler late.
	open := func(unanswered int32) (*bucket, <-chan bool) {
		var requests atomic.Int32
		asked := make(chan bool, unanswered)
		return openStore(t, func(_ http.ResponseWriter, r *http.Request) bool {
			if requests.Add(1) > unanswered {
				return false
			}
			asked <- true
			_, _ = io.Copy(io.Discard, r.Body) // otherwise the server does not notice the disconnect
			<-r.Context().Done()
			return true
		}), asked
	}
	b, _ := open(2)
	b.quiet, b.tries = 50*time.Millisecond, 16 // on a busy machine, more than two attempts time out
	require.NoError(t, b.Write(t.Context(), "f/part", nil))

	b, _ = open(10)
	b.quiet, b.tries = 50*time.Millisecond, 2
	_, err := b.Read(t.Context(), "f/part")
	require.ErrorIs(t, err, errTimeout)

	b, asked := open(1)
	b.quiet = time.Hour
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-asked
		cancel()
	}()
	require.ErrorIs(t, b.Write(ctx, "f/other", []byte("rows")), context.Canceled)
	_, err = b.Read(t.Context(), "f/other")
	require.ErrorIs(t, err, fs.ErrNotExist)
}

// Listing the backups in a bucket reads every page of the results.
func TestIntegrationListingManyBackupsFollowsPagination(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	pages := 0
	b := openStore(t, func(_ http.ResponseWriter, r *http.Request) bool {
		if q := r.URL.Query(); q.Has("list-type") { // a store may return a short page
			q.Set("max-keys", "7")
			r.URL.RawQuery = q.Encode()
			pages++
		}
		return false
	})
	for i := range 50 {
		w, err := Create(t.Context(), b, Keys{}, "acme", "live", time.Unix(int64(i), 0))
		require.NoError(t, err)
		_, err = w.Finish(t.Context(), End{Revision: uint64(i), Time: time.Unix(int64(i), 0)})
		require.NoError(t, err)
	}
	pages = 0
	list, err := List(t.Context(), b)
	require.NoError(t, err)
	require.Len(t, list, 50)
	for i, found := range list {
		require.NoError(t, found.Err)
		require.EqualValues(t, i, found.Revision)
	}
	require.Equal(t, 8+15, pages, "50 folders, and then their 100 files")
}

// Checking backups for damage takes one list request per namespace, and reads no files.
func TestIntegrationCheckingBackupsForDamageNeedsOnlyAListRequest(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	ctx, lists, reads := t.Context(), 0, 0
	b := openStore(t, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Has("list-type") {
			lists++
		} else if r.Method == http.MethodGet {
			reads++
		}
		return false
	})
	var last *Found
	for i := range 5 {
		w, err := Create(ctx, b, Keys{}, "acme", "live", time.Unix(int64(i), 0))
		require.NoError(t, err)
		require.NoError(t, w.Add(ctx, []byte("\x04rows"), nil))
		end := End{Revision: uint64(i)}
		if last != nil {
			end.Base, end.Since = last.Folder, last.Revision
		}
		m, err := w.Finish(ctx, end)
		require.NoError(t, err)
		last = &Found{Folder: w.Folder(), Manifest: m}
	}
	last = Latest(ctx, b, []Found{*last}, "acme", "live")
	lists, reads = 0, 0
	require.NoError(t, intact(ctx, b, last))
	require.Equal(t, 1, lists)
	require.Zero(t, reads)
	first := last.chain[0].Folder + "/history-000001.zst"
	require.NoError(t, b.Write(ctx, first, []byte("ro")))
	require.ErrorContains(t, intact(ctx, b, last), first+" has 2 bytes")
	require.NoError(t, b.removeObject(ctx, b.object(first)))
	require.ErrorContains(t, intact(ctx, b, last), first+" is missing")
}
