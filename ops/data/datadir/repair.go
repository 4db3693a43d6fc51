package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// Repaired returns the damaged or missing files that Open has restored from their copies.
func (d *Dir) Repaired() []string { return d.repaired }

// Scrub verifies the small files and their copies, and returns the paths that it has repaired. It is safe to call while
// the node is running.
func (d *Dir) Scrub() (repaired []string, err error) {
	d.replicas.mu.Lock()
	defer d.replicas.mu.Unlock()
	d.starts.mu.Lock()
	defer d.starts.mu.Unlock()
	d.missing.mu.Lock()
	defer d.missing.mu.Unlock()
	d.directoryMu.Lock()
	defer d.directoryMu.Unlock()
	// A node must be able to start on a full disk, and wait for free space.
	for _, name := range copiedNames() {
		paths, err := d.repair(name)
		if repaired = append(repaired, paths...); err != nil && !errors.Is(err, syscall.ENOSPC) {
			return repaired, fmt.Errorf("repair %s: %w", filepath.Join(d.path, name), err)
		}
	}
	if err := recordBirths(d.path); err != nil && !errors.Is(err, syscall.ENOSPC) {
		return repaired, fmt.Errorf("record the birth time of the node's identity: %w", err)
	}
	return repaired, nil
}

// repair makes a file and its copy agree. If both are lost, it restores them from memory.
func (d *Dir) repair(name string) (repaired []string, err error) {
	path := filepath.Join(d.path, name)
	text, err := readOrCopy(d.path, name)
	if err != nil {
		value := d.inMemory(name)
		if value == nil {
			return nil, nil // it was never written, or LoadDirectory reports it
		}
		if text, err = formatJSON(value); err != nil {
			return nil, err
		}
	}
	for _, file := range []string{path + copySuffix, path} {
		found, err := readChecked(file)
		switch {
		case bytes.Equal(found, text):
			continue
		case err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.As(err, new(*DamagedError)): // not a sign of damage
		case filepath.Base(file) == identityName:
			err = d.starts.replaceIdentity(withChecksum(text))
		default:
			err = WriteSecret(file, withChecksum(text))
		}
		if err != nil {
			return repaired, err
		}
		repaired = append(repaired, file)
	}
	return repaired, nil
}

// inMemory returns the content of a file, or nil if it is empty or unknown.
func (d *Dir) inMemory(name string) any {
	switch {
	case name == identityName:
		return d.identity
	case name == replicasName && (d.replicas.synced || len(d.replicas.started) > 0):
		return replicasFile{Replicas: d.replicas.started}
	case name == startsName && d.starts.file.FormatVersion != 0:
		return d.starts.file
	case name == missingName && d.missing.exists:
		return d.missing.file
	case name == directoryName && d.directory != nil:
		return d.directory
	default:
		return nil
	}
}

// removeStaleCopies deletes the copies of a previous identity. A released version leaves them when it empties the directory.
func (d *Dir) removeStaleCopies() error {
	text, _ := readChecked(filepath.Join(d.path, identityName+copySuffix)) // Scrub repairs a damaged copy
	if copied, err := parseIdentity(d.path, text); err == nil && copied.NodeID != d.identity.NodeID {
		// The identity's copy goes last, so that this is repeated after a crash.
		for _, name := range slices.Backward(copiedNames()) {
			if err := errors.Join(os.RemoveAll(filepath.Join(d.path, name+copySuffix)), fsync.Dir(d.path)); err != nil {
				return fmt.Errorf("delete the files of a previous identity: %w", err)
			}
		}
	}
	return nil
}

// birthsName is separate from startsName, because released versions reject unknown fields.
const birthsName = "births.json"

// birthsFile preserves the birth time of the identity's file in case that file is deleted. It is valid only while the identity's
// copy has the recorded birth time, so it is never valid in a copied directory.
type birthsFile struct {
	Identity string `json:"identity"`
	Copy     string `json:"copy"`
}

func readBirths(dir string) (recorded, actual birthsFile) {
	_, _ = readJSON(dir, birthsName, "birth times", &recorded) // a damaged file counts as missing
	path := filepath.Join(dir, identityName)
	return recorded, birthsFile{Identity: birthOf(path), Copy: birthOf(path + copySuffix)}
}

func recordBirths(dir string) error {
	if recorded, actual := readBirths(dir); actual.Identity != "" && actual != recorded {
		return writeJSON(dir, birthsName, actual)
	}
	return nil
}

// identityBirth returns the birth time of the identity's file, even if the file is missing or its repair was interrupted.
func (s *starts) identityBirth() string {
	recorded, actual := readBirths(s.dir)
	switch {
	case s.file.Birth != "" && s.file.Birth == birthOf(filepath.Join(s.dir, identityName+fsync.TempSuffix)):
		return s.file.Birth
	case actual.Identity != "":
		return actual.Identity
	case actual.Copy == recorded.Copy:
		return recorded.Identity
	default:
		return actual.Copy
	}
}

// replaceIdentity rewrites the identity's file without changing the result of IsCopied. It records the new birth time before the
// rename, and identityBirth finds the temporary file after a crash. It needs mu.
func (s *starts) replaceIdentity(data []byte) error {
	path := filepath.Join(s.dir, identityName)
	temporary := path + fsync.TempSuffix
	if err := errors.Join(fsync.Overwrite(temporary, data), fsync.Dir(s.dir)); err != nil {
		return err
	}
	birth := birthOf(temporary)
	if file := s.file; file.Birth != "" && file.Birth == s.birth {
		file.Birth = birth
		if err := s.write(file); err != nil {
			return err
		}
	}
	s.birth = birth
	return fsync.Rename(temporary, path)
}
