package datadir

import (
	"cmp"
	"fmt"
	"path/filepath"

	"github.com/flotillakv/flotilla/internal/fsync"
)

const (
	recoveryName = "recovery.json"
	// recoveryVersion is the format of the file.
	recoveryVersion = 1
)

// recoveryFile is there from the first change that a recovery makes until the last.
type recoveryFile struct {
	FormatVersion int `json:"format_version"`
	// ClusterID is the cluster that the node is to be of.
	ClusterID string `json:"cluster_id"`
	// Follows tells that the cluster was made on another node.
	Follows bool `json:"follows,omitempty"`
}

// openRecovery reads the recovery that was begun; its cluster is "" if there is none.
func openRecovery(dir string) (file recoveryFile, err error) {
	found, err := readJSON(dir, recoveryName, "recovery", &file)
	if found && (file.FormatVersion != recoveryVersion || file.ClusterID == "") {
		return file, &DamagedError{Path: filepath.Join(dir, recoveryName), Err: fmt.Errorf("it has format version %d, this version knows %d", file.FormatVersion, recoveryVersion)}
	}
	return file, err
}

// IsRecovering reports whether a recovery was begun and is not finished.
func (d *Dir) IsRecovering() bool { return d.recovering.ClusterID != "" }

// Recovering is the cluster that the node is to be of, "" if there is no recovery, and whether that was
// made on another node.
func (d *Dir) Recovering() (cluster string, follows bool) {
	return d.recovering.ClusterID, d.recovering.Follows
}

// BeginRecovery records, durably, that the node is about to be of another cluster: of one that was made
// on another node, or of a new one if cluster is "". It returns its id. Until FinishRecovery the
// directory is opened for a recovery alone, and one that goes on keeps to what was begun.
func (d *Dir) BeginRecovery(cluster string) (string, error) {
	begun := recoveryFile{FormatVersion: recoveryVersion, ClusterID: cmp.Or(cluster, newUUID()), Follows: cluster != ""}
	switch {
	case !d.IsRecovering():
	case begun.Follows != d.recovering.Follows, begun.Follows && cluster != d.recovering.ClusterID:
		return "", fmt.Errorf("another recovery of the data directory %s was begun, which makes it one of cluster %s: finish that one first", d.path, d.recovering.ClusterID)
	default:
		return d.recovering.ClusterID, nil
	}
	if err := writeJSON(d.path, recoveryName, begun); err != nil {
		return "", fmt.Errorf("begin the recovery of the data directory: %w", err)
	}
	d.recovering = begun
	return begun.ClusterID, nil
}

// FinishRecovery has the node be of the other cluster, without the replicas that are given up: these
// never start again. It may be called again after a crash.
func (d *Dir) FinishRecovery(givenUp []Replica) error {
	if !d.IsRecovering() {
		return nil
	}
	identity := d.identity
	identity.ClusterID = d.recovering.ClusterID
	// Also if it is unchanged: an earlier attempt may have failed to sync it.
	if err := writeJSON(d.path, identityName, identity); err != nil {
		return fmt.Errorf("write the node's identity: %w", err)
	}
	d.identity = identity
	// The file is a new one, and what the directory had forgotten is nobody's concern any more.
	d.starts.mu.Lock()
	d.starts.birth = birthOf(filepath.Join(d.path, identityName))
	file := d.starts.file
	file.Birth, file.Outdated = d.starts.birth, givenUp
	err := d.starts.write(file)
	d.starts.mu.Unlock()
	if err != nil {
		return err
	}
	if err := fsync.Remove(filepath.Join(d.path, recoveryName)); err != nil {
		return fmt.Errorf("finish the recovery of the data directory: %w", err)
	}
	d.recovering = recoveryFile{}
	return nil
}
