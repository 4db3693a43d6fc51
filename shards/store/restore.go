package store

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
)

// Restore atomically and durably replaces all of the shard's data with a snapshot stream (S3). It first reads and verifies the
// whole stream, and writes it to tables outside the database. An invalid stream yields a *CorruptSnapshotError or a
// *NewerFormatError. Restore does not read past the stream's final frame.
//
// At most restoresMax restores run concurrently, and the others wait. If stop is closed before the replacement has started,
// Restore returns ErrStopped, at the latest when the current read from r returns.
func (sh *Shard) Restore(r io.Reader, stop <-chan struct{}) error {
	if err := sh.valid(); err != nil {
		return err
	}
	s := sh.store
	if err := s.acquire(); err != nil {
		return err
	}
	defer s.release()
	free, err := s.restoring.take(stop)
	if err != nil {
		return err
	}
	dir := s.cfg.FS.PathJoin(s.cfg.Dir, incomingName, strconv.FormatUint(s.restores.Add(1), 10))
	tables := newTableBuilder(s, dir)
	rows, err := sh.restore(r, stop, tables)
	free()
	// Ingested tables are hard-linked into the database, so the directory can be removed.
	err = errors.Join(err, s.cfg.FS.RemoveAll(dir))
	if err == nil && tables.largeBytes > s.tableBytes {
		err = sh.awaitRewrite(stop)
	}
	if err != nil {
		return fmt.Errorf("restore shard %d: %w", sh.id, err)
	}
	s.log.Info("shard restored from a snapshot", slog.Uint64("shard_id", sh.id), slog.Uint64("rows", rows))
	return nil
}

func (sh *Shard) restore(r io.Reader, stop <-chan struct{}, tables *tableBuilder) (rows uint64, err error) {
	in, err := newStreamReader(r, stop)
	if err != nil {
		return 0, err
	}
	defer in.close()
	if err := sh.build(in, tables); err != nil {
		return 0, errors.Join(err, tables.abort())
	}
	return in.digest.rows, sh.replace(tables.paths)
}

// build writes the rows of a stream to tables.
func (sh *Shard) build(in *streamReader, tables *tableBuilder) error {
	if err := in.header(); err != nil {
		return err
	}
	var full []byte
	for {
		key, value, err := in.next()
		if errors.Is(err, errStreamEnd) {
			return tables.finish()
		}
		if err != nil {
			return err
		}
		full = append(full[:0], sh.lower[:shardBytes]...)
		full = append(full, key...)
		if err := tables.add(full, value); err != nil {
			return err
		}
	}
}

// replace atomically replaces the shard's data with the given tables.
//
// Pebble replaces the data by ingesting the new tables and cutting the old key range out of the existing tables. It can do that
// only for data that is in tables, so the shard's rows in the memtables must be flushed first. By default, Pebble may queue an
// ingestion behind that flush, and rely on its write-ahead log to recover the ingestion after a crash. The store has no
// write-ahead log, so it sets DisableIngestAsFlushable, which makes the ingestion wait for the flush instead. When the ingestion
// returns, the new tables are recorded in the synced MANIFEST.
//
// The ingestion would flush by itself, but on a failing disk it would wait for that flush forever. replace therefore flushes
// explicitly first, which returns an error in that case.
func (sh *Shard) replace(tables []string) error {
	if err := sh.store.flush(); err != nil {
		return err
	}
	ingest := func() error {
		err := sh.store.ingest(tables, sh.span())
		sh.store.heads.Clear() // also evicts other shards' entries, which are reloaded on demand
		sh.store.fresh.Clear()
		return err
	}
	if err := sh.spans.replace(func() error { return sh.newest().Replace(ingest) }); err != nil {
		return fmt.Errorf("replace the data: %w", err)
	}
	return nil
}
