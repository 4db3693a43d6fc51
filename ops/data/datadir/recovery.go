package datadir

import (
	"cmp"
	"fmt"
	"path/filepath"
	"uuid"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

const (
	recoveryName = "recovery.json"
	// recoveryVersion is the format of the file.
	recoveryVersion = 1
)

// recoveryFile exists from the first change of a recovery until the last.
type recoveryFile struct {
	FormatVersion int `json:"format_version"`
	// ClusterID is the cluster that the node will belong to.
	ClusterID string `json:"cluster_id"`
	// Follows is set if that cluster was created on another node.
	Follows bool `json:"follows,omitempty"`
}

// openRecovery reads the unfinished recovery. Its ClusterID is "" if there is none.
func openRecovery(dir string) (file recoveryFile, err error) {
	found, err := readJSON(dir, recoveryName, "recovery", &file)
	if found && (file.FormatVersion != recoveryVersion || file.ClusterID == "") {
		return file, &DamagedError{Path: filepath.Join(dir, recoveryName), Err: fmt.Errorf("it has format version %d, but this version supports %d", file.FormatVersion, recoveryVersion)}
	}
	return file, err
}

// IsRecovering reports whether the directory has an unfinished recovery.
func (d *Dir) IsRecovering() bool { return d.recovering.ClusterID != "" }

// Recovering returns the target cluster of the unfinished recovery, or "", and whether another node created it.
func (d *Dir) Recovering() (cluster string, follows bool) {
	return d.recovering.ClusterID, d.recovering.Follows
}

// BeginRecovery durably records that the node is moving to another cluster, and returns its ID. cluster is one that
// another node created, or "" for a new one. Until FinishRecovery, the directory opens only with Options.Recover,
// and a resumed recovery must have the same target.
func (d *Dir) BeginRecovery(cluster string) (string, error) {
	begun := recoveryFile{FormatVersion: recoveryVersion, ClusterID: cmp.Or(cluster, uuid.NewV4().String()), Follows: cluster != ""}
	switch {
	case !d.IsRecovering():
	case begun.Follows != d.recovering.Follows, begun.Follows && cluster != d.recovering.ClusterID:
		return "", fmt.Errorf("another recovery of the data directory %s is in progress, into cluster %s: finish that one first", d.path, d.recovering.ClusterID)
	default:
		return d.recovering.ClusterID, nil
	}
	if err := writeJSON(d.path, recoveryName, begun); err != nil {
		return "", fmt.Errorf("begin the recovery of the data directory: %w", err)
	}
	d.recovering = begun
	return begun.ClusterID, nil
}

// FinishRecovery moves the node to the target cluster. The replicas in givenUp never start again. It can be
// repeated after a crash.
func (d *Dir) FinishRecovery(givenUp []Replica) error {
	if !d.IsRecovering() {
		return nil
	}
	identity := d.identity
	identity.ClusterID = d.recovering.ClusterID
	// Write it even if it is unchanged, because an earlier attempt may have failed to sync it.
	if err := writeJSON(d.path, identityName, identity); err != nil {
		return fmt.Errorf("write the node's identity: %w", err)
	}
	d.identity = identity
	// The identity file has a new birth time, and an earlier rollback no longer matters.
	d.starts.mu.Lock()
	d.starts.birth = birthOf(filepath.Join(d.path, identityName))
	file := d.starts.file
	file.Birth, file.Outdated = d.starts.birth, givenUp
	err := d.starts.write(file)
	d.starts.mu.Unlock()
	if err != nil {
		return err
	}
	if err := d.missing.keep(func(Replica) bool { return false }); err != nil {
		return err
	}
	if err := fsync.Remove(filepath.Join(d.path, recoveryName)); err != nil {
		return fmt.Errorf("finish the recovery of the data directory: %w", err)
	}
	d.recovering = recoveryFile{}
	return nil
}
