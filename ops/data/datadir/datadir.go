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
	"time"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// Options configures Open.
type Options struct {
	// ClusterID is the expected cluster. If it is empty, Open uses the recorded ID, or generates one for a new directory.
	ClusterID string
	// Layout is the expected Raft log layout. Zero fields use the recorded value, or 1 in a new directory.
	Layout Layout
	// WorkingDir is the working directory of the process. Default ".".
	WorkingDir string
	// Now is written into the identity of a new directory.
	Now time.Time
	// Recover opens a directory even if it has an unfinished recovery.
	Recover bool
	// AllowMissingState opens a directory even if CheckState fails. The state directory stays missing.
	AllowMissingState bool
}

// Layout is the on-disk layout of the Raft logs. It can never change, because existing logs would not be found.
type Layout struct {
	// LogStoreShards is the number of log stores, which sync independently.
	LogStoreShards uint64 `json:"log_store_shards"`
	// ExecShards is the number of threads that write them.
	ExecShards uint64 `json:"exec_shards"`
}

// Dir is a data directory that this process has locked.
type Dir struct {
	path     string
	lock     *os.File
	identity Identity
	replicas replicaSet
	starts   starts
	missing  missingEntries
	// recovering is the unfinished recovery. Its ClusterID is "" if there is none.
	recovering recoveryFile
	repaired   []string

	// directoryMu guards directory, which is what SaveDirectory last wrote, and its files.
	directoryMu sync.Mutex
	directory   *directoryFile
}

// Open locks a data directory, and creates it with mode 0700 if necessary. It changes no data when it returns:
//
//   - *LockedError: another process has locked the directory.
//   - *NewerVersionError: a newer version wrote it.
//   - *LayoutError or *ClusterError: it was created with other options.
//   - *RecoveringError: it has an unfinished recovery.
//   - *DamagedError: one of its files is missing or unreadable.
//   - *SettingsFileError: a file in the working directory would change the format of the Raft logs.
func Open(path string, opts Options) (*Dir, error) {
	if err := checkWorkingDir(cmp.Or(opts.WorkingDir, ".")); err != nil {
		return nil, err
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("open the data directory: %w", err)
	}
	if err := fsync.MkdirAll(path); err != nil {
		return nil, fmt.Errorf("create the data directory: %w", err)
	}
	lock, err := acquireLock(path)
	if err != nil {
		return nil, err
	}
	_ = os.RemoveAll(filepath.Join(path, scratchName)) // a leftover copy only uses space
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
	if err := errors.Join(d.replicas.open(d.path), d.starts.open(d.path), d.missing.open(d.path)); err != nil {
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
			return fmt.Errorf("create the data directory: %w", err)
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

// Path returns the absolute path of the directory.
func (d *Dir) Path() string { return d.path }

// State returns the directory that holds the state of the shards.
func (d *Dir) State() string { return filepath.Join(d.path, stateName) }

// Raft returns the directory that holds the Raft logs.
func (d *Dir) Raft() string { return filepath.Join(d.path, raftName) }

// Identity returns the node's identity.
func (d *Dir) Identity() Identity { return d.identity }

// Discard deletes the node's data and its identity, so that the directory is new at the next Open.
// Only Close may be called afterwards. The identity goes last: after a crash the directory
// still opens, and can be discarded again.
func (d *Dir) Discard() error {
	for _, name := range ownNames() {
		for _, file := range []string{name + copySuffix, name} {
			if err := errors.Join(os.RemoveAll(filepath.Join(d.path, file)), fsync.Dir(d.path)); err != nil {
				return fmt.Errorf("empty the data directory: %w", err)
			}
		}
	}
	return nil
}

// Close unlocks the directory. All writers must have stopped.
func (d *Dir) Close() error { return unlock(d.lock) }

// ownNames lists the files and directories that make up a node, in the order in which Discard deletes them.
func ownNames() []string {
	return []string{replicasName, stateName, raftName, startsName, missingName, recoveryName, directoryName, birthsName, identityName}
}

const (
	stateName = "state"
	raftName  = "raft"
)

// checkWorkingDir rejects dragonboat settings files, which the library would load silently. They change its storage format.
func checkWorkingDir(dir string) error {
	found, err := fs.Glob(os.DirFS(dir), "dragonboat-*-settings.json") // dir may contain glob characters
	if err != nil {
		return fmt.Errorf("look for settings files: %w", err)
	}
	if len(found) > 0 {
		return &SettingsFileError{Path: filepath.Join(dir, found[0])}
	}
	return nil
}
