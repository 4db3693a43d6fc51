package backup

import (
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
)

// reclassified is when a lifecycle rule changes the storage class of the objects in GCS.
const reclassified = "2100-01-01T00:00:00Z"

// shelf holds the objects of the fake servers, by name.
type shelf struct {
	sync.Mutex
	files map[string][]byte
}

// list returns a page of at most two names and folders, and the next page token.
func (s *shelf) list(prefix, delimiter, from string) (files, folders []string, next string) {
	for name := range s.files {
		rest, ok := strings.CutPrefix(name, prefix)
		if folder, _, deeper := strings.Cut(rest, "/"); ok && delimiter != "" && deeper {
			folders = append(folders, prefix+folder+"/")
		} else if ok {
			files = append(files, name)
		}
	}
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(files, folders))))
	all = slices.DeleteFunc(all, func(name string) bool { return name < from })
	if len(all) > 2 {
		all, next = all[:2], all[2]
	}
	for _, list := range []*[]string{&files, &folders} {
		slices.Sort(*list)
		*list = slices.DeleteFunc(slices.Compact(*list), func(name string) bool { return !slices.Contains(all, name) })
	}
	return files, folders, next
}

// take serves reads and deletes, which are the same for GCS and Azure.
func (s *shelf) take(w http.ResponseWriter, r *http.Request, name, missing string) {
	data, ok := s.files[name]
	switch {
	case !ok:
		w.Header().Set("X-Ms-Error-Code", "BlobNotFound")
		http.Error(w, missing, http.StatusNotFound)
	case r.Method == http.MethodGet && path.Base(name) == archivedName:
		w.Header().Set("X-Ms-Error-Code", "BlobArchived")
		w.WriteHeader(http.StatusConflict)
	case r.Method == http.MethodDelete:
		delete(s.files, name)
		w.WriteHeader(http.StatusAccepted)
	default:
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.Header().Set("Content-Length", fmt.Sprint(len(data)))
		_, _ = w.Write(data)
	}
}

// serveGCS implements the part of the Google Cloud Storage JSON API that backups use.
func (s *shelf) serveGCS(w http.ResponseWriter, r *http.Request) {
	s.Lock()
	defer s.Unlock()
	w.Header().Set("Content-Type", "application/json")
	const objects = "/storage/v1/b/ships/o"
	q := r.URL.Query()
	switch name := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, objects), "/"); {
	case r.Method == http.MethodPost && r.URL.Path == "/upload"+objects:
		_, params, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
		parts := multipart.NewReader(r.Body, params["boundary"])
		var object struct{ Name string }
		if part, err := parts.NextPart(); err != nil || json.NewDecoder(part).Decode(&object) != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		if part, err := parts.NextPart(); err == nil {
			s.files[object.Name], _ = io.ReadAll(part)
		}
		_, _ = io.WriteString(w, "{}")
	case !strings.HasPrefix(r.URL.Path, objects):
		http.Error(w, `{"error": {"code": 404, "message": "The specified bucket does not exist."}}`, http.StatusNotFound)
	case name == "":
		files, folders, next := s.list(q.Get("prefix"), q.Get("delimiter"), q.Get("pageToken"))
		items := make([]map[string]string, len(files))
		for i, file := range files {
			items[i] = map[string]string{"name": file, "timeCreated": time.Now().Format(time.RFC3339), "updated": reclassified}
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"items": items, "prefixes": folders, "nextPageToken": next})
	default:
		s.take(w, r, name, `{"error": {"code": 404, "message": "No such object: ships/`+name+`"}}`)
	}
}

// serveAzure implements the part of the Azure Blob Storage API that backups use.
func (s *shelf) serveAzure(w http.ResponseWriter, r *http.Request) {
	s.Lock()
	defer s.Unlock()
	name, ours := strings.CutPrefix(r.URL.Path, "/test/ships")
	name = strings.TrimPrefix(name, "/")
	q := r.URL.Query()
	switch {
	case !ours:
		w.Header().Set("X-Ms-Error-Code", "ContainerNotFound")
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodPut && q.Get("comp") == "blocklist": // commits the uploaded blocks
		var list struct{ Latest []string }
		_ = xml.NewDecoder(r.Body).Decode(&list)
		s.files[name] = nil
		for _, block := range list.Latest {
			s.files[name] = append(s.files[name], s.files["block "+block]...)
			delete(s.files, "block "+block)
		}
		w.WriteHeader(http.StatusCreated)
	case r.Method == http.MethodPut:
		if q.Get("comp") == "block" {
			name = "block " + q.Get("blockid")
		}
		s.files[name], _ = io.ReadAll(r.Body)
		w.WriteHeader(http.StatusCreated)
	case q.Get("comp") == "list":
		files, folders, next := s.list(q.Get("prefix"), q.Get("delimiter"), q.Get("marker"))
		w.Header().Set("Content-Type", "application/xml")
		_, _ = io.WriteString(w, "<EnumerationResults><Blobs>")
		for _, file := range files {
			fmt.Fprintf(w, "<Blob><Name>%s</Name><Properties><Last-Modified>%s</Last-Modified><Content-Length>1</Content-Length>"+
				"<AccessTier>%s</AccessTier></Properties></Blob>",
				file, time.Now().UTC().Format(http.TimeFormat), map[bool]string{true: "Archive", false: "Hot"}[path.Base(file) == archivedName])
		}
		for _, folder := range folders {
			fmt.Fprintf(w, "<BlobPrefix><Name>%s</Name></BlobPrefix>", folder)
		}
		fmt.Fprintf(w, "</Blobs><NextMarker>%s</NextMarker></EnumerationResults>", next)
	default:
		s.take(w, r, name, "")
	}
}

// GCS and Azure meet the contract of Place, the interface for backup locations, and report a missing bucket.
func TestIntegrationGCSAndAzureImplementThePlaceInterface(t *testing.T) {
	t.Parallel()
	integration.Test(t)
	for name, tt := range map[string]struct {
		serve   func(*shelf, http.ResponseWriter, *http.Request)
		options string
	}{
		"gs":     {serve: (*shelf).serveGCS, options: "?anonymous=true&endpoint=http://"},
		"azblob": {serve: (*shelf).serveAzure, options: "?protocol=http&localemu=true&domain="},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &shelf{files: make(map[string][]byte)}
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { tt.serve(s, w, r) }))
			t.Cleanup(server.Close)
			options := tt.options + server.Listener.Addr().String()
			testPlace(t, openBucket(t, name+"://ships"+options))
			testPlace(t, openBucket(t, name+"://ships/backups/daily"+options))
			if name == "azblob" {
				testArchive(t, openBucket(t, name+"://ships/old"+options))
			}
			_, err := openBucket(t, name+"://boats/backups"+options).Folders(t.Context())
			require.ErrorContains(t, err, "create the bucket boats first")
			_, err = openBucket(t, name+"://boats"+options).Read(t.Context(), "f/manifest.json")
			require.ErrorContains(t, err, "create the bucket boats first")
		})
	}
}
