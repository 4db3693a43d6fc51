package store

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/flotillakv/flotilla/shards/machine"
)

const lowestLevel = 6

// tableBuilder writes sorted rows to a series of tables in a dedicated directory.
type tableBuilder struct {
	store  *Store
	dir    string
	paths  []string // all tables so far, including the current one
	table  *sstable.Writer
	prefix []byte // key prefix of the previous row
	// markers is the number of deletion markers that markForRewrite has yet to write.
	markers int
	// largeBytes is the total size of the values that need the rewrite.
	largeBytes uint64
}

func newTableBuilder(s *Store, dir string) *tableBuilder {
	return &tableBuilder{store: s, dir: dir}
}

// add writes the next row. It starts a new table only at a new prefix, so all versions of a key are in the same table.
func (t *tableBuilder) add(key, value []byte) error {
	prefix := key[:splitKey(key)]
	if t.table != nil && t.table.Raw().EstimatedSize() >= t.store.tableBytes && !bytes.Equal(prefix, t.prefix) {
		if err := t.finish(); err != nil {
			return err
		}
	}
	if t.table == nil {
		if err := t.begin(); err != nil {
			return err
		}
	}
	if len(prefix) < len(key) && !bytes.Equal(prefix, t.prefix) {
		if err := t.markForRewrite(prefix, len(value)); err != nil {
			return fmt.Errorf("write a table: %w", err)
		}
	}
	t.prefix = append(t.prefix[:0], prefix...)
	if err := t.table.Set(key, value); err != nil {
		return fmt.Errorf("write a table: %w", err)
	}
	return nil
}

// markForRewrite is called before the newest version of each key. It makes Pebble rewrite the tables that have many large values.
//
// Pebble cannot ingest blob files, so restored values are stored next to their keys, where every scan has to load them. It also has
// no call to rewrite a table on the lowest level. However, it rewrites a table in the background if a tenth of its entries are
// deletions, and then separates the values. The markers delete keys without a revision, which never exist.
func (t *tableBuilder) markForRewrite(prefix []byte, valueBytes int) error {
	if valueBytes >= machine.LargeVersionBytes {
		t.largeBytes += uint64(valueBytes)
	}
	if t.markers += valueBytes / machine.LargeVersionBytes; t.markers == 0 {
		return nil
	}
	t.markers--
	return t.table.Delete(prefix)
}

func (t *tableBuilder) begin() error {
	t.markers = 0
	files := t.store.cfg.FS
	if len(t.paths) == 0 {
		if err := files.MkdirAll(t.dir, 0o750); err != nil {
			return fmt.Errorf("create a directory for tables: %w", err)
		}
	}
	path := files.PathJoin(t.dir, strconv.Itoa(len(t.paths))+".sst")
	file, err := files.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("create a table: %w", err)
	}
	t.paths = append(t.paths, path)
	options := t.store.opts.MakeWriterOptions(lowestLevel, t.store.db.TableFormat())
	t.table = sstable.NewWriter(objstorageprovider.NewFileWritable(file), options)
	return nil
}

// finish completes and syncs the current table.
func (t *tableBuilder) finish() error {
	if t.table == nil {
		return nil
	}
	err := t.table.Close()
	t.table = nil
	if err != nil {
		return fmt.Errorf("write a table: %w", err)
	}
	return nil
}

// abort closes the current table after a failure. Its contents are no longer needed.
func (t *tableBuilder) abort() error {
	err := t.finish()
	if errors.Is(err, pebble.ErrClosed) {
		return nil
	}
	return err
}
