package store

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// ScrubBytes returns about how many bytes Scrub would read.
func (s *Store) ScrubBytes() (total int64) {
	files, _ := s.liveFiles() // the error is ignored, because a closed store has no files to scrub
	for _, size := range files {
		total += int64(size)
	}
	return total
}

// Scrub verifies the checksums of the MANIFEST and of all data files that exist when it starts. It records and returns the
// first damage that it finds. It calls the given function with the size of each block, so that the caller can limit the rate,
// and stops if that function returns an error. Scrub bypasses the block cache, and on Linux it also bypasses the page cache
// for data files. Close does not wait for a running Scrub.
func (s *Store) Scrub(ctx context.Context, pace func(bytes int) error) error {
	if damage := s.Damage(); damage != nil {
		return damage
	}

	files, err := s.liveFiles()
	if err != nil {
		return err
	}
	if err := s.scrubManifest(); err != nil {
		s.NoteDamage(err)
		return err
	}

	for name := range files { // in random order, so that a node that restarts often still covers them all
		found := s.scrubFile(ctx, uncachedFiles{s.cfg.FS}, name, files[name], pace)
		if found != nil {
			live, err := s.liveFiles()
			if err != nil {
				return err
			}
			// Ignore the error if the file is no longer in use, because a compaction has replaced it in the meantime.
			if _, needed := live[name]; needed {
				s.NoteDamage(found)
				return found
			}
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// liveFiles returns the sizes of the tables and blob files in use, by name.
func (s *Store) liveFiles() (map[string]uint64, error) {
	if err := s.acquire(); err != nil {
		return nil, err
	}
	defer s.release()
	return dataFiles(s.db)
}

// dataFiles returns the sizes of a database's tables and blob files, by name.
func dataFiles(db *pebble.DB) (map[string]uint64, error) {
	for {
		version := db.DebugCurrentVersion() // the only Pebble API that lists blob files
		pin, err := db.NewIter(nil)         // the open iterator keeps the version alive while it is read
		if err != nil {
			return nil, err
		}
		if version != db.DebugCurrentVersion() {
			_ = pin.Close() // the iterator has read nothing, so it has no error to report
			continue
		}
		files := make(map[string]uint64)
		for i := range version.Levels {
			for table := range version.Levels[i].All() {
				files[table.TableBacking.DiskFileNum.String()+tableSuffix] = table.TableBacking.Size
			}
		}
		for blob := range version.BlobFiles.All() {
			files[blob.Physical.FileNum.String()+blobSuffix] = blob.Physical.Size
		}
		return files, pin.Close()
	}
}

// scrubManifest verifies the records of the newest MANIFEST. It accepts an invalid last record, because Pebble may still be
// writing it.
func (s *Store) scrubManifest() error {
	in := inspection{files: s.cfg.FS, dir: s.path("")}
	names, err := in.files.List(in.dir)
	if err != nil {
		return fileError(in.dir, err)
	}
	newest := manifestPrefix
	for _, name := range names {
		if strings.HasPrefix(name, manifestPrefix) && cmp.Or(cmp.Compare(len(name), len(newest)), cmp.Compare(name, newest)) > 0 {
			newest = name
		}
	}
	data, err := in.read(newest)
	if errors.Is(err, fs.ErrNotExist) && newest != manifestPrefix {
		return nil // Pebble has just replaced this MANIFEST with a newer one
	}
	if err != nil {
		return fileError(in.path(newest), err)
	}
	if scan := scanManifest(data, 0); recordAfter(data, scan.stop) {
		return in.damaged(newest, "the record at offset %d is invalid, and valid records follow it", scan.end)
	}
	return nil
}

func (s *Store) scrubFile(ctx context.Context, files vfs.FS, name string, size uint64, pace func(bytes int) error) error {
	path := s.path(name)
	in := inspection{files: files, dir: s.path(""), manifest: "the MANIFEST"}
	if err := in.checkSize(name, size); err != nil {
		return fileError(path, err)
	}

	file, err := checkedFiles{files}.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // the file was only read, so an error from Close does not matter
	blocks, err := listBlocks(ctx, file, path, s.opts.MakeReaderOptions())
	if err != nil {
		return err
	}

	var buffer []byte
	for _, handle := range blocks {
		if err := pace(int(handle.Length)); err != nil {
			return err
		}
		if buffer, err = readBlock(buffer, file, path, handle); err != nil {
			return err
		}
	}
	return nil
}
