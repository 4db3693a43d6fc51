// Package bundle collects diagnostics into an archive for `flotilla debug bundle`. Collection is best effort,
// and the summary lists any failures. collect.go queries the nodes, directory.go lists a data directory, and
// summary.go reports likely problems. The server side is ops/node/inspect.go.
package bundle

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/ops/node/redact"
)

// bytesMax bounds the files of a bundle, before they are compressed.
const bytesMax = 256 << 20

// A Bundle is files, and what was noticed while they were collected. Safe for concurrent use.
type Bundle struct {
	made time.Time

	mu    sync.Mutex
	files map[string][]byte
	bytes int
	// wrong is what looks wrong with the cluster, and missing what could not be collected.
	wrong, missing []string
	// partial is set if a node that could be asked has not responded.
	partial atomic.Bool
}

// New makes an empty one.
func New() *Bundle { return &Bundle{made: time.Now(), files: make(map[string][]byte)} }

// add adds a file, unless the bundle is full.
func (b *Bundle) add(name string, content []byte) {
	if !strings.HasSuffix(name, ".pprof") {
		content = []byte(redact.Text(string(content)))
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.bytes+len(content) > bytesMax {
		b.missing = append(b.missing, fmt.Sprintf("%s: the bundle is limited to %d MiB", name, bytesMax>>20))
		return
	}
	b.files[name], b.bytes = content, b.bytes+len(content)
}

func (b *Bundle) addJSON(name string, value any) {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		b.Lacks("%s: %v", name, err)
		return
	}
	b.add(name, append(text, '\n'))
}

// finds notes something that looks wrong.
func (b *Bundle) finds(format string, parts ...any) { b.note(&b.wrong, format, parts...) }

// Lacks notes something that could not be collected.
func (b *Bundle) Lacks(format string, parts ...any) { b.note(&b.missing, format, parts...) }

func (b *Bundle) note(list *[]string, format string, parts ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	*list = append(*list, redact.Text(fmt.Sprintf(format, parts...)))
}

// Notes are what looks wrong, and what could not be collected.
func (b *Bundle) Notes() (wrong, missing []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Compact(slices.Sorted(slices.Values(b.wrong))), slices.Compact(slices.Sorted(slices.Values(b.missing)))
}

// Partial reports whether a node did not respond. Data that the caller has no access to does not count.
func (b *Bundle) Partial() bool { return b.partial.Load() }

// Empty reports whether the bundle has only notes. All additions must be finished.
func (b *Bundle) Empty() bool { return len(b.files) == 0 }

// Write writes a compressed tar archive of one directory, summary first. All additions must be finished.
func (b *Bundle) Write(to io.Writer) error {
	compressed := gzip.NewWriter(to)
	archive := tar.NewWriter(compressed)
	write := func(name string, content []byte) error {
		err := archive.WriteHeader(&tar.Header{Name: b.Name() + "/" + name, Size: int64(len(content)), Mode: 0o600, ModTime: b.made})
		if err == nil {
			_, err = archive.Write(content)
		}
		return err
	}
	err := write("README.txt", []byte(b.summary()))
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		if err == nil {
			err = write(name, b.files[name])
		}
	}
	if err != nil {
		return err
	}
	return errors.Join(archive.Close(), compressed.Close())
}

// Name is that of the archive's directory.
func (b *Bundle) Name() string { return "flotilla-bundle-" + b.made.UTC().Format("20060102-150405") }

var notOfNames = regexp.MustCompile(`[^\w.-]|^\.|^$`)

// fileName converts a name from a node to a path element.
func fileName(told string) string { return notOfNames.ReplaceAllString(told, "_") }
