package backup

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
)

// vault adds Object Lock to a local S3 server.
type vault struct {
	mu    sync.Mutex
	until map[string]string // the retain-until date of each object, by path
	// deaf, if set, makes the server accept object locks without storing them.
	deaf bool
}

func (v *vault) answer(w http.ResponseWriter, r *http.Request) (answered bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	const mode, date = "X-Amz-Object-Lock-Mode", "X-Amz-Object-Lock-Retain-Until-Date"
	switch q := r.URL.Query(); {
	case q.Has("object-lock"):
		_, _ = io.WriteString(w, "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>")
		return true
	case r.Method == http.MethodPut && !hasContentMD5(r):
		// MinIO requires the Content-MD5 header to change a retention, and for all writes to a bucket with a default retention.
		http.Error(w, "<Error><Code>MissingContentMD5</Code></Error>", http.StatusBadRequest)
		return true
	case q.Has("retention"):
		var lock struct{ Mode, RetainUntilDate string }
		if xml.NewDecoder(r.Body).Decode(&lock) != nil || lock.Mode != "COMPLIANCE" || lock.RetainUntilDate < v.until[r.URL.Path] {
			w.WriteHeader(http.StatusForbidden)
			return true
		}
		v.until[r.URL.Path] = lock.RetainUntilDate
		return true
	case r.Method == http.MethodPut && r.Header.Get(mode) == "COMPLIANCE" && !v.deaf:
		v.until[r.URL.Path] = r.Header.Get(date)
	case r.Method == http.MethodHead && v.until[r.URL.Path] != "":
		w.Header().Set(mode, "COMPLIANCE")
		w.Header().Set(date, v.until[r.URL.Path])
	}
	r.Header.Del(mode) // the wrapped server would store the lock headers, and never update them
	r.Header.Del(date)
	return false
}

func hasContentMD5(r *http.Request) bool {
	body, err := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	sum := md5.Sum(body)
	return err == nil && r.Header.Get("Content-Md5") == base64.StdEncoding.EncodeToString(sum[:])
}

// locksOf returns the distinct retain-until dates of a folder's files.
func (v *vault) locksOf(folder string) map[string]bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	locks := make(map[string]bool)
	for name, until := range v.until {
		if strings.Contains(name, "/"+folder+"/") {
			locks[until] = true
		}
	}
	return locks
}

// writeOne writes a one-row backup, with an optional base.
func writeOne(t *testing.T, place Place, now time.Time, base string, meanwhile func()) (folder string) {
	t.Helper()
	w, err := Create(t.Context(), place, Keys{}, "acme", "live", now)
	require.NoError(t, err)
	require.NoError(t, w.Add(t.Context(), []byte{1, 'h'}, []byte{1, 'r'}))
	require.NoError(t, w.flush(t.Context(), &w.history))
	meanwhile()
	end := End{Time: now, Revision: 5, State: []byte("state"), Source: "cluster/1", Base: base}
	if base != "" {
		end.Since = 5
	}
	_, err = w.Finish(t.Context(), end)
	require.NoError(t, err)
	return w.Folder()
}

// A base backup keeps its S3 Object Lock, and is not pruned, for as long as any incremental backup that depends on it is locked.
func TestIntegrationLockedBackups(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	const day = 24 * time.Hour
	v, now := &vault{until: make(map[string]string)}, time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	plain := openStore(t, v.answer)
	place, err := lockBucket(t.Context(), plain, 30*day, func() time.Time { return now })
	require.NoError(t, err)

	unlocked := writeOne(t, plain, now.Add(-2*day), "", func() {})
	alone := writeOne(t, place, now, "", func() {})
	require.Equal(t, map[string]bool{"2030-02-01T00:00:00Z": true}, v.locksOf(alone))
	first := writeOne(t, plain, now.Add(time.Hour), "", func() {})
	second := writeOne(t, place, now.Add(2*time.Hour), first, func() {})
	now = now.Add(5 * day)
	third := writeOne(t, place, now, second, func() { now = now.Add(day) })
	for _, folder := range []string{first, second, third} {
		require.Equal(t, map[string]bool{"2030-02-07T00:00:00Z": true}, v.locksOf(folder), folder)
	}
	require.Len(t, v.until, 4*4, "each file is locked")
	newest := writeOne(t, plain, now.Add(time.Hour), "", func() {})

	kept := func(at time.Time) map[string]string {
		plan, err := PlanPrune(t.Context(), struct{ Place }{plain}, Rules{Last: 1}, at) // wrapped, as in the CLI
		require.NoError(t, err)
		why := make(map[string]string)
		for _, b := range plan {
			why[b.Folder] = strings.Join(b.Keep, ", ")
		}
		return why
	}
	const longer = "locked until 2030-02-07T00:00:00Z"
	want := map[string]string{unlocked: "", alone: "locked until 2030-02-01T00:00:00Z", first: longer, second: longer, third: longer, newest: "last"}
	require.Equal(t, want, kept(now.Add(time.Hour)))
	want[alone] = ""
	require.Equal(t, want, kept(now.Add(27*day)))

	require.NoError(t, place.Remove(t.Context(), third))
	_, err = Open(t.Context(), plain, third)
	require.NoError(t, err, "Remove leaves a locked backup readable")
}

func TestIntegrationLocationsWithoutObjectLockAreRejected(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	without := startStore(t, func(w http.ResponseWriter, _ *http.Request) bool {
		http.Error(w, "<Error><Code>ObjectLockConfigurationNotFoundError</Code></Error>", http.StatusNotFound)
		return true
	})
	for address, want := range map[string]string{
		t.TempDir():                      "is a directory",
		"gs://ships?endpoint=" + without: "gs:// cannot be locked",
		"s3://ships?endpoint=" + without: "bucket ships does not have Object Lock",
	} {
		at, err := ParseAddress(address)
		require.NoError(t, err)
		_, err = OpenLockedPlace(t.Context(), at, time.Hour)
		require.ErrorContains(t, err, want)
	}
	place, err := lockBucket(t.Context(), openStore(t, (&vault{deaf: true}).answer), time.Hour, time.Now)
	require.NoError(t, err)
	require.ErrorContains(t, place.Write(t.Context(), "folder/part", []byte("rows")), "cannot confirm the lock")
}

// With the as_of parameter, a versioned bucket is read as it was at the given time, even if a backup was later deleted or overwritten.
func TestIntegrationAsOfParameterSelectsOldObjectVersions(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	clock := gofakes3.FixedTimeSource(time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC))
	objects := s3mem.New(s3mem.WithTimeSource(clock))
	require.NoError(t, objects.CreateBucket("ships"))
	require.NoError(t, objects.SetVersioningConfiguration("ships", gofakes3.VersioningConfiguration{Status: gofakes3.VersioningEnabled}))
	server := httptest.NewServer(gofakes3.New(objects).Server())
	t.Cleanup(server.Close)
	address := "s3://ships/backups?endpoint=" + server.URL
	place := openBucket(t, address)
	folder := writeOne(t, place, clock.Now(), "", func() {})

	clock.Advance(time.Hour)
	require.NoError(t, place.Remove(t.Context(), folder))
	require.NoError(t, place.Write(t.Context(), folder+"/part-000001.zst", []byte("something else")))
	writeOne(t, place, clock.Now(), "", func() {})
	_, err := Open(t.Context(), place, folder)
	require.ErrorIs(t, err, ErrUnfinished)

	before := openBucket(t, address+"&as_of=2030-01-01T12:30:00Z")
	list, err := List(t.Context(), before)
	require.NoError(t, err)
	require.Len(t, list, 1)
	require.NoError(t, list[0].Err)
	require.NoError(t, (&Copier{Place: before}).Verify(t.Context(), &list[0]))
	require.ErrorContains(t, before.Remove(t.Context(), folder), "read-only")
	_, err = Open(t.Context(), openBucket(t, address+"&as_of=2030-01-01T13:30:00Z"), folder)
	require.ErrorIs(t, err, ErrUnfinished)
}

// Each page of versions has its own timeout, and the versions of one name can be on several pages.
func TestIntegrationAsOfListsOnePageAtATime(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	entries := []struct{ kind, name, hour string }{
		{"DeleteMarker", "a/kept", "13"},
		{"Version", "a/kept", "11"},
		{"Version", "a/kept", "10"},
		{"DeleteMarker", "b/deleted", "11"},
		{"Version", "b/deleted", "10"},
		{"Version", "c/late", "13"},
	}
	var requests atomic.Int32
	b := openBucket(t, "s3://ships?as_of=2030-01-01T12:00:00Z&endpoint="+startStore(t, func(w http.ResponseWriter, r *http.Request) bool {
		requests.Add(1)
		i, _ := strconv.Atoi(r.URL.Query().Get("version-id-marker")) // 0 on the first page
		fmt.Fprintf(w, "<ListVersionsResult><IsTruncated>%t</IsTruncated><NextKeyMarker>%s</NextKeyMarker><NextVersionIdMarker>%d</NextVersionIdMarker>"+
			"<%s><Key>%[2]s</Key><LastModified>2030-01-01T%[5]s:00:00Z</LastModified></%[4]s></ListVersionsResult>",
			i+1 < len(entries), entries[i].name, i+1, entries[i].kind, entries[i].hour)
		return true
	}))
	_, err := b.objects.List(t.Context(), "", false, nil)
	require.NoError(t, err)
	require.EqualValues(t, 1, requests.Load())
	files, err := b.files(t.Context(), "")
	require.NoError(t, err)
	require.Len(t, files, 1)
	require.Equal(t, "a/kept 11", files[0].Name+files[0].Written.UTC().Format(" 15"))
}
