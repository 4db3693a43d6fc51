package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// An incremental backup with a damaged base cannot be restored, so the base is checked first: every file must
// exist, have the right size and not be archived. In a directory, up to readBackMax bytes are also read, because nothing else
// detects disk corruption there. `flotilla backup verify` reads everything.

// checkSize compares a file's size with the manifest.
func (p partOf) checkSize(bytes int64) error {
	if bytes == int64(p.Bytes) {
		return nil
	}
	return &DamagedError{File: p.path(), Why: fmt.Sprintf("has %d bytes, expected %d", bytes, p.Bytes)}
}

// readBackMax is how many bytes of a base are read to verify their checksums.
const readBackMax = 64 << 20

// intact checks that a backup can be restored, including its bases and members.
func intact(ctx context.Context, place Place, b *Found) (err error) {
	// F2: the writer may have been killed before it synced the folder. A missing folder is reported below.
	if err := place.syncFolder(b.Folder); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("sync the backup: %w", withAdvice(err))
	}
	chain := b.chain
	if chain == nil {
		if chain, err = Chain(ctx, place, b); err != nil {
			return err
		}
	}
	if err := place.check(ctx, partsOf(chain)); err != nil {
		return err
	}
	if b.Packed != nil {
		return checkPackedMembers(ctx, place, chain)
	}
	for _, folder := range b.Members {
		if err := intactFolder(ctx, place, folder); err != nil {
			return err
		}
	}
	return nil
}

// checkPackedMembers checks only that member folders exist, so that the cost does not grow with unchanged data. It checks the
// newest backup of a namespace in full if some of the namespace's backups are archived.
func checkPackedMembers(ctx context.Context, place Place, chain []*Found) error {
	there, archived, err := scanFolders(ctx, place)
	if err != nil {
		return err
	}
	for _, set := range slices.Backward(chain) {
		if err := checkMembers(set, there); err != nil {
			return err
		}
		for _, folder := range set.Members {
			if !archived[nameOf(folder)] {
				continue
			}
			delete(archived, nameOf(folder))
			if err := intactFolder(ctx, place, folder); err != nil {
				return err
			}
		}
	}
	return nil
}

// scanFolders returns the folders of a location, and the prefixes of those that have archived files.
func scanFolders(ctx context.Context, place Place) (there, archived map[string]bool, err error) {
	there, err = place.scan(ctx)
	archived = make(map[string]bool)
	for folder, hasArchived := range there {
		if there[folder] = true; hasArchived {
			archived[nameOf(folder)] = true
		}
	}
	return there, archived, err
}

func intactFolder(ctx context.Context, place Place, folder string) error {
	m, err := Open(ctx, place, folder)
	if err != nil {
		return err
	}
	return intact(ctx, place, &Found{Folder: folder, Manifest: m})
}

func (d Dir) syncFolder(folder string) error { return fsync.Dir(filepath.Join(string(d), folder)) }

func (*bucket) syncFolder(string) error { return nil }

func (d Dir) scan(ctx context.Context) (map[string]bool, error) {
	folders, err := d.Folders(ctx)
	archived := make(map[string]bool, len(folders))
	for _, folder := range folders {
		archived[folder] = false
	}
	return archived, err
}

func (d Dir) check(ctx context.Context, files []partOf) error {
	read := 0
	for _, f := range slices.Backward(files) { // the newest files have never been checked
		if info, err := os.Stat(filepath.Join(string(d), f.of.Folder, f.Name)); err == nil {
			if err := f.checkSize(info.Size()); err != nil {
				return err
			}
			if read += f.Bytes; read > readBackMax {
				continue
			}
		}
		if _, err := f.read(ctx, d); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// check lists all backups of a namespace together, because stores charge for each list request.
func (b *bucket) check(ctx context.Context, files []partOf) error {
	listed, there := make(map[string]bool), make(map[string]buckets.File)
	for _, f := range files {
		begin := f.of.Folder + "/"
		if name := nameOf(f.of.Folder); name != "" {
			begin = name + "."
		}
		if !listed[begin] {
			listed[begin] = true
			err := b.pages(ctx, begin, false, func(p buckets.Page) {
				for _, file := range p.Files {
					there[file.Name] = file
				}
			})
			if err != nil {
				return err
			}
		}
		file, ok := there[b.object(f.path())]
		if !ok {
			return &DamagedError{File: f.path(), Why: "is missing"}
		}
		if file.Archived {
			return fmt.Errorf("%s: %w", f.path(), ErrArchived)
		}
		if err := f.checkSize(file.Bytes); err != nil {
			return err
		}
	}
	return nil
}

// fullBackupOf describes the fallback from an incremental backup.
func fullBackupOf(tenant, namespace string) string {
	return "taking a full backup of " + tenant + "/" + namespace
}

// usable returns b if it can be restored. Otherwise it reports why and returns nil. It fails if the store does.
func (c *Copier) usable(ctx context.Context, b *Found, instead string) (*Found, error) {
	if b == nil || b.intact {
		return b, nil
	}
	err := intact(ctx, c.Place, b)
	if b.intact = err == nil; b.intact {
		return b, nil
	}
	if _, unusable := errors.AsType[*StoreError](err); unusable || ctx.Err() != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	if c.Trouble != nil {
		c.Trouble(fmt.Errorf("%s, because the last backup cannot be restored: %w", instead, err))
	}
	return nil, nil
}
