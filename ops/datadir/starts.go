package datadir

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"github.com/flotillakv/flotilla/shards"
)

const (
	startsName = "starts.json"
	// startsVersion is the format of the file.
	startsVersion = 1
	// startsMax bounds the starts that are remembered.
	startsMax = 1000
)

// starts is the processes that have used the directory. They tie it to a moment of the
// cluster's history: the cluster's record of a node names its last process, and a
// directory that has never seen that one is an older copy of the one that has.
//
// Replicas in an older copy have promised their shards what they do not know any more,
// so they are as good as lost: see replicaSet.
//
// A copy of when the others were down too is not known that way, as these know no later
// process. But its files are younger than those that it is a copy of.
type starts struct {
	dir string
	// birth is when the identity's file was made, which only a recovery or a repair writes again; "" if
	// that is not known.
	birth string

	// mu guards what follows, and that one write follows the other.
	mu   sync.Mutex
	file startsFile
	// synced is set while file is known to be on disk: there is none, or the last write of this process has succeeded.
	synced bool
}

type startsFile struct {
	FormatVersion int `json:"format_version"`
	// Starts are the ids of the processes, the last one last.
	Starts []string `json:"starts"`
	// Outdated are the replicas that must not be started again.
	Outdated []Replica `json:"outdated,omitempty"`
	// Birth is what birth was when the cluster took the node in last.
	Birth string `json:"birth,omitempty"`
}

func (s *starts) open(dir string) error {
	s.dir = dir
	found, err := readJSON(dir, startsName, "starts", &s.file) // there is none in a new one, or if only earlier versions have used it
	s.birth, s.synced = s.identityBirth(), !found
	if found && s.file.FormatVersion != startsVersion {
		return &DamagedError{Path: filepath.Join(dir, startsName), Err: fmt.Errorf("it has format version %d, this version knows %d", s.file.FormatVersion, startsVersion)}
	}
	return err
}

// write replaces the file; it needs mu.
func (s *starts) write(file startsFile) error {
	file.FormatVersion = startsVersion
	s.synced = false
	if err := writeJSON(s.dir, startsName, file); err != nil {
		return fmt.Errorf("note who uses the data directory: %w", err)
	}
	s.file, s.synced = file, true
	return nil
}

// IsOlderCopy reports whether the directory has never seen a process that ran as this node,
// so it was put back to an older copy. One that remembers nothing is a copy too, unless
// that process was of a version that did not note its starts.
func (d *Dir) IsOlderCopy(process string) bool {
	d.starts.mu.Lock()
	defer d.starts.mu.Unlock()
	return process != "" && !slices.Contains(d.starts.file.Starts, process)
}

// NoteStart records, durably, that a process uses the directory, before the cluster learns
// of it; it may be called again. recorded is the one that the cluster knows, which is one of
// the directory's from now on; "" leaves that open.
func (d *Dir) NoteStart(process, recorded string) error {
	s := &d.starts
	s.mu.Lock()
	defer s.mu.Unlock()
	file := s.file
	file.Starts = slices.Clone(file.Starts)
	if recorded != "" && !slices.Contains(file.Starts, recorded) {
		file.Starts = append(file.Starts, recorded)
	}
	if !slices.Contains(file.Starts, process) {
		file.Starts = append(file.Starts, process)
	}
	for len(file.Starts) > startsMax {
		i := slices.IndexFunc(file.Starts, func(id string) bool { return id != recorded })
		file.Starts = slices.Delete(file.Starts, i, i+1)
	}
	file.Birth = cmp.Or(file.Birth, s.birth)
	return s.write(file)
}

// IsCopied reports whether the directory was copied, as by putting a backup back, since
// Settle. It is false where the file system does not tell, as after a snapshot of the
// whole volume.
func (d *Dir) IsCopied() bool {
	s := &d.starts
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.birth != "" && s.file.Birth != "" && s.birth != s.file.Birth
}

// Settle records, durably, that the cluster has taken the node in with the directory as it
// is, copied or not.
func (d *Dir) Settle() error {
	s := &d.starts
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.synced && s.file.Birth == s.birth {
		return nil
	}
	file := s.file
	file.Birth = s.birth
	return s.write(file)
}

// Outdated returns the replicas that must not be started again, as they are of an older
// copy of the directory.
func (d *Dir) Outdated() []Replica {
	d.starts.mu.Lock()
	defer d.starts.mu.Unlock()
	return slices.Clone(d.starts.file.Outdated)
}

// DistrustReplica records, durably, that a replica must not be started again.
func (d *Dir) DistrustReplica(shard shards.ShardID, replica uint64) error {
	s := &d.starts
	s.mu.Lock()
	defer s.mu.Unlock()
	r := Replica{Shard: shard, Replica: replica}
	file := s.file
	if !slices.Contains(file.Outdated, r) {
		file.Outdated = append(slices.Clone(file.Outdated), r)
	} else if s.synced {
		return nil
	}
	return s.write(file)
}

// Trust has all replicas of the directory start again, whatever they may have forgotten.
func (d *Dir) Trust() error {
	return d.keepOutdated(func(Replica) bool { return false })
}

// forgetOutdated forgets that a replica is outdated, as it has been removed.
func (d *Dir) forgetOutdated(shard shards.ShardID, replica uint64) error {
	return d.keepOutdated(func(r Replica) bool { return r != Replica{Shard: shard, Replica: replica} })
}

func (d *Dir) keepOutdated(keep func(Replica) bool) error {
	s := &d.starts
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := slices.DeleteFunc(slices.Clone(s.file.Outdated), func(r Replica) bool { return !keep(r) })
	if s.synced && len(kept) == len(s.file.Outdated) {
		return nil
	}
	file := s.file
	file.Outdated = kept
	return s.write(file)
}
