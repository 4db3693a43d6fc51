package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/flotillakv/flotilla/internal/disk/failstop"
	"github.com/flotillakv/flotilla/shards/store/internal/rowcache"
)

// A Store is the database of one node, which all shards on the node share. It is safe for concurrent use.
type Store struct {
	cfg       Config
	log       *slog.Logger
	opts      *pebble.Options
	db        *pebble.DB
	lock      io.Closer
	flusher   *flusher
	recents   *recents
	flushRace flushRace
	heads     rowcache.Heads
	newest    *rowcache.Versions
	fresh     rowcache.Rows
	throttle  *throttle
	pace      *pace
	garbage   garbage
	restoring semaphore // limits concurrent restores

	spansMu sync.Mutex
	spans   map[uint32]*shardSpans // by shard number; guarded by spansMu

	runSteps   int    // runStepsDefault; smaller in tests
	tableBytes uint64 // target size of the tables that Restore writes; smaller in tests

	batches   sync.Pool // a pool of *batchMemory values
	stalls    atomic.Uint64
	reclaimed atomic.Uint64 // bytes that Reclaim has freed
	restores  atomic.Uint64 // counter for naming restore directories
	urgent    atomic.Bool   // set while the disk is nearly full
	// rewriteInterrupts counts the calls of FinishRestores.
	rewriteInterrupts atomic.Uint64
	fewBlobs          atomic.Bool // set while the blob files total less than fewBlobBytes
	woken             time.Time   // when wakeRewrites last prompted Pebble; only Reclaim uses it
	fatalOnce         sync.Once
	// intact is canceled when the first damage is found, with that damage as its cause.
	intact      context.Context //nolint:containedctx // the context represents the store's own state, not a request
	markDamaged context.CancelCauseFunc
	placeholder bool
	// rewriting is the blob file that Pebble most recently started to rewrite. Pebble rewrites only one blob file at a time.
	rewriting atomic.Pointer[pebble.BlobFileInfo]
	// unopened passes a fatal error to Open, if the error occurs before the store has finished opening.
	unopened chan error

	mu sync.RWMutex // guards the fields below; see the locking rule in doc.go
	// opened is set once Open has finished.
	opened bool
	// closed makes acquire fail. users counts the operations, views and batches that Close must wait for.
	closed bool
	users  sync.WaitGroup
	// snapshots holds the open snapshots. Store.Close closes any that remain, because a caller may prepare a snapshot and then
	// never stream or close it.
	snapshots map[*Snapshot]struct{}
}

// The data directory:
//
//	LOCK         held while the store is open
//	db/          Pebble's files
//	db.damaged/  a damaged database, until its replacement has caught up
//	incoming/    tables of snapshots being restored; emptied by Open
const (
	lockName     = "LOCK"
	databaseName = "db"
	incomingName = "incoming"
)

// Open opens the store, or creates it. Its errors include *InUseError, *DamagedError and *NewerFormatError. After a *FatalError,
// for example on a full disk, the process should exit, because parts of the database may still be running.
func Open(cfg Config) (_ *Store, err error) {
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	limitArenas()
	s := &Store{
		cfg:        cfg,
		log:        cfg.Logger,
		flusher:    newFlusher(),
		recents:    newRecents(cfg.MemTableBytes),
		heads:      rowcache.NewHeads(cfg.HeadBytes),
		newest:     rowcache.NewVersions(cfg.newestBytes()),
		fresh:      rowcache.NewRows(),
		throttle:   &throttle{bytesPerSecond: cfg.SnapshotBytesPerSecond},
		restoring:  make(semaphore, restoresMax),
		spans:      make(map[uint32]*shardSpans),
		runSteps:   runStepsDefault,
		tableBytes: tableBytes,
		snapshots:  make(map[*Snapshot]struct{}),
		unopened:   make(chan error, 1),
	}
	s.intact, s.markDamaged = context.WithCancelCause(context.Background()) //nolint:forbidigo // the context lives as long as the store
	s.pace = &pace{commits: &s.flusher.commits, depth: s.depth, filled: s.memTableFilled}

	if err := makeDir(cfg.FS, cfg.Dir); err != nil {
		return nil, fmt.Errorf("create the data directory: %w", err)
	}
	if s.lock, err = cfg.FS.Lock(cfg.FS.PathJoin(cfg.Dir, lockName)); err != nil {
		if errors.Is(err, fs.ErrPermission) {
			return nil, fmt.Errorf("lock the data directory: %w", err)
		}
		return nil, &InUseError{Dir: cfg.Dir, Err: err}
	}

	if err := s.open(); err != nil {
		return nil, errors.Join(fmt.Errorf("open the store in %s: %w", cfg.Dir, err), s.lock.Close())
	}
	return s, nil
}

func (s *Store) open() error {
	dir := s.cfg.FS.PathJoin(s.cfg.Dir, databaseName)
	if err := rejectNewer(s.cfg.FS, dir, formatBlobs); err != nil {
		return err
	}
	if err := s.inspect(dir); err != nil {
		return err
	}

	if err := makeDir(s.cfg.FS, dir); err != nil {
		return fmt.Errorf("create the database directory: %w", err)
	}
	if err := rewriteMarkers(s.cfg.FS, dir); err != nil {
		return fmt.Errorf("rewrite the database's markers: %w", err)
	}
	// Remove tables that a crash left behind. Any that were ingested are already linked into the database.
	if err := s.cfg.FS.RemoveAll(s.cfg.FS.PathJoin(s.cfg.Dir, incomingName)); err != nil {
		return fmt.Errorf("clear the restore directory: %w", err)
	}

	// Exit the process if a write or a sync fails. Table files are exempt, because Pebble retries a failed table write.
	if s.cfg.Exit != nil {
		s.cfg.FS = &failstop.FS{FS: s.cfg.FS, Exit: s.cfg.Exit, Except: func(name string) bool { return filepath.Ext(name) == ".sst" }}
	}
	s.opts = s.options()
	s.opts.Cache = newCache(s.opts.CacheSize)
	defer s.opts.Cache.Unref() // the database has a reference of its own
	if err := s.openDatabase(dir); err != nil {
		return err
	}

	db := s.db
	s.flusher.start = func() (<-chan struct{}, error) {
		s.recents.seal()
		s.awaitFreeMemTable(db)
		return db.AsyncFlush()
	}
	s.flusher.succeeded = s.recents.dropSealed
	if err := s.checkFormat(); err != nil {
		if _, fatal := errors.AsType[*FatalError](err); fatal {
			return err // the database is left open, because Pebble may hold its locks forever
		}
		s.flusher.close()
		return errors.Join(err, db.Close())
	}
	return nil
}

// openDatabase opens Pebble in a separate goroutine, because pebble.Open never returns after a fatal error.
func (s *Store) openDatabase(dir string) error {
	if compactions, ok := s.opts.Experimental.CompactionScheduler.(*scheduler); ok {
		defer compactions.postpone()()
	}
	ended := make(chan error, 1)
	go func() {
		db, err := pebble.Open(dir, s.opts)
		s.db = db
		ended <- err
	}()
	select {
	case err := <-ended:
		if err != nil {
			return err
		}
	case err := <-s.unopened:
		return err
	}
	s.mu.Lock()
	s.opened = true
	s.mu.Unlock()
	select {
	case err := <-s.unopened: // background work failed just before opened was set
		return err
	default:
		return nil
	}
}

// KeepValuesApart makes the store write large values to separate blob files from now on. Compactions then no longer rewrite those
// values, which otherwise make up most of their output. After this call, older Flotilla versions cannot open the store.
func (s *Store) KeepValuesApart() error {
	if err := s.acquire(); err != nil {
		return err
	}
	defer s.release()
	if s.db.FormatMajorVersion() >= formatBlobs {
		return nil
	}
	if err := s.db.RatchetFormatMajorVersion(formatBlobs); err != nil {
		return fmt.Errorf("enable value separation: %w", err)
	}
	return nil
}

// rejectNewer rejects a database with a newer format, which Pebble might otherwise open and write to.
func rejectNewer(files vfs.FS, dir string, newest pebble.FormatMajorVersion) error {
	names, err := files.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the database format: %w", err)
	}
	found, err := findMarker(files, dir, names, formatMarker)
	if err != nil || found.file == "" {
		return err
	}
	format, err := strconv.ParseUint(found.value, 10, 32)
	switch {
	case err != nil || format < uint64(pebble.FormatMinSupported):
		return &DamagedError{File: files.PathJoin(dir, found.file), Reason: "the marker does not name a valid format"}
	case format > uint64(newest):
		return &NewerFormatError{What: "database in the data directory", Stored: uint32(format), Supported: uint32(newest)}
	}
	return nil
}

// acquire registers a user of the store, so that Close waits until the user calls release. It returns ErrClosed if the store is
// already closed.
func (s *Store) acquire() error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return ErrClosed
	}
	s.users.Add(1)
	return nil
}

func (s *Store) release() { s.users.Done() }

// Close waits for all views and batches to be closed, flushes, cancels compactions, and closes the store. Later calls on the store
// and its shards return ErrClosed. If the flush fails, the Raft log still has the unflushed data. It is safe to call Close twice.
func (s *Store) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	s.mu.Unlock()

	s.users.Wait()
	var err error
	if s.Damage() == nil { // in a damaged store, a flush could wait for a compaction that never succeeds
		err = s.flush()
	}
	if _, fatal := errors.AsType[*FatalError](err); fatal {
		return err // the database is left open, because Pebble may hold its locks forever
	}
	s.pace.canceled.Store(true) // only now, because the flush may have had to wait for a compaction
	s.flusher.close()
	for _, sn := range s.openSnapshots() {
		err = errors.Join(err, sn.Close())
	}
	s.newest.Close()
	s.fresh.Close()
	return errors.Join(err, s.db.Close(), s.lock.Close())
}

func (s *Store) openSnapshots() []*Snapshot {
	s.mu.RLock()
	defer s.mu.RUnlock()
	open := make([]*Snapshot, 0, len(s.snapshots))
	for sn := range s.snapshots {
		open = append(open, sn)
	}
	return open
}

// Shard returns a shard's part of the store. A shard that has never been written is empty. If id is outside 1..MaxShardID, the
// shard is empty and rejects writes.
func (s *Store) Shard(id uint64) *Shard {
	number := invalidShard
	if id >= 1 && id <= MaxShardID {
		number = uint32(id)
	}
	sh := &Shard{store: s, id: id, number: number, spans: s.spansOf(number), committing: s.flushRace.ofShard(number), lower: shardBound(number)}
	if number == invalidShard {
		sh.upper = sh.lower
	} else {
		sh.upper = shardBound(number + 1)
	}
	return sh
}

// ingest atomically replaces a key range with the contents of the tables.
func (s *Store) ingest(tables []string, span pebble.KeyRange) error {
	//nolint:forbidigo // Restore has no context, and an ingestion cannot be canceled halfway
	_, err := s.db.IngestAndExcise(context.Background(), tables, nil, nil, span)
	return err
}
