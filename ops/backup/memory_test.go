package backup_test

import (
	"context"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/ops/backup"
	"github.com/flotillakv/flotilla/ops/buckets"
)

// memoryObjects is object storage whose write times follow a fake clock, in whole seconds as on S3.
type memoryObjects struct {
	mu    sync.Mutex
	files map[string]memoryObject
	// changed holds the folders in which a file was overwritten or removed.
	changed map[string]bool
}

type memoryObject struct {
	data    []byte
	written time.Time
}

func newMemoryObjects() *memoryObjects {
	return &memoryObjects{files: make(map[string]memoryObject), changed: make(map[string]bool)}
}

func newMemoryPlace() backup.Place { return backup.BucketOn(newMemoryObjects()) }

func (m *memoryObjects) Write(_ context.Context, name string, data []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.files[name]; ok {
		m.changed[path.Dir(name)] = true
	}
	m.files[name] = memoryObject{slices.Clone(data), time.Now().Truncate(time.Second)}
	return nil
}

func (m *memoryObjects) Read(_ context.Context, name string, _ func(int)) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if file, ok := m.files[name]; ok {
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
	for name, file := range m.files {
		if folders {
			page.Folders = append(page.Folders, path.Dir(name)+"/")
		} else if strings.HasPrefix(name, prefix) {
			page.Files = append(page.Files, buckets.File{Name: name, Written: file.written, Bytes: int64(len(file.data))})
		}
	}
	slices.Sort(page.Folders)
	page.Folders = slices.Compact(page.Folders)
	return page, nil
}

// takeChanged returns the folders that have changed since the last call.
func (m *memoryObjects) takeChanged() map[string]bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	changed := m.changed
	m.changed = make(map[string]bool)
	return changed
}
