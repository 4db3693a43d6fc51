package store

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// pageCache simulates a disk on which one sync fails, with the same effects as on Linux. The data of the failed sync stays readable, but
// is not on the disk. A later sync does not write it either, unless the program writes the data again.
type pageCache struct {
	t   *testing.T
	mem *vfs.MemFS

	mu        sync.Mutex
	countdown int    // number of syncs until the one that fails
	failed    string // path of the file whose sync failed
	// holes maps a file to the byte range that the failed sync did not write. After a reboot, that range contains zeros.
	holes map[string][2]int
	// unwritten holds new directory entries that never reached the disk. unremoved holds deleted files that are still on disk.
	unwritten map[string]bool
	unremoved image
}

func newPageCache(t *testing.T, failing int) *pageCache {
	t.Helper()
	return &pageCache{t: t, mem: vfs.NewCrashableMem(), countdown: failing, holes: map[string][2]int{}, unwritten: map[string]bool{}, unremoved: image{}}
}

func (c *pageCache) sync(name string, file vfs.File) error {
	if c.countdown--; c.countdown != 0 {
		return file.Sync()
	}
	c.failed = name
	disk := c.mem.CrashClone(vfs.CrashCloneCfg{})
	cached, durable := c.imageOf(c.mem), c.imageOf(disk)
	if data, isFile := cached[name]; isFile {
		c.holes[name] = [2]int{len(durable[name]), len(data)}
		return errInjected
	}
	entries, err := c.mem.List(strings.TrimPrefix(name, ".")) // MemFS calls its root ""
	require.NoError(c.t, err)
	for _, entry := range entries {
		if _, err := disk.Stat(path.Join(name, entry)); err != nil {
			c.unwritten[path.Join(name, entry)] = true
		}
	}
	for file, data := range durable {
		if _, exists := cached[file]; !exists && path.Dir(file) == name {
			c.unremoved[file] = data
		}
	}
	return errInjected
}

func (c *pageCache) imageOf(files vfs.FS) image {
	if _, err := files.Stat("data"); err != nil {
		return image{}
	}
	return contents(c.t, files, "data")
}

// reboot returns a file system with only the data that has really reached the simulated disk.
func (c *pageCache) reboot() *vfs.MemFS {
	c.mu.Lock()
	defer c.mu.Unlock()
	disk := c.imageOf(c.mem.CrashClone(vfs.CrashCloneCfg{}))
	for name, hole := range c.holes {
		if data, ok := disk[name]; ok && len(data) >= hole[1] {
			disk[name] = data[:hole[0]] + strings.Repeat("\x00", hole[1]-hole[0]) + data[hole[1]:]
		}
	}
	for lost := range c.unwritten {
		maps.DeleteFunc(disk, func(name, _ string) bool { return name == lost || strings.HasPrefix(name, lost+"/") })
	}
	maps.Copy(disk, c.unremoved)
	return disk.files(c.t)
}

// process is the file system as one simulated process sees it. Its writes block once the process has exited.
type process struct {
	vfs.FS
	cache  *pageCache
	exited bool
}

func (c *pageCache) start() *process { return &process{FS: c.mem, cache: c} }

func (p *process) exit() { _ = p.do(func() error { p.exited = true; return nil }) }

func (p *process) do(write func() error) error {
	p.cache.mu.Lock()
	if p.exited {
		p.cache.mu.Unlock()
		select {}
	}
	defer p.cache.mu.Unlock()
	return write()
}

// link updates the simulated disk after the directory entry with the given name was created, replaced or removed. For a link or rename,
// the "from" argument is the source path, and the entry inherits that file's lost byte range. Otherwise, "from" is empty.
func (p *process) link(from, name string) {
	delete(p.cache.unwritten, name)
	delete(p.cache.unremoved, name)
	p.cache.holes[name] = p.cache.holes[from]
}

func (p *process) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func (p *process) Create(name string, category vfs.DiskWriteCategory) (file vfs.File, err error) {
	err = p.do(func() error { p.link("", name); file, err = p.FS.Create(name, category); return err })
	return &processFile{file, p, name}, err
}

func (p *process) OpenDir(name string) (vfs.File, error) {
	file, err := p.FS.OpenDir(name)
	return &processFile{file, p, name}, err
}

func (p *process) Rename(from, to string) error {
	return p.do(func() error { p.link(from, to); return p.FS.Rename(from, to) })
}

func (p *process) Link(from, to string) error {
	return p.do(func() error { p.link(from, to); return p.FS.Link(from, to) })
}

func (p *process) Remove(name string) error {
	return p.do(func() error { p.link("", name); return p.FS.Remove(name) })
}

func (p *process) RemoveAll(name string) error {
	return p.do(func() error { p.link("", name); return p.FS.RemoveAll(name) })
}

type processFile struct {
	vfs.File
	process *process
	name    string
}

func (f *processFile) Write(b []byte) (n int, err error) {
	err = f.process.do(func() error { n, err = f.File.Write(b); return err })
	return n, err
}

func (f *processFile) Sync() error {
	return f.process.do(func() error { return f.process.cache.sync(f.name, f.File) })
}

func (f *processFile) SyncData() error { return f.Sync() }

// This test runs once for each sync that a store makes in its lifetime, and makes that sync fail. The simulated process exits at the
// first error and restarts, with the unsynced data still in the page cache. All data that the restarted store can read after a flush must
// then survive a reboot.
func TestFailedSyncIsNeverTrusted(t *testing.T) {
	t.Parallel()
	from := openStore(t, testConfig(vfs.NewMem()))
	fill(t, from.Shard(2), 10, "restored")
	stream := streamOf(t, from.Shard(2))

	// live is a function that simulates one run of the process, from opening the store to closing it. At the first error, it returns
	// without closing the store, because Pebble may still hold its locks and Close could block.
	live := func(t *testing.T, p *process, life int) error {
		t.Helper()
		defer p.exit()
		ended := make(chan error, 2)
		cfg := smallConfig(p)
		cfg.OnFatal = func(err error) { ended <- err }
		s, err := Open(cfg)
		if err != nil {
			return err
		}
		flush := func(index int) func() error {
			return func() error { commitNumbered(t, s.Shard(1), index); return s.Flush(t.Context()) }
		}
		for _, step := range []func() error{
			s.KeepValuesApart, flush(2*life + 1), flush(2*life + 2),
			func() error { return s.db.Compact(t.Context(), shardBound(0), shardBound(3), false) },
			func() error { return s.Shard(2).Restore(bytes.NewReader(stream), nil) },
			s.Close,
		} {
			go func() { ended <- step() }()
			if err := <-ended; err != nil {
				return err
			}
		}
		return nil
	}

	for failing := 1; ; failing++ {
		cache := newPageCache(t, failing)
		err := live(t, cache.start(), 0)
		if err == nil {
			err = live(t, cache.start(), 1)
		}
		if cache.failed == "" {
			require.NoError(t, err)
			require.Greater(t, failing, 30)
			return
		}
		if _, fatal := errors.AsType[*FatalError](err); err != nil && !fatal {
			require.ErrorIs(t, err, errInjected)
		}

		s := openStore(t, smallConfig(cache.start()))
		require.NoError(t, s.Flush(t.Context()))
		applied, restored, format := appliedIn(t, s.Shard(1)), hashOf(t, s.Shard(2)), s.db.FormatMajorVersion()
		require.NoError(t, s.Close())
		require.NoError(t, fsync.DirWith(cache.mem.OpenDir, "data/db")) // make the deletions of files durable too

		s, err = Open(smallConfig(cache.reboot()))
		require.NoError(t, err, "sync %d, of %s", failing, cache.failed)
		require.Equal(t, applied, appliedIn(t, s.Shard(1)), "sync %d, of %s", failing, cache.failed)
		require.Equal(t, restored, hashOf(t, s.Shard(2)), "sync %d, of %s", failing, cache.failed)
		require.Equal(t, format, s.db.FormatMajorVersion(), "sync %d, of %s", failing, cache.failed)
		require.NoError(t, s.Close())
	}
}
