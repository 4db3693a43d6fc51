package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/flotillakv/flotilla/internal/fsync"
	"github.com/flotillakv/flotilla/ops/buckets"
)

// A backup that goes on with a damaged one cannot be restored either. So what the next one would go on with is looked at first, each time:
// all files have to be there with the bytes that they should have. Those of a directory are read as well, as long as that is quick: nobody else
// sees when a disk has changed them. `flotilla backup verify` reads everything.

// checker is a Place that looks at files in less time than it takes to read them.
type checker interface {
	// check returns a *DamagedError for the first file that is not as it was written.
	check(ctx context.Context, files []partOf) error
}

// fits compares how large a file is with what it should be.
func (p partOf) fits(bytes int64) error {
	if bytes == int64(p.Bytes) {
		return nil
	}
	return &DamagedError{File: p.path(), Why: fmt.Sprintf("has %d bytes, expected %d", bytes, p.Bytes)}
}

// readBackMax is how many bytes of a backup are read to see whether they are as they were.
const readBackMax = 64 << 20

// intact sees that a backup can be restored, with those that it goes on with, or that it is made of.
func intact(ctx context.Context, place Place, b *Found) (err error) {
	if dir, ok := place.(Dir); ok {
		// F2: its writer may have been killed before it synced the manifest's name. If the folder is gone, the checks below say so.
		if err := fsync.Dir(filepath.Join(string(dir), b.Folder)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("sync the backup: %w", advised(err))
		}
	}
	chain := b.chain
	if chain == nil {
		if chain, err = Chain(ctx, place, b); err != nil {
			return err
		}
	}
	if err := check(ctx, place, partsOf(chain)); err != nil {
		return err
	}
	if b.Packed != nil {
		return membersThere(ctx, place, chain)
	}
	for _, folder := range b.Members {
		member, err := Open(ctx, place, folder)
		if err == nil {
			err = intact(ctx, place, &Found{Folder: folder, Manifest: member})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// membersThere sees that the folders are there which packed sets name. To open them all would cost what there is, not what has changed.
func membersThere(ctx context.Context, place Place, chain []*Found) error {
	there, err := foldersOf(ctx, place)
	for _, set := range chain {
		if err == nil {
			err = checkMembers(set, there)
		}
	}
	return err
}

func check(ctx context.Context, place Place, files []partOf) error {
	if quick, ok := place.(checker); ok {
		return quick.check(ctx, files)
	}
	for _, f := range files {
		if _, err := f.read(ctx, place); err != nil {
			return err
		}
	}
	return nil
}

func (d Dir) check(ctx context.Context, files []partOf) error {
	read := 0
	for _, f := range slices.Backward(files) { // the newest ones have not been read back before
		if info, err := os.Stat(filepath.Join(string(d), f.of.Folder, f.Name)); err == nil {
			if err := f.fits(info.Size()); err != nil {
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

// check lists the files of all backups of a namespace at once: stores want money for each list.
func (b *bucket) check(ctx context.Context, files []partOf) error {
	listed, there := make(map[string]bool), make(map[string]int64)
	for _, f := range files {
		begin := f.of.Folder + "/"
		if name := nameOf(f.of.Folder); name != "" {
			begin = name + "."
		}
		if !listed[begin] {
			listed[begin] = true
			err := b.pages(ctx, begin, false, func(p buckets.Page) {
				for _, file := range p.Files {
					there[file.Name] = file.Bytes
				}
			})
			if err != nil {
				return err
			}
		}
		bytes, ok := there[b.object(f.path())]
		if !ok {
			return &DamagedError{File: f.path(), Why: "is missing"}
		}
		if err := f.fits(bytes); err != nil {
			return err
		}
	}
	return nil
}

// allOf says what happens instead of an incremental backup.
func allOf(tenant, namespace string) string {
	return "taking a full backup of " + tenant + "/" + namespace
}

// usable returns a backup if it can be restored, and nil if not, which it tells. Its error is that of the place.
func (c *Carrier) usable(ctx context.Context, b *Found, instead string) (*Found, error) {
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
