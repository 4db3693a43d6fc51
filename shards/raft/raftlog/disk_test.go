package raftlog

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
)

// sectorBytes is the unit that a disk writes atomically.
const sectorBytes = 512

// memory is an in-memory directory that tracks what was synced.
type memory struct {
	mu sync.Mutex
	// names is a field that holds the current directory entries. The "history" field holds every state that those entries have had since
	// the last sync, starting with the synced state.
	names   map[string]*memoryFile
	history []map[string]*memoryFile
	syncs   int // the number of file syncs
	// before is a hook that is called with mu held before each change. If it returns an error, the change is not made.
	before func(what string) error
}

type memoryFile struct {
	dir             *memory
	present, synced []byte
	// dropped holds the offsets of the sectors whose sync has failed. As in the Linux page cache, those sectors stay readable but
	// count as clean, so later syncs skip them until they are written again.
	dropped map[int]bool
}

func newMemory() *memory {
	return &memory{names: map[string]*memoryFile{}, history: []map[string]*memoryFile{{}}}
}

func (m *memory) change(what string, do func()) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.before != nil {
		if err := m.before(what); err != nil {
			return err
		}
	}
	do()
	return nil
}

func (m *memory) setBefore(before func(what string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.before = before
}

// afterCrash returns a possible state of the disk after a power failure, in which a random subset of the unsynced sectors survives. If
// the "random" argument is nil, it returns the state after the process is killed. The caller must hold mu.
func (m *memory) afterCrash(random *rand.Rand) *memory {
	after := newMemory()
	copies := map[*memoryFile]*memoryFile{}
	copyOf := func(names map[string]*memoryFile) map[string]*memoryFile {
		copied := map[string]*memoryFile{}
		for _, name := range slices.Sorted(maps.Keys(names)) {
			f := names[name]
			if copies[f] == nil {
				copies[f] = &memoryFile{dir: after, present: bytes.Clone(f.present), synced: bytes.Clone(f.synced), dropped: maps.Clone(f.dropped)}
				copies[f].lose(random)
			}
			copied[name] = copies[f]
		}
		return copied
	}

	history := m.history
	if random != nil {
		history = history[random.IntN(len(history)):][:1]
	}
	after.history = nil
	for _, names := range history {
		after.history = append(after.history, copyOf(names))
	}
	after.names = maps.Clone(after.history[len(after.history)-1])
	return after
}

func (f *memoryFile) lose(random *rand.Rand) {
	if random == nil {
		return
	}
	// kept is the probability that a sector survives. The factor 1.2 makes all sectors survive in some runs.
	kept := random.Float64() * 1.2
	for at := 0; at < len(f.present); at += sectorBytes {
		if random.Float64() > kept || f.dropped[at] {
			clear(sector(f.present, at))
			copy(sector(f.present, at), sector(f.synced, at))
		}
	}
	if random.IntN(2) == 0 {
		f.present = f.present[:len(f.synced)]
	}
	f.synced, f.dropped = bytes.Clone(f.present), nil
}

// sector returns the sector at an offset, truncated at the end of the content.
func sector(content []byte, at int) []byte {
	return content[min(at, len(content)):min(at+sectorBytes, len(content))]
}

// powerLoss returns a copy of the directory that contains only the data that was synced.
func (m *memory) powerLoss() *memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	after := newMemory()
	for name, f := range m.history[0] {
		after.names[name] = &memoryFile{dir: after, present: bytes.Clone(f.synced), synced: bytes.Clone(f.synced)}
	}
	after.history[0] = maps.Clone(after.names)
	return after
}

func (m *memory) crash(random *rand.Rand) *memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.afterCrash(random)
}

func (m *memory) bytes() (sum int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, f := range m.names {
		sum += len(f.present)
	}
	return sum
}

func (m *memory) syncCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.syncs
}

func (*memory) Close() error { return nil }

func (*memory) path(name string) string { return name }

func (m *memory) list() ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.names)), nil
}

func (m *memory) segmentNames() []string {
	names, _ := m.list()
	return slices.DeleteFunc(names, func(name string) bool { return name == lengthName })
}

func (m *memory) open(name string) (f file, size int64, err error) {
	err = m.change("open", func() {
		if m.names[name] == nil {
			m.names[name] = &memoryFile{dir: m}
			m.history = append(m.history, maps.Clone(m.names))
		}
		f, size = m.names[name], int64(len(m.names[name].present))
	})
	return f, size, err
}

func (m *memory) rename(from, to string) error {
	var missing error
	err := m.change("rename", func() {
		f := m.names[from]
		if f == nil {
			missing = fs.ErrNotExist
			return
		}
		if delete(m.names, from); to != "" {
			m.names[to] = f
		}
		m.history = append(m.history, maps.Clone(m.names))
	})
	return errors.Join(err, missing)
}

func (m *memory) remove(name string) error { return m.rename(name, "") }

func (m *memory) sync() error {
	return m.change("sync names", func() { m.history = m.history[len(m.history)-1:] })
}

func (f *memoryFile) ReadAt(b []byte, offset int64) (int, error) {
	f.dir.mu.Lock()
	defer f.dir.mu.Unlock()
	n := copy(b, f.present[min(int(offset), len(f.present)):])
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

func (f *memoryFile) WriteAt(b []byte, offset int64) (int, error) {
	return len(b), f.dir.change("write", func() {
		f.present = append(f.present, make([]byte, max(0, int(offset)+len(b)-len(f.present)))...)
		copy(f.present[offset:], b)
		for at := int(offset) / sectorBytes * sectorBytes; at < int(offset)+len(b); at += sectorBytes {
			delete(f.dropped, at)
		}
	})
}

func (f *memoryFile) sync() error {
	err := f.dir.change("sync", func() {
		written := bytes.Clone(f.present)
		for at := range f.dropped {
			clear(sector(written, at))
			copy(sector(written, at), sector(f.synced, at))
		}
		f.synced = written
		f.dir.syncs++
	})
	if err != nil {
		f.dropUnsynced()
	}
	return err
}

func (f *memoryFile) dropUnsynced() {
	f.dir.mu.Lock()
	defer f.dir.mu.Unlock()
	if f.dropped == nil {
		f.dropped = map[int]bool{}
	}
	for at := 0; at < len(f.present); at += sectorBytes {
		if !bytes.Equal(sector(f.present, at), sector(f.synced, at)) {
			f.dropped[at] = true
		}
	}
}

func (*memoryFile) Close() error { return nil }
