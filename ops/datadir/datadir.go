package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/internal/fsync"
)

// Options are what a directory is opened with.
type Options struct {
	// ClusterID is the cluster that the node belongs to. Empty takes the
	// recorded one, or makes one for a directory that is new.
	ClusterID string
	// Layout is the layout of the Raft logs. Fields that are 0 take the
	// recorded value, or 1 in a directory that is new.
	Layout Layout
	// WorkingDir is where the process runs. Default ".".
	WorkingDir string
	// Now is written into the identity of a new directory.
	Now time.Time
	// Recover opens a directory also if its recovery was begun and is not finished.
	Recover bool
	// AllowMissingState opens a directory even if CheckState fails. The state directory stays missing.
	AllowMissingState bool
}

// Layout is how the Raft logs are laid out on disk. It never changes during the
// life of a node: what is there would not be found again.
type Layout struct {
	// LogStoreShards is the number of log stores, each of which syncs for
	// itself.
	LogStoreShards uint64 `json:"log_store_shards"`
	// ExecShards is the number of threads that write them.
	ExecShards uint64 `json:"exec_shards"`
}

// Dir is a data directory that this process holds.
type Dir struct {
	path     string
	lock     *os.File
	identity Identity
	replicas replicaSet
	starts   starts
	// recovering is the recovery that was begun; its cluster is "" if there is none.
	recovering recoveryFile
	repaired   []string

	// directoryMu guards directory, which is what SaveDirectory last wrote, and its files.
	directoryMu sync.Mutex
	directory   *directoryFile
}

// Open takes the directory for this process, and makes it, with mode 0700, when
// it is not there. It changes no data in a directory that it refuses, which it
// does with
//
//   - *LockedError when another process holds it,
//   - *NewerVersionError when a newer version wrote it,
//   - *LayoutError or *ClusterError when it was made with other options,
//   - *RecoveringError when its recovery was begun and is not finished,
//   - *DamagedError when a file of its own is missing or cannot be read,
//   - *SettingsFileError when the working directory holds a file that would
//     change the format of the Raft logs.
func Open(path string, opts Options) (*Dir, error) {
	if err := checkWorkingDir(cmp.Or(opts.WorkingDir, ".")); err != nil {
		return nil, err
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("open the data directory: %w", err)
	}
	if err := fsync.MkdirAll(path); err != nil {
		return nil, fmt.Errorf("make the data directory: %w", err)
	}
	lock, err := takeLock(path)
	if err != nil {
		return nil, err
	}
	d := &Dir{path: path, lock: lock}
	if err := d.load(opts); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func (d *Dir) load(opts Options) (err error) {
	if err := fsync.Dir(d.path); err != nil {
		return fmt.Errorf("sync the data directory: %w", err)
	}
	if d.identity, err = openIdentity(d.path, opts); err != nil {
		return err
	}
	if d.recovering, err = openRecovery(d.path); err != nil {
		return err
	}
	if d.IsRecovering() && !opts.Recover {
		return &RecoveringError{Path: d.path}
	}
	if err := d.removeStaleCopies(); err != nil {
		return err
	}
	if err := errors.Join(d.replicas.open(d.path), d.starts.open(d.path)); err != nil {
		return err
	}
	repaired, err := d.Scrub()
	if err != nil {
		return err
	}
	// Missing or outdated copies are normal after an upgrade or a crash.
	d.repaired = slices.DeleteFunc(repaired, func(path string) bool { return filepath.Ext(path) == copySuffix })
	subs := []string{d.State(), d.Raft()}
	if err := d.CheckState(); err != nil {
		if !opts.AllowMissingState {
			return err
		}
		subs = []string{d.Raft()}
	}
	for _, sub := range subs {
		if err := fsync.MkdirAll(sub); err != nil {
			return fmt.Errorf("make the data directory: %w", err)
		}
	}
	return nil
}

// CheckState returns a *DamagedError if the state directory was deleted. A compacted log cannot bring the state back.
func (d *Dir) CheckState() error {
	if _, err := os.Stat(d.State()); errors.Is(err, fs.ErrNotExist) && len(d.Replicas()) > 0 {
		return &DamagedError{Path: d.State(), Err: errors.New("the state is missing, though replicas ran here")}
	}
	return nil
}

// Path is the directory itself, as an absolute path.
func (d *Dir) Path() string { return d.path }

// State is where the state of the shards lives.
func (d *Dir) State() string { return filepath.Join(d.path, stateName) }

// Raft is where the Raft logs live.
func (d *Dir) Raft() string { return filepath.Join(d.path, raftName) }

// Identity is who the node is.
func (d *Dir) Identity() Identity { return d.identity }

// Discard deletes the node's data and its identity, so that the directory is new at the next Open.
// Only Close may be called afterwards. The identity goes last: after a crash the directory
// still opens, and can be discarded again.
func (d *Dir) Discard() error {
	for _, name := range []string{replicasName, stateName, raftName, startsName, recoveryName, directoryName, birthsName, identityName} {
		for _, file := range []string{name + copySuffix, name} {
			if err := errors.Join(os.RemoveAll(filepath.Join(d.path, file)), fsync.Dir(d.path)); err != nil {
				return fmt.Errorf("empty the data directory: %w", err)
			}
		}
	}
	return nil
}

// Close gives the directory back. It is called after everything that writes
// into it has stopped.
func (d *Dir) Close() error {
	// Closing the file is not enough: a process that is being started at this
	// moment has a copy of it until it executes its program, and with the copy
	// the lock.
	err := syscall.Flock(int(d.lock.Fd()), syscall.LOCK_UN)
	if err := errors.Join(err, d.lock.Close()); err != nil {
		return fmt.Errorf("unlock the data directory: %w", err)
	}
	return nil
}

const (
	stateName = "state"
	raftName  = "raft"
)

// checkWorkingDir refuses a working directory that holds settings of the
// consensus library: it would read them without asking, and they change the
// format of what it stores.
func checkWorkingDir(dir string) error {
	found, err := fs.Glob(os.DirFS(dir), "dragonboat-*-settings.json") // the directory's own name is no pattern
	if err != nil {
		return fmt.Errorf("look for settings files: %w", err)
	}
	if len(found) > 0 {
		return &SettingsFileError{Path: filepath.Join(dir, found[0])}
	}
	return nil
}
