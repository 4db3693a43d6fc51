package datadir

import "fmt"

// LockedError means that another process has locked the directory.
type LockedError struct {
	// Path is the directory.
	Path string
	// PID identifies that process, or is 0 if it is unknown.
	PID int
}

func (e *LockedError) Error() string {
	holder := "another process"
	if e.PID != 0 {
		holder = fmt.Sprintf("process %d", e.PID)
	}
	return fmt.Sprintf("the data directory %s is in use by %s: stop that process first, or give this node an empty directory of its own with --data-dir", e.Path, holder)
}

// NewerVersionError means that a newer version of flotilla wrote the directory.
type NewerVersionError struct {
	// Path is the directory.
	Path string
	// Found is the directory's format version, and Supported is the newest that this binary can read.
	Found, Supported int
}

func (e *NewerVersionError) Error() string {
	return fmt.Sprintf("the data directory %s has format version %d, but this binary supports up to %d: "+
		"start the version of flotilla that wrote it, or a newer one", e.Path, e.Found, e.Supported)
}

// LayoutError means that the directory was created with a different Raft log layout.
type LayoutError struct {
	// Path is the directory.
	Path string
	// Recorded is the directory's layout, and Wanted is the requested one.
	Recorded, Wanted Layout
}

func (e *LayoutError) Error() string {
	return fmt.Sprintf("the data directory %s was created with %d log stores and %d writers, not %d and %d: "+
		"the layout can never change, so start with the recorded numbers", e.Path,
		e.Recorded.LogStoreShards, e.Recorded.ExecShards, e.Wanted.LogStoreShards, e.Wanted.ExecShards)
}

// ClusterError means that the directory belongs to another cluster.
type ClusterError struct {
	// Path is the directory.
	Path string
	// Recorded is the directory's cluster ID, and Wanted is the requested one.
	Recorded, Wanted string
}

func (e *ClusterError) Error() string {
	return fmt.Sprintf("the data directory %s belongs to cluster %s, not %s: use another directory for a node of that cluster",
		e.Path, e.Recorded, e.Wanted)
}

// RecoveringError means that the directory has an unfinished recovery.
type RecoveringError struct {
	// Path is the directory.
	Path string
}

func (e *RecoveringError) Error() string {
	return fmt.Sprintf("the recovery of the data directory %s is not finished: resume it with 'flotilla recover --data-dir %s'", e.Path, e.Path)
}

// DamagedError means that a file in the directory is missing or unreadable.
type DamagedError struct {
	// Path is the file.
	Path string
	// Err describes the damage.
	Err error
}

func (e *DamagedError) Error() string {
	return fmt.Sprintf("%s is damaged (%v): restore the data directory from a complete copy, "+
		"or start the node with an empty one so that it joins again", e.Path, e.Err)
}

// Unwrap returns Err.
func (e *DamagedError) Unwrap() error { return e.Err }

// SettingsFileError means that a file in the working directory would change the format of the Raft logs.
type SettingsFileError struct {
	// Path is the file.
	Path string
}

func (e *SettingsFileError) Error() string {
	return fmt.Sprintf("%s would change the format of the Raft logs: remove it, or start in another directory", e.Path)
}
