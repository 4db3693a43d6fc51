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
	// startsMax limits the number of stored boot IDs.
	startsMax = 1000
)

// starts records the boot IDs of the processes that have used the directory. The catalog has each node's last boot
// ID, so a directory without that ID is an older copy. Its replicas may have forgotten votes and entries, and count
// as lost: see replicaSet.
//
// That check misses a rollback if the other nodes were down too, and know no later boot ID. Such a copy is detected
// by the newer birth time of its files.
type starts struct {
	dir string
	// birth is the creation time of the identity file, or "" if it is unknown. Only recovery and repair rewrite that file.
	birth string

	// mu guards the following fields, and serializes writes.
	mu   sync.Mutex
	file startsFile
	// synced is set while file is known to be on disk: there is none, or the last write of this process has succeeded.
	synced bool
}

type startsFile struct {
	FormatVersion int `json:"format_version"`
	// Starts lists the boot IDs, oldest first.
	Starts []string `json:"starts"`
	// Outdated are the replicas that must not be started again.
	Outdated []Replica `json:"outdated,omitempty"`
	// Birth is the value of starts.birth when the node last registered.
	Birth string `json:"birth,omitempty"`
}

func (s *starts) open(dir string) error {
	s.dir = dir
	found, err := readJSON(dir, startsName, "starts", &s.file) // missing if the directory is new or from an early version
	s.birth, s.synced = s.identityBirth(), !found
	if found && s.file.FormatVersion != startsVersion {
		return &DamagedError{Path: filepath.Join(dir, startsName), Err: fmt.Errorf("it has format version %d, but this version supports %d", s.file.FormatVersion, startsVersion)}
	}
	return err
}

// write replaces the file. The caller must hold mu.
func (s *starts) write(file startsFile) error {
	file.FormatVersion = startsVersion
	s.synced = false
	if err := writeJSON(s.dir, startsName, file); err != nil {
		return fmt.Errorf("write the start history of the data directory: %w", err)
	}
	s.file, s.synced = file, true
	return nil
}

// IsOlderCopy reports whether the directory lacks a boot ID of this node, which means that it was restored from an
// older copy. That includes an empty history, unless the process ran a version that did not record its starts.
func (d *Dir) IsOlderCopy(process string) bool {
	d.starts.mu.Lock()
	defer d.starts.mu.Unlock()
	return process != "" && !slices.Contains(d.starts.file.Starts, process)
}

// NoteStart durably records a boot ID before the cluster learns of it. It can be repeated. Unless it is "",
// recorded is the boot ID in the catalog, which is added to the history too.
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

// IsCopied reports whether the directory was copied since Settle, such as by restoring a backup. It returns false
// if the file system does not reveal that, such as after a volume snapshot.
func (d *Dir) IsCopied() bool {
	s := &d.starts
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.birth != "" && s.file.Birth != "" && s.birth != s.file.Birth
}

// Settle durably records that the node has registered with this directory, even if it is a copy.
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

// Outdated returns the replicas that must not start again, because they are from an older copy.
func (d *Dir) Outdated() []Replica {
	d.starts.mu.Lock()
	defer d.starts.mu.Unlock()
	return slices.Clone(d.starts.file.Outdated)
}

// DistrustReplica durably records that a replica must not start again.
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

// Trust allows all replicas to start again and to vote, even if they are outdated or lack entries.
func (d *Dir) Trust() error {
	return d.keepOutdated(func(Replica) bool { return false })
}

// forgetOutdated clears the marks of a replica that has been removed.
func (d *Dir) forgetOutdated(shard shards.ShardID, replica uint64) error {
	return d.keepOutdated(func(r Replica) bool { return r != Replica{Shard: shard, Replica: replica} })
}

func (d *Dir) keepOutdated(keep func(Replica) bool) error {
	if err := d.missing.keep(keep); err != nil {
		return err
	}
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
