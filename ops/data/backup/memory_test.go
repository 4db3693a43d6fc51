package backup_test

import (
	"context"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/ops/data/backup"
	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// memoryObjects is object storage whose write times follow a fake clock, in whole seconds as on S3. Like MinIO with versioning,
// it keeps listing the folders whose files were deleted.
type memoryObjects struct {
	buckets.NoLocks

	mu      sync.Mutex
	files   map[string]memoryObject
	folders map[string]bool
	// changed holds the folders in which a file was overwritten or removed.
	changed map[string]bool
}

type memoryObject struct {
	data     []byte
	written  time.Time
	archived bool
}

func newMemoryObjects() *memoryObjects {
	return &memoryObjects{files: make(map[string]memoryObject), folders: make(map[string]bool), changed: make(map[string]bool)}
}

func newMemoryPlace() backup.Place { return backup.BucketOn(newMemoryObjects()) }

func (m *memoryObjects) Write(_ context.Context, name string, data []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.files[name]; ok {
		m.changed[path.Dir(name)] = true
	}
	m.files[name], m.folders[path.Dir(name)+"/"] = memoryObject{data: slices.Clone(data), written: time.Now().Truncate(time.Second)}, true
	return nil
}

func (m *memoryObjects) Read(_ context.Context, name string, _ func(int)) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if file, ok := m.files[name]; file.archived {
		return nil, &buckets.Failure{Status: http.StatusForbidden, Code: "InvalidObjectState"}
	} else if ok {
		return file.data, nil
	}
	return nil, &buckets.Failure{Status: http.StatusNotFound}
}

func (m *memoryObjects) Remove(_ context.Context, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.files, name)
	m.changed[path.Dir(name)] = true
	return nil
}

func (m *memoryObjects) List(_ context.Context, prefix string, folders bool, _ []byte) (page buckets.Page, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if folders {
		return buckets.Page{Folders: slices.Sorted(maps.Keys(m.folders))}, nil
	}
	for name, file := range m.files {
		if strings.HasPrefix(name, prefix) {
			page.Files = append(page.Files, buckets.File{Name: name, Written: file.written, Bytes: int64(len(file.data)), Archived: file.archived})
		}
	}
	return page, nil
}

// archive moves the files that are older than age to an offline storage class, as a lifecycle rule does. S3 skips small files
// by default, which includes most manifests.
func (m *memoryObjects) archive(age time.Duration, manifests bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, file := range m.files {
		if time.Since(file.written) > age && (manifests || path.Base(name) != "manifest.json") {
			file.archived = true
			m.files[name] = file
		}
	}
}

// takeChanged returns the folders that have changed since the last call.
func (m *memoryObjects) takeChanged() map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	changed := m.changed
	m.changed = make(map[string]bool)
	return changed
}
